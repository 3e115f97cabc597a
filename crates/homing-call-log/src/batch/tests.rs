//! Checks records, batches and proofs against `spec/vectors/calls.json`.

#[path = "../../../homing-types/tests/formats/vectors_file.rs"]
mod vectors_file;

use data_encoding::{BASE64, HEXLOWER};
use homing_api::calls::{Call, CallProof};
use homing_core::audit::bundle::BUNDLE_SCHEMA;
use homing_core::audit::note::KeyType;
use homing_core::audit::{
    Checkpoint, Entry, Inclusion, NoteSigner, PURPOSE_LOG, ProofBundle, TlogProof, origin,
};
use homing_types::{IdentityKey, NodeId, Wall};
use serde_json::{Value, json};

use self::vectors_file::{compare, kind};
use super::*;
use crate::proof::{self, CallProofError};

const BEGUN: Wall = Wall(1_795_230_000_000);
const SEED: [u8; 32] = [7; 32];

#[test]
fn the_vectors_say_what_the_code_does() {
    let home = tempfile::tempdir().unwrap();
    let records: Vec<String> = (1..=5).map(record).collect();
    std::fs::write(files::active(home.path()), records.join("\n") + "\n").unwrap();
    let (mut parts, mut trees) = (Vec::new(), Vec::new());
    for (first, last, secret) in [(1, 3, [1; 32]), (4, 5, [2; 32])] {
        let mut part = Part { first, last, count: last - first + 1, secret, root: [0; 32] };
        let (ids, leaves) = part.leaves(home.path()).unwrap();
        part.root = root(&leaves);
        let describe = |(id, leaf): (u64, Digest)| {
            let record = &records[id as usize - 1];
            json!({"record": record, "salt": hex(part.salt(id)), "leaf": hex(leaf)})
        };
        let leaves: Vec<Value> = ids.into_iter().zip(leaves).map(describe).collect();
        trees.push(json!({"secret": hex(secret), "leaves": leaves, "root": hex(part.root)}));
        parts.push(part);
    }
    let batch = Batch { sealed_ms: BEGUN.0, parts };
    std::fs::create_dir(files::dir(home.path())).unwrap();
    std::fs::write(files::batch(home.path(), 5), serde_json::to_vec(&batch).unwrap()).unwrap();
    let found = proof::Inclusion::find(home.path(), 2).unwrap().unwrap();
    let good = found.into_proof(serde_json::from_value(bundle(batch.fact())).unwrap());
    assert_eq!(serde_json::to_string(&verify(&good).unwrap()).unwrap(), records[1]);

    let valid = json!([
        {"name": "a batch of two trees", "trees": trees, "root": hex(root(&batch.roots()))},
        {"name": "the proof of its second call", "identity_secret_key": hex(SEED), "proof": good},
    ]);
    let invalid = invalid(&good, batch.fact());
    let about = "spec/23-calls.md";
    let all =
        json!({"schema": "homing.vectors/v1", "about": about, "valid": valid, "invalid": invalid});
    compare("calls.json", &all);
}

fn invalid(good: &CallProof, mut other: Fact) -> Vec<Value> {
    if let Fact::Key(event) = &mut other {
        event.purpose = "instance".into();
    }
    let case = |name: &str, change: &dyn Fn(&mut CallProof)| {
        let mut bad = good.clone();
        change(&mut bad);
        json!({"name": name, "error": kind(&verify(&bad).unwrap_err()), "proof": bad})
    };
    vec![
        case("a changed record", &|bad| bad.record = bad.record.replace("denied", "failed")),
        case("a sibling on the other side", &|bad| {
            bad.path[0] = bad.path[0].replace("left", "right");
        }),
        case("a salt in capitals", &|bad| bad.salt.make_ascii_uppercase()),
        case("an entry with another purpose", &|bad| {
            bad.audit = serde_json::from_value(bundle(other.clone())).unwrap();
        }),
    ]
}

fn hex(bytes: Digest) -> String {
    HEXLOWER.encode(&bytes)
}

/// Returns the line of a call. The second is a tool call that was denied.
fn record(id: u64) -> String {
    let mut call = json!({
        "id": id, "at": BEGUN.to_string(), "direction": "in", "kind": "stream",
        "peer": NodeId([0x22; 32]), "service": "mcp", "outcome": "ok",
        "received_bytes": 120, "sent_bytes": 80, "duration_ms": 1.5,
    });
    if id == 2 {
        (call["kind"], call["method"]) = (json!("tool"), json!("tools/call"));
        (call["tool"], call["outcome"]) = (json!("löschen"), json!("denied"));
        (call["error"], call["rule"]) = (json!("policy_denied"), json!("research rule 3"));
    }
    serde_json::to_string(&serde_json::from_value::<Call>(call).unwrap()).unwrap()
}

/// Returns the proof bundle of a log whose only entry is `fact`.
fn bundle(fact: Fact) -> Value {
    let owner = IdentityKey::from_seed(SEED);
    let name = origin(&owner.node_id(), BEGUN);
    let (log, author) = (Hash::digest(name.as_bytes()), owner.public());
    let entry = Entry { log, author, sequence: 0, previous: None, time: BEGUN, fact };
    let entry = entry.sign(&owner).unwrap();
    let signer = NoteSigner::new(&name, KeyType::Ed25519, owner.derive(PURPOSE_LOG)).unwrap();
    let checkpoint = Checkpoint::new(&name, 1, entry.leaf()).sign(&signer);
    let inclusion = Inclusion { index: 0, path: Vec::new() };
    let delegation = owner.delegate(owner.derive(PURPOSE_LOG).public(), PURPOSE_LOG, &name, BEGUN);
    json!({
        "schema": BUNDLE_SCHEMA, "entry": BASE64.encode(entry.bytes()),
        "proof": TlogProof { extra: None, inclusion, checkpoint }.to_string(),
        "log_key": signer.key().to_string(), "delegations": [BASE64.encode(delegation.bytes())],
        "witnesses": [], "anchors": [],
    })
}

fn verify(call: &CallProof) -> Result<Call, CallProofError> {
    let bundle: ProofBundle = serde_json::from_value(json!(call.audit)).unwrap();
    proof::verify(call, &bundle.verify().unwrap().entry.fact)
}
