//! Simulated TDX (version 4) and SGX (version 3) quotes.

use data_encoding::HEXLOWER;
use der::asn1::ObjectIdentifier;
use der::{Encode, Tag};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::pki::{Signer, encode, extension};
use super::{MEASURED, Machine, Provisioning, Variant, layout, sized};
use crate::Platform;
use crate::producer::Request;

const SGX_EXTENSION: &str = "1.2.840.113741.1.13.1";
const SVN: u8 = 5;
const QE_SIGNER: [u8; 32] = [7; 32];

pub(super) fn provision(platform: Platform, variant: Variant) -> Provisioning {
    let field = |arc: &str, tag, value: &[u8]| {
        let oid = ObjectIdentifier::new_unwrap(&format!("{SGX_EXTENSION}.{arc}"));
        encode(Tag::Sequence, &[oid.to_der().unwrap(), encode(tag, value)].concat())
    };
    let tcb = [field("2.17", Tag::Integer, &[SVN]), field("2.18", Tag::OctetString, &[SVN; 16])];
    let fields = [
        field("1", Tag::OctetString, &[1; 16]),
        field("2", Tag::Sequence, &tcb.concat()),
        field("3", Tag::OctetString, &[0; 2]),
        field("4", Tag::OctetString, &[0xa1; 6]),
        field("5", Tag::Enumerated, &[0]),
    ];
    let root = Signer::root("Test SGX Root CA", &rcgen::PKCS_ECDSA_P256_SHA256);
    let authority = root.authority("Test SGX PCK Platform CA");
    let pck = authority
        .leaf("Test PCK", vec![extension(SGX_EXTENSION, encode(Tag::Sequence, &fields.concat()))]);
    let chain = vec![pck, authority, root];
    let collateral = collateral(platform, variant, &chain, 21);
    (chain, vec![collateral])
}

/// Issues collateral on the given day of November 2026.
pub(crate) fn collateral(
    platform: Platform,
    variant: Variant,
    chain: &[Signer],
    day: u8,
) -> Vec<u8> {
    let [pck, authority, root] = chain else { panic!("a PCK chain has three certificates") };
    let (id, qe_id) = if platform == Platform::Tdx { ("TDX", "TD_QE") } else { ("SGX", "QE") };
    let (svn, status) = match variant {
        Variant::OutdatedTcb => (SVN, "OutOfDate"),
        Variant::RevokedTcb => (SVN, "Revoked"),
        Variant::UnknownTcb => (SVN + 1, "UpToDate"),
        _ => (SVN, "UpToDate"),
    };
    let (issued, expires) = (format!("2026-11-{day:02}T00:00:00Z"), "2026-12-01T00:00:00Z");
    let components = |svn: u8| vec![json!({"svn": svn}); 16];
    let level = json!({"sgxtcbcomponents": components(svn), "tdxtcbcomponents": components(0), "pcesvn": SVN});
    let tcb = json!({
        "id": id, "version": 3, "issueDate": issued, "nextUpdate": expires, "tcbType": 0,
        "fmspc": "a1".repeat(6), "pceId": "0000", "tcbEvaluationDataNumber": 1,
        "tdxModule": {
            "mrsigner": "00".repeat(48), "attributes": "00".repeat(8),
            "attributesMask": "ff".repeat(8),
        },
        "tcbLevels": [{"tcb": level, "tcbDate": issued, "tcbStatus": status}],
    });
    let qe = json!({
        "id": qe_id, "version": 2, "issueDate": issued, "nextUpdate": expires,
        "tcbEvaluationDataNumber": 1, "miscselect": "00000000", "miscselectMask": "ffffffff",
        "attributes": "00".repeat(16), "attributesMask": "ff".repeat(16),
        "mrsigner": HEXLOWER.encode(&QE_SIGNER), "isvprodid": 0,
        "tcbLevels": [{"tcb": {"isvsvn": 0}, "tcbDate": issued, "tcbStatus": "UpToDate"}],
    });
    let signer = root.leaf("Test TCB Signing", Vec::new());
    let collateral = dcap_qvl::QuoteCollateralV3 {
        pck_crl_issuer_chain: authority.pem() + &root.pem(),
        root_ca_crl: root.crl(day, None),
        pck_crl: authority.crl(day, (variant == Variant::RevokedCertificate).then_some(pck)),
        tcb_info_issuer_chain: signer.pem() + &root.pem(),
        tcb_info: tcb.to_string(),
        tcb_info_signature: signer.sign(tcb.to_string().as_bytes()),
        qe_identity_issuer_chain: signer.pem() + &root.pem(),
        qe_identity: qe.to_string(),
        qe_identity_signature: signer.sign(qe.to_string().as_bytes()),
        pck_certificate_chain: None,
    };
    serde_json::to_vec(&collateral).unwrap()
}

/// Formats a TCB info or QE identity as Intel's service returns it.
pub(crate) fn response(name: &str, text: &str, signature: &[u8]) -> Vec<u8> {
    format!(r#"{{"{name}":{text},"signature":"{}"}}"#, HEXLOWER.encode(signature)).into_bytes()
}

pub(super) fn quote(machine: &Machine, request: &Request) -> Vec<u8> {
    let flag = |variant| u8::from(machine.variant == variant);
    let is_tdx = machine.platform == Platform::Tdx;
    let (start, body) = if is_tdx {
        let attributes = [flag(Variant::Debug), 0, 0, 0x10 + 0x20 * flag(Variant::Migratable)];
        (
            [4, 0, 2, 0, 0x81],
            layout(584, &[(120, &attributes), (136, &[MEASURED; 48]), (520, &request.report_data)]),
        )
    } else {
        let attributes = [2 * flag(Variant::Debug)];
        (
            [3, 0, 2, 0, 0],
            layout(384, &[(48, &attributes), (64, &[MEASURED; 32]), (320, &request.report_data)]),
        )
    };
    let signed = [layout(48, &[(0, &start), (12, &dcap_qvl::INTEL_QE_VENDOR_ID)]), body].concat();

    let attestation_key = Signer::root("Test QE", &rcgen::PKCS_ECDSA_P256_SHA256);
    let (public_key, authentication) = (&attestation_key.key.public_key_raw()[1..], [9; 32]);
    let qe_signer = QE_SIGNER.map(|byte| byte + flag(Variant::ForeignQuotingEnclave));
    let key_digest = Sha256::digest([public_key, &authentication].concat());
    let qe_report = layout(384, &[(128, &qe_signer), (320, &key_digest)]);
    let qe_signature = machine.chain[0].sign(&qe_report);
    let typed = |kind: u8, data: &[u8]| [vec![kind, 0], sized(4, data)].concat();
    let qe = [
        qe_report,
        qe_signature,
        sized(2, &authentication),
        typed(5, machine.pem_chain().as_bytes()),
    ]
    .concat();
    let qe = if is_tdx { typed(6, &qe) } else { qe };
    let proof = [attestation_key.sign(&signed), public_key.to_vec(), qe].concat();
    [signed, sized(4, &proof)].concat()
}
