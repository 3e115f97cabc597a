//! The checks of `docs/reference/evidence.md`, on correctly signed evidence.

use homing_types::attestation::EvidenceKind;
use rcgen::{BasicConstraints, IsCa, KeyUsagePurpose};

use super::vendors::Variant::{self, *};
use super::vendors::pki::{Signer, extension};
use super::vendors::{MEASURED, Machine, intel, nvidia};
use super::{Case, DAY, NOW, REQUEST, collateral};
use crate::Platform::{self, Nitro, Nvidia, Sgx, Snp, Tdx};
use crate::collateral::Kind;
use crate::{Check, Collateral, x509};

fn case(platform: Platform, variant: Variant) -> Case {
    Machine::new(platform, variant).case()
}

fn skipped(case: &Case) -> Vec<Check> {
    let mut checks: Vec<_> =
        case.verify().unwrap().skipped.iter().map(|skipped| skipped.check).collect();
    checks.dedup();
    checks
}

#[test]
fn healthy_machines_pass_every_check() {
    let others = [
        (Snp, Genoa),
        (Snp, Turin),
        (Snp, Vlek),
        (Snp, MaskedChip),
        (Snp, WrappedChip),
        (Nvidia, DisabledDecoder),
    ];
    for (platform, variant) in
        Platform::ALL.map(|platform| (platform, Healthy)).into_iter().chain(others)
    {
        let claims = case(platform, variant).verify().unwrap();
        assert!(
            !claims.debug && claims.advisories.is_empty() && claims.skipped.is_empty(),
            "{claims:?}"
        );
        let kind: EvidenceKind = platform.as_str().parse().unwrap();
        let measurement = &claims.measurements[kind.main_measurement()];
        if platform == Nvidia {
            assert_eq!(claims.report_data, REQUEST.nonce);
        } else {
            assert_eq!(claims.report_data, REQUEST.report_data);
            assert_eq!(measurement[..32], [MEASURED; 32]);
        }
    }
}

#[test]
fn flawed_machines_are_refused_with_the_reason() {
    for platform in [Tdx, Sgx] {
        case(platform, RevokedCertificate).assert_refused("CertRevoked");
        case(platform, RevokedTcb).assert_refused("TCB status is invalid: Revoked");
        case(platform, UnknownTcb).assert_refused("No matching TCB level");
        case(platform, ForeignQuotingEnclave).assert_refused("QE MRSIGNER mismatch");
    }
    for (platform, variant, reason) in [
        (Tdx, Migratable, "migration"),
        (Snp, Migratable, "migration"),
        (Snp, RevokedCertificate, "\"SEV-Milan\" has been revoked"),
        (Snp, OtherChip, "chip and TCB version"),
        (Snp, UnknownTcb, "snpSPL=29"),
        (Snp, OtherProduct, "not the report's processor"),
        (Snp, VlekUnderAsk, "not issued by SEV-VLEK-Milan"),
        (Snp, RolledBackFirmware, "newer than the installed firmware"),
        (Snp, HostRequest, "requested by the host"),
        (Nitro, RevokedCertificate, "\"zone\" has been revoked"),
        (Nvidia, RevokedCertificate, "\"GH100 BROM\" has been revoked"),
        (Nvidia, RevokedRimSigner, "\"Test RIM Signer\" has been revoked"),
        (Nvidia, ForeignRim, "not a trusted root"),
        (Nvidia, OtherFirmwareId, "different firmware IDs"),
        (Nvidia, Debug, "35 does not match the RIM for GH100 550"),
        (Nvidia, OtherVbios, "0 does not match the RIM for GH100 96"),
    ] {
        case(platform, variant).assert_refused(reason);
    }
}

#[test]
fn debug_mode_and_weaknesses_are_reported() {
    for platform in [Tdx, Sgx, Snp, Nitro] {
        assert!(case(platform, Debug).verify().unwrap().debug, "{platform}");
    }
    for (platform, variant, advisory) in [
        (Tdx, OutdatedTcb, "the TCB status is OutOfDate"),
        (Sgx, OutdatedTcb, "the TCB status is OutOfDate"),
        (Snp, OutdatedTcb, "AMD-SB-3019"),
        (Snp, UnprivilegedRequest, "the report was requested at VMPL 2, not 0"),
    ] {
        assert_eq!(case(platform, variant).verify().unwrap().advisories, [advisory]);
    }
}

#[test]
fn missing_or_expired_input_never_passes_silently() {
    let bare = |platform| case(platform, Healthy).with(Collateral::default());
    let late = |platform| case(platform, Healthy).at(NOW.after(30 * DAY));
    for case in [bare(Tdx), bare(Sgx), late(Tdx), late(Sgx)] {
        assert!(case.verify().unwrap_err().needs_collateral());
    }
    for case in [bare(Snp), late(Snp), late(Nvidia)] {
        assert_eq!(skipped(&case), [Check::Revocation]);
    }
    assert_eq!(skipped(&bare(Nvidia)), [Check::ReferenceMeasurements, Check::Revocation]);
    assert_eq!(skipped(&case(Nvidia, NoFirmwareId)), [Check::FirmwareId]);
    let mut snp = case(Snp, Healthy);
    while snp.evidence.endorsements.pop().is_some() {
        assert!(
            Case { roots: crate::Roots::vendors(), ..snp.clone() }
                .verify()
                .unwrap_err()
                .needs_collateral()
        );
    }
}

