//! Tests a real registry as a C2SP witness, external witnesses and consistency proofs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::mpsc;

use data_encoding::BASE64;
use homing_audit_log::{Log, Options, Reader};
use homing_core::audit::checkpoint::Cosignature;
use homing_core::audit::entry::RoleChange;
use homing_core::audit::note::{KeyType, NoteSignature};
use homing_core::audit::{Checkpoint, Fact, NoteKey, PURPOSE_COSIGNER, cosigner_name};
use homing_testing::until;
use homing_types::{IdentityKey, Wall};

use crate::flow::audit::reports;
use crate::support::Home;

const BEGUN: Wall = Wall(1_700_000_000_000);

/// Starts a registry on loopback and returns its address.
fn registry() -> (Home, String) {
    let mut home = Home::new();
    home.spawn(&["registry", "serve", "--listen", "127.0.0.1:0"]);
    let info = home.until_ok(&["info"]);
    let url = info["serving_registry"]["url"].as_str().unwrap();
    let place = url.trim_start_matches("http://").to_owned();
    (home, place)
}

fn identity(home: &Home) -> IdentityKey {
    let text = std::fs::read_to_string(home.path("identity.json")).unwrap();
    homing_types::identity::from_json(&text).unwrap()
}

/// Sends a POST and returns the status and body.
fn post(place: &str, path: &str, headers: &str, body: &[u8]) -> (u16, String) {
    request("POST", place, path, headers, body)
}

