//! Key certificates, what working keys sign, and the vectors of `spec/26-key-certificates.md`.

use coset::{CoseSign1, CoseSign1Builder, HeaderBuilder, TaggedCborSerializable, iana};
use ed25519_dalek::{Signer, SigningKey};
use homing_types::fleet::{Body, FleetId, Invitation, Membership, Notice, Terms};
use homing_types::root::Predecessor;
use homing_types::sign1::{self, Domain};
use homing_types::{
    AgentRecord, Certificate, Generation, IdentityKey, Record, RecordError, ReferenceName, RootKey,
    Seq, Statement, StatementKind, UnverifiedRecord, UnverifiedStatement, Wall, cbor, identity,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::formats::arbitrary::{contents, key, now, plain, statement_of};
use crate::formats::foreign_cose::verifies;
use crate::formats::vectors::{hex, page};
use crate::formats::vectors_file::{compare, kind};

const CERTIFICATE_AAD: &str = "homing key certificate v1";
const RECORD_AAD: &str = "homing agent record v1";
const STATEMENT_AAD: &str = "homing trust statement v1";

fn root() -> RootKey {
    RootKey::from_seed([1; 32])
}

fn successor(old: &IdentityKey, seed: u8, stolen: bool) -> IdentityKey {
    root()
        .issue(now().wall, [seed; 32], Predecessor { stolen, ..Predecessor::of(old) })
        .expect("issues")
}

fn working() -> IdentityKey {
    successor(&key(1), 2, false)
}

fn certificate_of(key: &IdentityKey) -> Vec<u8> {
    key.certificate().expect("a working key").bytes().to_vec()
}

fn grant() -> Statement {
    statement_of(&key(1), StatementKind::Grant, key(9).node_id())
}

fn membership(member: &IdentityKey) -> Membership {
    let invitation = Invitation::new(key(5).public(), Wall(now().wall.0 + 86_400_000));
    let terms = Terms::new(now().wall, member.public(), &invitation);
    let (fleet, name) = (FleetId(key(4).public()), "research".parse().expect("a name"));
    let notice = Notice::sign(now().wall, &key(4), fleet, name, Body::Invitation(invitation));
    Membership::issue(now().wall, member, &notice.expect("signs"), &key(5), terms).expect("issues")
}

fn read(bytes: &[u8]) -> Result<Record, RecordError> {
    UnverifiedRecord::parse(bytes)?.verify(now())
}

/// Signs a record with the stock library, under any certificate.
fn foreign_record(seed: u8, certificate: Vec<u8>) -> Vec<u8> {
    let header = HeaderBuilder::new().algorithm(iana::Algorithm::EdDSA).key_id(certificate);
    let sign = |data: &[u8]| SigningKey::from_bytes(&[seed; 32]).sign(data).to_bytes().to_vec();
    let object =
        CoseSign1Builder::new().protected(header.build()).payload(cbor::encode(&plain(&key(1))));
    object.create_signature(RECORD_AAD.as_bytes(), sign).build().to_tagged_vec().expect("encodes")
}

/// Describes an object after the stock library has verified it and its certificate.
fn certified(name: &str, aad: &str, signer: &IdentityKey, bytes: &[u8]) -> Value {
    let certificate = CoseSign1::from_tagged_slice(bytes).expect(name).protected.header.key_id;
    assert!(verifies(&certificate, &root().public().0, CERTIFICATE_AAD.as_bytes()), "{name}");
    assert!(verifies(bytes, &signer.signing_key().0, aad.as_bytes()), "{name}");
    let generation = Certificate::verify(&certificate).expect(name).generation();
    json!({ "name": name, "aad": aad, "generation": generation, "bytes": hex(bytes) })
}

fn valid_vectors() -> Vec<Value> {
    let (first, second) = (working(), successor(&working(), 3, true));
    let issued = |name: &str, key: &IdentityKey| {
        json!({
            "name": name,
            "root_secret": hex(&[1; 32]),
            "generation": key.generation(),
            "epoch": key.epoch(),
            "bytes": hex(&certificate_of(key)),
            "file": identity::to_json(key),
        })
    };
    let statement = grant().sign(&first).expect("signs");
    let unconfirmed = statement.suspended(now().wall, &second).expect("signs");
    let labelled = RootKey::for_label(&[8; 32], &"worker-3".parse().expect("a name"));
    vec![
        issued("certificate", &first),
        issued("certificate after a theft", &second),
        certified("record", RECORD_AAD, &first, plain(&first).sign(&first).expect("signs").bytes()),
        certified("statement", STATEMENT_AAD, &first, statement.bytes()),
        certified("unconfirmed statement", STATEMENT_AAD, &second, unconfirmed.bytes()),
        certified("membership", "homing fleet membership v1", &first, membership(&first).bytes()),
        certified(
            "retirement",
            RECORD_AAD,
            &key(1),
            root().retire(now().wall).expect("signs").bytes(),
        ),
        json!({
            "name": "label",
            "owner_secret": hex(&[8; 32]),
            "label": "worker-3",
            "root_secret": hex(labelled.to_secret_seed().as_slice()),
        }),
    ]
}

fn invalid_certificates() -> [Value; 5] {
    let signed = |signer: &IdentityKey, issued: u64, epoch: u64| {
        let fields = [
            cbor::encode(&key(1).public()),
            cbor::encode(&key(2).public()),
            cbor::encode(&issued),
            cbor::encode(&epoch),
        ];
        let entries = (1..).zip(fields).flat_map(|(label, value)| [vec![label], value].concat());
        let payload: Vec<u8> = [0xa4].into_iter().chain(entries).collect();
        sign1::sign_with_aad(signer, CERTIFICATE_AAD.as_bytes(), &payload)
    };
    assert!(Certificate::verify(&signed(&key(1), 5, 5)).is_ok());
    [
        ("certificate by another key", signed(&key(2), 5, 5)),
        ("certificate by a working key", signed(&working(), 5, 5)),
        ("certificate of generation zero", signed(&key(1), 0, 0)),
        ("certificate with a retirement's generation", signed(&key(1), Generation::RETIRED.0, 5)),
        ("certificate with a later epoch", signed(&key(1), 5, 6)),
    ]
    .map(|(name, bytes)| {
        let error = kind(&Certificate::verify(&bytes).expect_err(name));
        json!({ "name": name, "bytes": hex(&bytes), "error": error })
    })
}

fn invalid_records() -> [Value; 4] {
    let issue = |root: RootKey, ahead_ms: u64| {
        let key = root.issue(Wall(now().wall.0 + ahead_ms), [2; 32], Predecessor::default());
        certificate_of(&key.expect("issues"))
    };
    assert_eq!(read(&foreign_record(2, issue(root(), 0))), plain(&key(1)).sign(&working()));
    let tombstone = root().retire(now().wall).expect("signs");
    let retirement = tombstone.certificate().expect("certified").bytes().to_vec();
    [
        ("record by a key that is not certified", foreign_record(3, issue(root(), 0))),
        (
            "record certified by another root",
            foreign_record(2, issue(RootKey::from_seed([7; 32]), 0)),
        ),
        ("record certified in the future", foreign_record(2, issue(root(), 600_001))),
        ("record of a retired identity", foreign_record(1, retirement)),
    ]
    .map(|(name, bytes)| {
        let error = kind(&read(&bytes).expect_err(name));
        json!({ "name": name, "now": now().wall.0, "bytes": hex(&bytes), "error": error })
    })
}

fn invalid_files() -> [Value; 3] {
    let (good, certificate) = (identity::to_json(&working()), hex(&certificate_of(&working())));
    [
        ("file of version 1 with a certificate", good.replace("identity/v2", "identity/v1")),
        ("file with another secret", good.replace(&hex(&[2; 32]), &hex(&[3; 32]))),
        ("file with a damaged certificate", good.replace(&certificate, &certificate[2..])),
    ]
    .map(|(name, file)| {
        let error = kind(&identity::from_json(&file).expect_err(name));
        json!({ "name": name, "file": file, "error": error })
    })
}

#[test]
fn vectors() {
    let invalid = [&invalid_certificates()[..], &invalid_records(), &invalid_files()].concat();
    compare("certificate.json", &page("spec/26-key-certificates.md", valid_vectors(), invalid));
}

#[test]
fn a_grant_that_a_thief_has_marked_as_unconfirmed_is_suspended_too() {
    let mut payload = cbor::encode(&grant());
    payload[0] += 1;
    payload.extend([21, 0xa1, 1, 1]);
    let bytes = sign1::sign(&working(), Domain::TrustStatement, &payload);
    let marked = UnverifiedStatement::parse(&bytes).unwrap().verify(now()).unwrap();
    assert!(marked.consents(now()) && marked.unconfirmed().is_some());
    let suspended = marked.suspended(now().wall, &successor(&working(), 3, true)).unwrap();
    assert!(!suspended.consents(now()));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32, rng_seed: RngSeed::Fixed(26), ..ProptestConfig::default()
    })]

    #[test]
    fn a_later_key_outranks_any_sequence(content in contents(key(1)), stolen in any::<bool>()) {
        let (old, new) = (working(), successor(&working(), 3, stolen));
        let last = AgentRecord { sequence: Seq(u64::MAX), ..plain(&old) }.sign(&old).unwrap();
        prop_assume!(content.clone().sign(&key(1)).is_ok());
        let record = content.sign(&new).unwrap();
        prop_assert!(record.precedence(&last).is_gt());
        prop_assert!(root().retire(Wall(1)).unwrap().precedence(&record).is_gt());
        let parsed = UnverifiedRecord::parse(record.bytes()).unwrap();
        prop_assert_eq!(parsed.claimed_rank(), record.rank());
        prop_assert_eq!(parsed.verify_signature(), Ok(record));
    }

    #[test]
    fn only_a_theft_changes_derived_keys(thefts in any::<[bool; 5]>()) {
        let name: ReferenceName = "model".parse().unwrap();
        let (mut old, mut member) = (key(1), membership(&key(1)));
        for (seed, stolen) in (10..).zip(thefts) {
            let file = identity::to_json(&successor(&old, seed, stolen));
            let new = identity::from_json(&file).unwrap();
            prop_assert!(!file.contains(&hex(&[1; 32])));
            prop_assert!(new.node_id() == old.node_id() && new.generation() > old.generation());
            let [before, after] = [&old, &new].map(|key| name.derive_key(key, 0).public());
            prop_assert_eq!(before != after, stolen);
            member = member.signed_again(&new).unwrap();
            prop_assert!(member.can_unseal(&new) && member.can_unseal(&old) != stolen);
            old = new;
        }
    }
}

#[test]
fn no_changed_or_missing_byte_verifies() {
    let record = plain(&key(1)).sign(&working()).unwrap();
    for at in 0..record.bytes().len() {
        let mut bytes = record.bytes().to_vec();
        bytes[at] ^= 1 << (at % 8);
        assert!(read(&bytes).is_err() && read(&bytes[..at]).is_err(), "byte {at}");
    }
}