#[test]
fn a_status_counts_only_if_the_issuer_vouches_for_it() {
    assert_eq!(
        skipped(&case(Snp, Healthy).with(case(Snp, Healthy).collateral)),
        [Check::Revocation]
    );
    assert_eq!(skipped(&case(Nvidia, UnauthorizedResponder)), [Check::Revocation]);

    let gpu = Machine::new(Nvidia, UnauthorizedResponder);
    let impostor = Machine::new(Nvidia, Healthy).chain[2].issue("Test Responder", |params| {
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::OcspSigning];
    });
    for (signer, counts) in [(&gpu.chain[2], true), (&gpu.chain[1], false), (&impostor, false)] {
        let mut case = gpu.case();
        case.evidence.endorsements.push(signer.ocsp(&gpu.chain[1], &gpu.chain[2], false));
        assert_eq!(skipped(&case).is_empty(), counts);
    }
}

#[test]
fn older_collateral_does_not_hide_a_revocation() {
    let (tdx, snp) = (Machine::new(Tdx, RevokedCertificate), Machine::new(Snp, RevokedCertificate));
    for (machine, older) in [
        (&tdx, intel::collateral(Tdx, Healthy, &tdx.chain, 10)),
        (&snp, snp.chain[2].crl(10, None)),
    ] {
        let mut case = machine.case();
        case.evidence.endorsements.push(older.clone());
        assert_eq!(skipped(&case.with(Collateral::default())), []);
        case.collateral.merge(collateral([older]));
        case.assert_refused("evoked");
    }
    snp.case().at(NOW.after(30 * DAY)).assert_refused("revoked");
}

#[test]
fn the_attester_cannot_displace_current_intel_collateral() {
    let machine = Machine::new(Tdx, RevokedTcb);
    let mut case = machine.case().at(NOW.after(2 * DAY));
    case.evidence.endorsements.push(intel::collateral(Tdx, Healthy, &machine.chain, 22));
    case.with(Collateral::default()).verify().unwrap();
    case.assert_refused("Revoked");
}

#[test]
fn an_older_rim_for_the_same_version_may_match() {
    let gpu = Machine::new(Nvidia, Healthy);
    let signer = gpu.chain[4]
        .issue("New Signer", |params| params.not_before = rcgen::date_time_ymd(2026, 6, 1));
    let mut case =
        gpu.case().with(collateral([nvidia::rim("550.90.07", 60, [&signer, &gpu.chain[4]])]));
    case.assert_refused("60 does not match");
    case.collateral.merge(gpu.collateral);
    assert_eq!(skipped(&case), []);
}

#[test]
fn only_zeros_may_follow_a_gpu_report() {
    let mut case = case(Nvidia, Healthy);
    case.evidence.report.push(0);
    case.verify().unwrap();
    case.evidence.report.push(1);
    case.assert_refused("trailing bytes");
}

#[test]
fn an_edited_rim_is_refused() {
    let case = case(Nvidia, Healthy);
    let rim = str::from_utf8(case.collateral.of_kind(Kind::Rim).next().unwrap().bytes()).unwrap();
    let nested = format!("{}{}<Payload>", "<a>".repeat(100), "</a>".repeat(100));
    for (old, new, reason) in [
        ("Hash0=\"11", "Hash0=\"00", "signature on the RIM"),
        ("<Payload>", "<Payload/><Payload>", "signature on the RIM"),
        ("<Reference>", "<Reference URI='#other'>", "signature on the RIM"),
        ("<Payload>", &nested, "nested too deeply"),
    ] {
        let edited = rim.replace(old, new).into_bytes();
        assert!(Collateral::parse(&edited).is_err());
        case.with(collateral([edited])).assert_refused(reason);
    }
}

#[test]
fn a_nitro_document_from_the_future_is_refused() {
    let case = case(Nitro, Healthy);
    case.at(homing_types::Wall(NOW.0 - 60_000)).verify().unwrap();
    case.at(homing_types::Wall(NOW.0 - 60_001)).assert_refused("was issued at");
}

#[test]
fn a_chain_respects_the_constraints_of_its_authorities() {
    let root = Signer::root("root", &rcgen::PKCS_ECDSA_P256_SHA256);
    let verify = |adjust: &dyn Fn(&mut rcgen::CertificateParams)| {
        let upper = root.issue("upper\x1b[2J", |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
            adjust(params);
        });
        let lower = upper.authority("lower");
        let leaf = lower.leaf("leaf", Vec::new()).der();
        x509::verify_chain(&leaf, &[upper.der(), lower.der()], &[root.der()], NOW)
            .map(drop)
            .map_err(|error| error.to_string())
    };
    assert_eq!(verify(&|_| {}), Ok(()));
    let refusal = Err("the certificate \"upper [2J\" may not issue certificates".to_owned());
    assert_eq!(verify(&|params| params.is_ca = IsCa::ExplicitNoCa), refusal);
    assert_eq!(
        verify(&|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))),
        refusal
    );
    assert_eq!(verify(&|params| params.key_usages = vec![KeyUsagePurpose::CrlSign]), refusal);
    let expired = verify(&|params| params.not_after = rcgen::date_time_ymd(2026, 2, 1));
    assert!(expired.unwrap_err().contains("is valid from"));
    let mut unknown = extension("1.2.3.4", vec![5, 0]);
    unknown.set_criticality(true);
    assert!(
        verify(&|params| params.custom_extensions = vec![unknown.clone()])
            .unwrap_err()
            .contains("1.2.3.4")
    );
}