fn request(method: &str, place: &str, path: &str, headers: &str, body: &[u8]) -> (u16, String) {
    let mut stream = TcpStream::connect(place).unwrap();
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {place}\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Creates an agent and registers it.
fn listed(place: &str) -> Home {
    let agent = Home::new();
    agent.json(&["key", "init"]);
    let record = agent.path("record.cose").display().to_string();
    agent.json(&["record", "new", "--name", "oracle", "--to", &record]);
    let bytes = std::fs::read(&record).unwrap();
    let cose = "Content-Type: application/cose\r\n";
    assert_eq!(post(place, "/v1/entities", cose, &bytes).0, 201);
    agent
}

/// Appends entries `from..to` to the log in `dir`.
fn record(dir: &Path, key: &IdentityKey, from: u64, to: u64) {
    let log = Log::open(dir, key, BEGUN, Options::default()).unwrap();
    let (acks, acked) = mpsc::channel();
    for n in from..to {
        let (acks, role) = (acks.clone(), format!("role {n}"));
        let fact = Fact::Role(RoleChange { role, on: true });
        log.record(Wall(BEGUN.0 + n), fact, move |ack| {
            let _ = acks.send(ack.unwrap());
        });
    }
    drop(acks);
    assert_eq!(acked.iter().count() as u64, to - from);
}

/// Builds the request body that leads from size `old` to the latest checkpoint.
fn submission(dir: &Path, old: u64) -> String {
    let mut reader = Reader::open(dir).unwrap();
    let size = reader.size();
    let path = reader.consistency(old, size).unwrap().path;
    let proof: String = path.iter().map(|hash| format!("{}\n", BASE64.encode(&hash.0))).collect();
    format!("old {old}\n{proof}\n{}", reader.head().unwrap())
}

#[test]
fn a_registry_cosigns_only_consistent_checkpoints() {
    let (home, place) = registry();
    let agent = listed(&place);
    let (key, witness) = (identity(&agent), identity(&home));
    let dir = agent.path("audit");
    record(&dir, &key, 0, 3);
    let delegation = BASE64.encode(&std::fs::read(dir.join("delegation")).unwrap());
    let header = format!("Homing-Delegation: {delegation}\r\n");
    let ask = |headers: &str, body: &str| post(&place, "/add-checkpoint", headers, body.as_bytes());

    assert_eq!(ask(&header, "old 0\n\nno note").0, 404, "nobody's log");
    assert_eq!(ask(&header, "something else").0, 400);
    let first = submission(&dir, 0);
    assert_eq!(ask("", &first).0, 404, "its key is not known");
    let forged = first.replace("\n3\n", "\n4\n");
    assert_eq!(ask(&header, &forged).0, 403, "not what the log's key signed");

    let (status, line) = ask(&header, &first);
    assert_eq!(status, 200, "{line}");
    // The registry's key signed exactly this checkpoint.
    let name = cosigner_name(&witness.node_id());
    let cosigner = witness.derive(PURPOSE_COSIGNER).public();
    let cosigner = NoteKey::new(&name, KeyType::CosignatureV1, cosigner).unwrap();
    let head = Reader::open(&dir).unwrap().head().unwrap().clone();
    let line = NoteSignature::parse(line.strip_suffix('\n').unwrap()).unwrap();
    assert!(Cosignature::verify(&head.text, &line, &cosigner).is_ok());

    // Later submissions need no delegation.
    let log_key = Reader::open(&dir).unwrap().key().clone();
    let copy = agent.path("copy");
    assert!(
        std::process::Command::new("cp").arg("-r").args([&dir, &copy]).status().unwrap().success()
    );
    record(&dir, &key, 3, 7);
    assert_eq!(ask("", &submission(&dir, 0)), (409, "3\n".into()), "it holds three");
    let mut broken = submission(&dir, 3);
    let proof = broken.lines().nth(1).unwrap().to_owned();
    broken = broken.replace(&proof, &BASE64.encode(&[7; 32]));
    assert_eq!(ask("", &broken).0, 422);
    let ml_dsa = format!("— other.example {}\n", BASE64.encode(&[7; 2_432])).repeat(16);
    assert_eq!(ask("", &(submission(&dir, 3) + &ml_dsa)).0, 200, "unknown keys are ignored");
    assert_eq!(
        Checkpoint::verify(Reader::open(&dir).unwrap().head().unwrap(), &log_key).unwrap().size,
        7
    );

    // A fork of the same size is rejected and reported.
    record(&copy, &key, 100, 104);
    assert_eq!(ask("", &submission(&copy, 3)).0, 409);
    assert_eq!(ask("", &submission(&copy, 7)).0, 422, "same size, different root");
    home.until_json(&["info"], |info| info.to_string().contains("audit_fork"));
    // An unlisted agent is rejected.
    let stranger = Home::new();
    stranger.json(&["key", "init"]);
    let theirs = stranger.path("audit");
    record(&theirs, &identity(&stranger), 0, 1);
    let delegation = BASE64.encode(&std::fs::read(theirs.join("delegation")).unwrap());
    let header = format!("Homing-Delegation: {delegation}\r\n");
    assert_eq!(ask(&header, &submission(&theirs, 0)).0, 404);
}

#[test]
fn a_role_is_logged_when_it_begins_and_when_it_ends() {
    let mut home = Home::new();
    let roles = |home: &Home| -> Vec<(String, bool)> {
        let listed = home.json(&["audit", "log", "--kind", "role"]);
        let entries = listed["entries"].as_array().unwrap().iter();
        let own = entries.map(|e| &e["fact"]).filter(|fact| fact["role"] == "registry");
        own.map(|f| (f["role"].as_str().unwrap().into(), f["on"].as_bool().unwrap())).collect()
    };
    for _ in 0..2 {
        home.spawn(&["registry", "serve", "--listen", "127.0.0.1:0"]);
        home.until_ok(&["info"]);
        assert_eq!(roles(&home), [("registry".into(), true)], "once, not at every start");
        home.kill();
    }
    home.spawn(&["daemon", "run", "--listen", "127.0.0.1:0"]);
    home.until_ok(&["info"]);
    // Events at startup are logged after the ten-second wait for witnesses.
    until("both changes of role are logged", || roles(&home).len() >= 2);
    assert_eq!(roles(&home), [("registry".into(), true), ("registry".into(), false)]);
}

#[test]
fn a_configured_witness_cosigns_and_its_published_key_verifies_the_proof() {
    let (_registry, place) = registry();
    let info: serde_json::Value =
        serde_json::from_str(&request("GET", &place, "/v1/info", "", b"").1).unwrap();
    let key = info["witness_key"].as_str().unwrap();
    let mut agent = listed(&place);
    let (dir, proof) = (agent.path("audit"), agent.path("proof.json").display().to_string());
    // The witness already holds a checkpoint, whose size the daemon has to learn from a 409.
    record(&dir, &identity(&agent), 0, 3);
    let delegation = BASE64.encode(&std::fs::read(dir.join("delegation")).unwrap());
    let body = agent.run(&["audit", "consistency", "0"]).stdout;
    let header = format!("Homing-Delegation: {delegation}\r\n");
    assert_eq!(post(&place, "/add-checkpoint", &header, body.as_bytes()).0, 200);
    record(&dir, &identity(&agent), 3, 5);
    agent.json(&["audit", "prove", "4", "--to", &proof]);
    assert_eq!(agent.failure(&["verify", &proof, "--witness", key])["code"], "not_found");

    let witnesses = format!("http://{place}/wrong#{key},http://{place}#{key}");
    agent.json(&["config", "set", "audit.witnesses", &witnesses]);
    agent.start(&["--listen", "127.0.0.1:0"]);
    until("the wrong URL to be reported", || reports(&agent, "audit_witness_failed"));
    save_as_powershell_does(&proof, &agent.run(&["audit", "prove", "4"]).stdout);
    let verified = Home::new().json(&["verify", &proof, "--witness", key]);
    assert_eq!(verified["witnessed"][0]["witness"], key.split('+').next().unwrap());
}

fn save_as_powershell_does(path: &str, text: &str) {
    let text = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    std::fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
        .unwrap();
}

#[test]
fn a_consistency_proof_holds_for_its_own_history_only() {
    let (home, key) = (Home::new(), IdentityKey::from_seed([1; 32]));
    let [old, forked, proof] =
        ["old", "forked", "proof"].map(|f| home.path(f).display().to_string());
    for (dir, first, file) in [("audit", 0, &old), ("copy", 100, &forked)] {
        record(&home.path(dir), &key, first, first + 3);
        save_as_powershell_does(
            file,
            &Reader::open(&home.path(dir)).unwrap().head().unwrap().to_string(),
        );
    }
    record(&home.path("audit"), &key, 3, 7);
    save_as_powershell_does(&proof, &home.run(&["audit", "consistency", &old]).stdout);
    let vkey = Reader::open(&home.path("audit")).unwrap().key().to_string();
    let check = |file| ["audit", "consistency", file, "--check", &proof, "--key", &vkey];
    assert_eq!(Home::new().json(&check(&old))["size"], 7);
    assert_eq!(Home::new().failure(&check(&forked))["code"], "audit_chain_broken");
    assert_eq!(home.failure(&["audit", "consistency", &forked])["code"], "audit_chain_broken");
}
