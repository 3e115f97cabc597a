//! Tests the forms of a requirement and its comparison with claims.

use std::assert_matches;

use homing_types::attestation::{Claims, EvidenceKind, Mismatch, Requirement};
use homing_types::cbor;

fn requirement(text: &str) -> Requirement {
    text.parse().expect("a valid requirement")
}

#[test]
fn spellings_have_one_text_and_one_encoding() {
    let parsed = requirement("TDX nvidia, 0xAB01,RTMR1=sha256:ff max-age=5m allow-advisories");
    assert_eq!(parsed.to_string(), "tdx,nvidia,mrtd=ab01,rtmr1=ff,max-age=300s,allow-advisories");
    assert_eq!(requirement(&parsed.to_string()), parsed);
    assert_eq!(cbor::decode(&cbor::encode(&parsed), 1_000), Ok(parsed));
    for text in ["", "mrtd=01", "tdx,nvida", "tdx,abc1f", "tdx,mrtd=", "tdx,=01", "tdx,max-age=2h"]
    {
        assert!(text.parse::<Requirement>().is_err(), "{text}");
    }
}

#[test]
fn an_unknown_kind_or_condition_is_never_skipped() {
    #[derive(Debug, minicbor::Decode)]
    struct Holder(#[n(0)] Option<Requirement>);
    let decode = |bytes: &[u8]| cbor::decode::<Holder>(bytes, 100).map(|holder| holder.0);
    assert_eq!(decode(b"\x81\xa2\x01\x81\x05\x02\x80"), Ok(Some(requirement("tpm"))));
    assert!(decode(b"\x81\xa2\x01\x81\x17\x02\x80").is_err());
    assert!(decode(b"\x81\xa3\x01\x81\x05\x02\x80\x09\xf5").is_err());
}

#[test]
fn every_kind_and_name_must_match_and_equal_names_are_alternatives() {
    let (mut nitro, mut tpm) = (Claims::new(EvidenceKind::Nitro), Claims::new(EvidenceKind::Tpm));
    nitro.measure("pcr0", &[1]);
    nitro.endorsed = true;
    tpm.measure("pcr9", &[9]);
    let check = |text, nitro: &Claims| requirement(text).check(&[nitro.clone(), tpm.clone()]);
    assert_eq!(check("nitro,01,02", &nitro), Ok(()));
    assert_matches!(check("nitro,02", &nitro), Err(Mismatch::Value { .. }));
    assert_eq!(check("nitro,nvidia", &nitro), Err(Mismatch::Missing(EvidenceKind::Nvidia)));
    assert_eq!(check("nitro,pcr9=09", &nitro), Err(Mismatch::Unmeasured("pcr9".into())));
    nitro.advisories.push("SA-1".into());
    assert_matches!(check("nitro", &nitro), Err(Mismatch::Advisories(_)));
    assert_eq!(check("nitro,allow-advisories", &nitro), Ok(()));
    nitro.problems.push("debug mode".into());
    assert_matches!(check("nitro,allow-advisories", &nitro), Err(Mismatch::Problem(_)));
}
