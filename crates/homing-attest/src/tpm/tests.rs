use std::assert_matches;

use homing_types::attestation::{Mismatch, Requirement};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as SCHEME, EcdsaKeyPair, KeyPair};

use super::*;

const DATA: [u8; 32] = [7; 32];

/// Imitates a TPM with a software key, editing the message before it is signed.
fn software_quote(edit: impl Fn(&mut Vec<u8>)) -> Quote {
    let random = SystemRandom::new();
    let secret = EcdsaKeyPair::generate_pkcs8(&SCHEME, &random).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(&SCHEME, secret.as_ref(), &random).unwrap();
    let pair =
        |head: &[u8], both: &[u8]| [head, b"\0\x20", &both[..32], b"\0\x20", &both[32..]].concat();
    let pcrs: Vec<u8> = (0..24).flat_map(|index| [index; 32]).collect();
    let (clock, digest) = ([0; CLOCK_AND_VERSION_BYTES], Sha256::digest(&pcrs));
    let mut message =
        [QUOTE_HEADER, b"\0\0\0\x20", &DATA, &clock, PCR_SELECTION, b"\0\x20", &digest[..]]
            .concat();
    edit(&mut message);
    let signature = pair(SIGNATURE_SCHEME, key.sign(&random, &message).unwrap().as_ref());
    let key = pair(KEY_TEMPLATE, &key.public_key().as_ref()[1..]);
    Quote { key, message, signature, pcrs, certificate: None, intermediates: None }
}

#[test]
fn a_software_key_cannot_pose_as_a_tpm() {
    let claims = [software_quote(|_| {}).verify(&DATA).unwrap()];
    let check = |text: &str| text.parse::<Requirement>().unwrap().check(&claims);
    assert_matches!(check("tpm"), Err(Mismatch::UnknownKey(_)));
    assert_matches!(check(&format!("tpm,pcr7={}", "07".repeat(32))), Err(Mismatch::UnknownKey(_)));
    assert_eq!(check(&format!("tpm,ak={}", claims[0].measurements["ak"])), Ok(()));
}

#[test]
fn every_byte_of_a_quote_is_checked() {
    let bytes = cbor::encode(&software_quote(|_| {}));
    let verify = |bytes: &[u8], data| Quote::parse(bytes)?.verify(data);
    verify(&bytes, &DATA).unwrap();
    assert!(verify(&bytes, &[8; 32]).is_err());
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(verify(&changed, &DATA).is_err(), "byte {at}");
    }
}

#[test]
fn other_signed_structures_and_partial_selections_are_refused() {
    for (at, reason) in [(0, "not a quote"), (5, "not a quote"), (76, "all 24")] {
        let error = software_quote(|message| message[at] ^= 1).verify(&DATA).unwrap_err();
        assert!(error.to_string().contains(reason), "{at}: {error}");
    }
}
