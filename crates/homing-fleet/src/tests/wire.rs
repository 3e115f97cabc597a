//! The desk's messages, and whom a relay answers.

use homing_types::fleet::{Body, FleetId, Ledger, Notice};
use homing_types::{IdentityKey, NodeId, Wall, cbor};

use super::world::key;
use crate::desk::server;
use crate::desk::wire::{AUTHORITY_MAX, Credential, Proof, Reply, Request};

const NOW: Wall = Wall(1_800_000_000_000);

fn credential(ledger: &Ledger, key: &IdentityKey, at: Wall) -> Credential {
    let authority = ledger.authority().map(|notice| notice.bytes().to_vec().into()).collect();
    Credential { proof: Proof::sign(at, ledger.id(), key), authority }
}

fn admit(at_relay: &Ledger, credential: &Credential) -> Result<FleetId, Reply> {
    let known: Vec<Notice> = at_relay.authority().cloned().collect();
    server::admit(&server::proof(NOW, credential)?, credential, Some(known))
}

#[test]
fn a_relay_answers_only_a_key_that_may_sign_now() {
    let (root, next, delegate, stranger) = (key(1), key(2), key(3), key(4));
    let first = Ledger::new(FleetId(root.public()), "research".parse().unwrap());
    let mut later = first.clone();
    let delegation = Body::Delegation { key: delegate.public(), name: "ci".parse().unwrap() };
    later.sign(NOW, &root, delegation).unwrap();
    later.sign(NOW, &root, later.rotation(next.public())).unwrap();
    let mut fork = first.clone();
    fork.sign(NOW, &root, fork.rotation(stranger.public())).unwrap();
    let (id, refused) = (Ok(first.id()), Err(Reply::UnknownKey));
    for (at_relay, at_signer, key, expected) in [
        (&first, &first, &root, &id),
        (&first, &later, &next, &id),
        (&first, &later, &delegate, &id),
        (&first, &later, &stranger, &refused),
        (&later, &first, &root, &refused),
        (&later, &fork, &stranger, &refused),
    ] {
        assert_eq!(admit(at_relay, &credential(at_signer, key, NOW)), *expected);
    }
    let stale = credential(&first, &root, Wall(NOW.0 - 3_600_000));
    assert_eq!(admit(&first, &stale), Err(Reply::Clock(NOW)));
}

#[test]
fn a_request_survives_encoding_and_a_damaged_one_proves_nothing() {
    let ledger = Ledger::new(FleetId(key(1).public()), "research".parse().unwrap());
    let mut valid = credential(&ledger, &key(1), NOW);
    let request = Request::Members(valid.clone(), NodeId([0; 32]));
    let bytes = cbor::encode(&request);
    assert_eq!(Request::parse(&bytes), Some(request));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        if let Some(Request::Members(credential, _)) = Request::parse(&damaged) {
            assert!(credential.proof == valid.proof || admit(&ledger, &credential).is_err());
        }
    }
    valid.authority = vec![Vec::new().into(); AUTHORITY_MAX + 1];
    assert_eq!(Request::parse(&cbor::encode(&Request::Members(valid, NodeId([0; 32])))), None);
}
