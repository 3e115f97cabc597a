//! Simulated GPU reports, RIMs and OCSP responses.

use data_encoding::{BASE64, HEXLOWER};
use rcgen::{ExtendedKeyUsagePurpose, PKCS_ECDSA_P384_SHA384};
use sha2::{Digest, Sha384};

use super::pki::{Signer, extension};
use super::{MEASURED, Machine, Provisioning, Variant, sized};
use crate::producer::Request;

const FIRMWARE_ID: [u8; 48] = [0xf1; 48];
const BLOCKS: u8 = 36;

pub(super) fn provision(variant: Variant) -> Provisioning {
    let root = Signer::root("Test Device CA", &PKCS_ECDSA_P384_SHA384);
    let model = root.authority("Test GH100 Identity");
    let factory = model.authority("Test Provisioner");
    let chip = factory.authority("GH100 BROM");
    let firmware = chip.leaf("GH100 FMC", vec![extension("2.23.133.5.4.1", FIRMWARE_ID.to_vec())]);
    let responder = factory.issue("Test Responder", |params| {
        if variant != Variant::UnauthorizedResponder {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::OcspSigning];
        }
    });
    let stranger = Signer::root("Stranger", &PKCS_ECDSA_P384_SHA384);
    let rim_root = if variant == Variant::ForeignRim { &stranger } else { &root };
    let publisher = rim_root.leaf("Test RIM Signer", Vec::new());
    let collateral = vec![
        responder.ocsp(&chip, &factory, variant == Variant::RevokedCertificate),
        model.ocsp(&factory, &model, false),
        root.ocsp(&model, &root, false),
        root.ocsp(&publisher, &root, variant == Variant::RevokedRimSigner),
        rim("550.90.07", 35, [&publisher, rim_root]),
        rim("96.00.9F.00.01", 0, [&publisher, rim_root]),
    ];
    (vec![firmware, chip, factory, model, root], collateral)
}

/// Signs a RIM in canonical form, then respells it so that the verifier has to canonicalise it.
pub(crate) fn rim(version: &str, index: u8, chain: [&Signer; 2]) -> Vec<u8> {
    const HASHES: &str = r#"xmlns:h="http://www.w3.org/2001/04/xmlenc#sha384""#;
    const SIGNATURES: &str = r#"xmlns="http://www.w3.org/2000/09/xmldsig#""#;
    let (other, expected) = ("11".repeat(48), HEXLOWER.encode(&[MEASURED; 48]));
    let content = format!(
        r#"<SoftwareIdentity {HASHES}>
<Meta colloquialVersion="{version}" product="GH100">A &amp; B &gt; C</Meta><Payload>
<Resource active="False" alternatives="1" index="1" h:Hash0="{other}"></Resource>
<Resource active="True" alternatives="2" index="{index}" h:Hash0="{other}" h:Hash1="{expected}"></Resource>
</Payload>"#
    );
    let digest = BASE64.encode(&Sha384::digest(format!("{content}</SoftwareIdentity>")));
    let info = format!("<Reference><DigestValue>{digest}</DigestValue></Reference></SignedInfo>");
    let value = BASE64
        .encode(&chain[0].sign(format!("<SignedInfo {SIGNATURES} {HASHES}>{info}").as_bytes()));
    let certificates = chain
        .map(|signer| {
            format!("<X509Certificate>{}</X509Certificate>", BASE64.encode(&signer.der()))
        })
        .concat();
    let respelled = content
        .replace("></Resource>", " /><!-- comment -->")
        .replace(r#"active="True" alternatives="2""#, "alternatives = '2' active='True'")
        .replace("&gt;", ">")
        .replace('\n', "\r\n");
    format!(
        "{respelled}<Signature {SIGNATURES}><SignedInfo>{info}<SignatureValue>{value}</SignatureValue>\
         <KeyInfo><X509Data>{certificates}</X509Data></KeyInfo></Signature></SoftwareIdentity>"
    )
    .into_bytes()
}

pub(super) fn report(machine: &Machine, request: &Request) -> Vec<u8> {
    let block = |number: u8| {
        let digest = match (machine.variant, number) {
            (Variant::Debug | Variant::DisabledDecoder, BLOCKS) | (Variant::OtherVbios, 1) => {
                [0; 48]
            }
            _ => [MEASURED; 48],
        };
        [vec![number, 1], sized(2, &[vec![1], sized(2, &digest)].concat())].concat()
    };
    let field = |id: u8, value: &[u8]| [vec![id, 0], sized(2, value)].concat();
    let fields = [
        field(3, b"550.90.07\0"),
        field(6, &[0, 0x9f, 0, 0x96, 1, 0, 0, 0]),
        field(11, &[if machine.variant == Variant::DisabledDecoder { 0x55 } else { 0xaa }]),
        field(15, b"882\0\0"),
        field(17, b"g520\0"),
        field(18, b"0200\0"),
        match machine.variant {
            Variant::NoFirmwareId => Vec::new(),
            Variant::OtherFirmwareId => field(20, &[0; 48]),
            _ => field(20, &FIRMWARE_ID),
        },
    ];
    let blocks = sized(3, &(1..=BLOCKS).flat_map(block).collect::<Vec<_>>());
    let request = [&[0x11, 0xe0, 1, 0xff], &request.nonce[..], &[0]].concat();
    let signed =
        [request, vec![0x11, 0x60, 0, 0, BLOCKS], blocks, vec![8; 32], sized(2, &fields.concat())]
            .concat();
    let signature = machine.chain[0].sign(&signed);
    [signed, signature].concat()
}
