//! Simulated SEV-SNP reports. The authorities use ECDSA where AMD uses RSA-PSS.

use der::{Encode, Tag};

use super::pki::{Signer, encode, extension};
use super::{MEASURED, Machine, Provisioning, Variant, layout};
use crate::producer::Request;

fn snp_level(variant: Variant) -> u8 {
    if variant == Variant::OutdatedTcb { 8 } else { 30 }
}

fn chip_id(variant: Variant) -> Vec<u8> {
    vec![0xc1; if variant == Variant::Turin { 8 } else { 64 }]
}

pub(super) fn provision(variant: Variant) -> Provisioning {
    let product = match variant {
        Variant::Genoa => "Genoa",
        Variant::Turin => "Turin",
        _ => "Milan",
    };
    let amd = |arc: &str, value| extension(&format!("1.3.6.1.4.1.3704.1.{arc}"), value);
    let mut levels = vec![("3.1", 2), ("3.2", 3), ("3.3", snp_level(variant)), ("3.8", 220)];
    levels.extend((variant == Variant::Turin).then_some(("3.9", 1)));
    let mut extensions: Vec<_> =
        levels.iter().map(|(arc, level)| amd(arc, level.to_der().unwrap())).collect();
    extensions.push(amd("2", encode(Tag::Ia5String, format!("{product}-B0").as_bytes())));
    extensions.push(match variant {
        Variant::Vlek | Variant::VlekUnderAsk => amd("5", encode(Tag::Ia5String, b"example")),
        Variant::WrappedChip => amd("4", encode(Tag::OctetString, &chip_id(variant))),
        _ => amd("4", chip_id(variant)),
    });
    let root = Signer::root(&format!("ARK-{product}"), &rcgen::PKCS_ECDSA_P384_SHA384);
    let prefix = if variant == Variant::Vlek { "SEV-VLEK" } else { "SEV" };
    let authority = root.authority(&format!("{prefix}-{product}"));
    let crl = root.crl(21, (variant == Variant::RevokedCertificate).then_some(&authority));
    (vec![authority.leaf("SEV-VCEK", extensions), authority, root], vec![crl])
}

pub(super) fn report(machine: &Machine, request: &Request) -> Vec<u8> {
    let (variant, level) = (machine.variant, snp_level(machine.variant));
    let tcb = match variant {
        Variant::Turin => [1, 2, 3, level, 0, 0, 0, 220],
        _ => [2, 3, 0, 0, 0, 0, level, 220],
    };
    let chip = chip_id(variant);
    let healthy: &[(usize, &[u8])] = &[
        (0, &[2]),
        (0x0a, &[0x03]),
        (0x34, &[1]),
        (0x38, &tcb),
        (0x50, &request.report_data),
        (0x90, &[MEASURED; 48]),
        (0x180, &tcb),
        (0x1a0, &chip),
        (0x1e0, &tcb),
        (0x1f0, &tcb),
    ];
    let changes: &[(usize, &[u8])] = match variant {
        Variant::Debug => &[(0x0a, &[0x0b])],
        Variant::Migratable => &[(0x0a, &[0x07])],
        Variant::Genoa | Variant::OtherProduct => &[(0, &[3]), (0x188, &[0x19, 0x11])],
        Variant::Turin => &[(0, &[5]), (0x188, &[0x1a, 0x02])],
        Variant::Vlek | Variant::VlekUnderAsk => &[(0x48, &[4]), (0x1a0, &[0; 64])],
        Variant::MaskedChip => &[(0x1a0, &[0; 64])],
        Variant::OtherChip => &[(0x1df, &[0])],
        Variant::UnknownTcb => &[(0x186, &[29])],
        Variant::RolledBackFirmware => &[(0x1e6, &[29])],
        Variant::HostRequest => &[(0x30, &[0xff; 4])],
        Variant::UnprivilegedRequest => &[(0x30, &[2])],
        _ => &[],
    };
    let signed = layout(0x2a0, &[healthy, changes].concat());
    let mut signature = machine.chain[0].sign(&signed);
    signature.reverse();
    let (s, r) = signature.split_at(48);
    layout(0x4a0, &[(0, &signed), (0x2a0, r), (0x2e8, s)])
}
