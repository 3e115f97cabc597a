use std::assert_matches;

use data_encoding::HEXLOWER;
use homing_types::attestation::Requirement;
use homing_types::root::Predecessor;
use homing_types::{AgentRecord, RootKey, Seq};
use serde_json::json;

use super::*;
use crate::binding::Binding;
use crate::software::Software;
use crate::{Collateral, Roots};

const NOW: Wall = Wall(1_795_230_000_000);

fn key(seed: u8) -> IdentityKey {
    IdentityKey::from_seed([seed; 32])
}

/// Returns the subject of a challenge to the agent and instance with these seeds.
pub(crate) fn subject(identity: u8, instance: u8) -> Subject {
    let record =
        AgentRecord::new(key(identity).public(), InstanceId(key(instance).public().0), Seq(1), NOW);
    let freshness = Freshness::Challenge { nonce: [3; 32], channel: [4; 32] };
    Subject { record: record.sign(&key(identity)).unwrap(), freshness, issued: NOW }
}

fn statement() -> Statement {
    let software = Software::sign(&key(9), [5; 32], Some([6; 32]));
    Statement::produce(subject(1, 2), &[Source::Software(&software)])
}

#[test]
fn only_the_instance_can_sign_and_every_byte_counts() {
    let bytes = statement().sign(&key(2));
    assert_eq!(Statement::parse(&bytes).unwrap(), statement());
    assert!(Statement::parse(&statement().sign(&key(1))).is_err());
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(Statement::parse(&changed).is_err(), "byte {at}");
    }
}

#[test]
fn a_statement_counts_for_one_instance_challenge_connection_and_hour() {
    let (statement, instance) = (statement(), subject(1, 2).record.instance);
    statement.check_origin(key(1).node_id(), instance).unwrap();
    assert!(statement.check_origin(key(7).node_id(), instance).is_err());
    assert!(statement.check_origin(key(1).node_id(), InstanceId([7; 32])).is_err());
    statement.check_challenge([3; 32], [4; 32]).unwrap();
    assert!(statement.check_challenge([7; 32], [4; 32]).is_err());
    assert!(statement.check_challenge([3; 32], [7; 32]).is_err());
    statement.check_lifetime(NOW).unwrap();
    assert!(statement.check_lifetime(NOW.after(LIFETIME)).is_err());
    assert!(statement.check_lifetime(Wall(0)).is_err());
}

#[test]
fn a_software_statement_passes_for_no_other_kind() {
    for kind in EvidenceKind::ALL {
        let mut statement = statement();
        statement.parts[0].kind = *kind;
        let appraisal = statement.appraise(NOW, &Roots::vendors(), &Collateral::default());
        assert_eq!(appraisal.check(None).is_ok(), *kind == EvidenceKind::Software, "{kind}");
    }
}

#[test]
fn a_second_part_of_one_kind_is_refused() {
    let mut statement = statement();
    statement.parts.push(statement.parts[0].clone());
    assert!(Statement::parse(&statement.sign(&key(2))).is_err());
}

#[test]
fn the_vectors_are_current() {
    let hex = |bytes: &[u8]| HEXLOWER.encode(bytes);
    let checkpoint = "example.com/log\n";
    let beacon = Freshness::Beacon { checkpoint: checkpoint.into(), delegations: Vec::new() };
    let kinds = &[EvidenceKind::Tdx, EvidenceKind::Nvidia].into();
    let bindings = |subject: &Subject| {
        [EvidenceKind::Tdx, EvidenceKind::Nvidia].map(|kind| {
            let binding = Binding { subject, kind, kinds, gpu_digests: &[8; 32] };
            let (sha256, sha512) = (hex(&binding.sha256()), hex(&binding.request().report_data));
            json!({"kind": kind, "bytes": hex(&binding.bytes()), "sha256": sha256, "sha512": sha512})
        })
    };
    let requirements = ["tpm", "tdx,nvidia,mrtd=0102,mrtd=0304,max-age=60s,allow-advisories"].map(|text| {
        json!({"text": text, "cbor": hex(&cbor::encode(&text.parse::<Requirement>().unwrap()))})
    });
    let valid = json!({
        "inputs": {
            "identity_seed": hex(&[1; 32]), "instance_seed": hex(&[2; 32]), "publisher_seed": hex(&[9; 32]),
            "record": hex(subject(1, 2).record.bytes()), "issued": NOW.0, "nonce": hex(&[3; 32]),
            "channel": hex(&[4; 32]), "checkpoint": checkpoint, "kinds": kinds, "gpu_digests": hex(&[8; 32]),
        },
        "challenge": bindings(&subject(1, 2)),
        "beacon": bindings(&Subject { freshness: beacon, ..subject(1, 2) }),
        "software_statement": hex(&statement().parts[0].evidence),
        "statement": hex(&statement().sign(&key(2))),
        "requirements": requirements,
    });
    let forged = statement().sign(&key(1));
    assert_matches!(Statement::parse(&forged), Err(VerifyError::Signature { .. }));
    let invalid =
        json!({"name": "signed by the identity", "statement": hex(&forged), "error": "Signature"});
    let vectors = json!({
        "schema": "homing.vectors/v1", "about": "21-attestation.md", "valid": [valid], "invalid": [invalid]
    });
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../spec/vectors/attestation.json");
    if std::env::var_os("HOMING_BLESS").is_some() {
        std::fs::write(path, format!("{vectors:#}\n")).unwrap();
    }
    let stored: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert_eq!(stored, vectors);
}

/// Issues the key that follows `previous`.
fn successor(previous: &IdentityKey, stolen: bool) -> IdentityKey {
    let seed = previous.signing_key().0;
    RootKey::from_seed([1; 32])
        .issue(NOW, seed, Predecessor { stolen, ..Predecessor::of(previous) })
        .unwrap()
}

#[test]
fn a_working_keys_software_statement_survives_a_rotation_but_not_a_theft() {
    let first = successor(&key(1), false);
    let software = Software::sign(&first, [5; 32], None);
    for stolen in [false, true] {
        let mut subject = subject(1, 2);
        subject.record = (*subject.record).clone().sign(&successor(&first, stolen)).unwrap();
        let signed = Statement::produce(subject, &[Source::Software(&software)]).sign(&key(2));
        let appraisal = Statement::parse(&signed).unwrap().appraise(
            NOW,
            &Roots::vendors(),
            &Collateral::default(),
        );
        assert_eq!(
            appraisal.check(None).err().map(|why| why.contains("stolen key")),
            stolen.then_some(true)
        );
    }
}
