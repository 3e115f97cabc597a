//! The versions of a reference, and the log that proves them, through an agent's moves.

use homing_testing::ReservedPort;
use serde_json::Value;

use super::upkeep::{boot, join, relay_at};
use super::{invite, set_policy, text};
use crate::support::{Home, agent};

/// A fleet with a trusted relay, whose administrator is a keeper.
struct Fleet {
    port: ReservedPort,
    relay: Home,
    admin: Home,
    token: String,
}

impl Fleet {
    fn new() -> Self {
        let port = ReservedPort::any();
        let (relay, url) = relay_at(&port, Home::new());
        let admin = agent("admin", &url);
        admin.json(&["fleet", "create", "research", "--trust-relay"]);
        let token = invite(&admin, &["--tag", "worker"]);
        Self { port, relay, admin, token }
    }

    /// Starts the next host with only the key.
    fn next_host(&self, host: &Home) -> Home {
        let next = host.with_same_key();
        boot(&next, "worker", &self.token);
        next
    }
}

fn kill(host: &Home) {
    let pid = std::fs::read_to_string(host.path("daemon.pid")).unwrap();
    assert!(
        std::process::Command::new("kill").args(["-9", pid.trim()]).status().unwrap().success()
    );
}

fn save(host: &Home, step: usize) -> String {
    let file = host.path("state");
    std::fs::write(&file, format!("step {step}")).unwrap();
    let file = file.to_str().unwrap();
    text(&host.json(&["publish", "model", "--file", file, "--keepers", "admin", "--wait"])["value"])
}

/// Asserts that a list has exactly these values, each after its previous one, and no doubt.
#[track_caller]
fn assert_chain(list: &Value, rows: &str, fact: &str, values: &[String]) {
    let field = |row: &Value, name: &str| {
        row.pointer(&format!("{fact}/{name}")).and_then(Value::as_str).map(str::to_owned)
    };
    let rows = list[rows].as_array().unwrap().iter();
    let found: Vec<_> = rows.map(|row| (field(row, "previous"), field(row, "value"))).collect();
    let values = values.iter().cloned().map(Some);
    let expected: Vec<_> = [None].into_iter().chain(values.clone()).zip(values).collect();
    assert_eq!(found, expected, "{list:#}");
    assert!(list["problems"].is_null(), "{list:#}");
}

fn proven_value(prover: &Home, entry: &Value, of: &[&str]) -> String {
    let (file, number) = (prover.path("proof.json"), entry["index"].to_string());
    let file = file.to_str().unwrap();
    prover.json(&[&["audit", "prove", &number, "--to", file], of].concat());
    text(&Home::new().json(&["verify", file])["entry"]["fact"]["value"])
}

#[test]
fn every_version_is_listed_and_proven_after_moves_and_a_job_goes_back() {
    let fleet = Fleet::new();
    let mut host = join(Home::new(), "worker", &fleet.token);
    let (id, mut values) = (host.node_id(), vec![save(&host, 0), save(&host, 1)]);
    host.json(&["down"]);
    for step in 2..4 {
        host = fleet.next_host(&host);
        if step == 3 {
            // What has come back must outlast a restart as the previous value.
            host.json(&["ref", "list"]);
            host.json(&["restart"]);
        }
        values.push(save(&host, step));
        kill(&host);
    }
    host = fleet.next_host(&host);
    let history = host.json(&["ref", "history", "model"]);
    assert_chain(&history, "versions", "", &values);
    let entries = host.json(&["audit", "history", "model"]);
    assert_chain(&entries, "entries", "/fact", &values);
    for (entry, value) in entries["entries"].as_array().unwrap().iter().zip(&values) {
        assert_eq!(proven_value(&host, entry, &[]), *value);
    }
    assert_eq!(host.json(&["api", "/v1/audit?subject=model"])["entries"], entries["entries"]);

    assert_eq!(history["versions"][2]["stored"], true, "{history:#}");
    host.json(&["publish", "model", &values[2], "--wait"]);
    values.push(values[2].clone());
    let restored = host.path("restored");
    host.json(&["fetch", "model", "-o", restored.to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(restored).unwrap(), "step 2");

    // The owner is gone. Its keeper and a reader see the versions, and only the fleet key its log.
    host.json(&["down"]);
    let reader = join(Home::new(), "reader", &fleet.token);
    for home in [&reader, &fleet.admin] {
        assert_chain(&home.json(&["ref", "history", "worker/model"]), "versions", "", &values);
    }
    assert_eq!(reader.failure(&["audit", "log", "--of", &id])["code"], "not_found");
    set_policy(
        &fleet.admin,
        "default = 'deny'\n[[rule]]\nfrom = 'reader'\nto = 'admin'\nservices = ['content']",
    );
    reader.until_error(&["ref", "history", "worker/model"], "policy_denied");
    for (home, name) in [(&fleet.admin, "worker"), (&fleet.relay, "worker.research")] {
        let entries = home.json(&["audit", "history", "model", "--of", name]);
        assert_chain(&entries, "entries", "/fact", &values);
        assert_eq!(proven_value(home, &entries["entries"][2], &["--of", name]), values[2]);
    }
    fleet.admin.json(&["fleet", "remove", "worker", "--yes"]);
    std::fs::remove_dir_all(fleet.admin.path("audit-copies")).unwrap();
    let places = fleet.admin.json(&["audit", "history", "--of", &id]);
    assert_eq!((places["places"].as_array().unwrap().len(), &places["gaps"][0]), (4, &Value::Null));
}

#[test]
fn versions_that_were_saved_while_the_relay_was_down_outlive_their_host() {
    let mut fleet = Fleet::new();
    let first = join(Home::new(), "worker", &fleet.token);
    let mut values = vec![save(&first, 0)];
    fleet.relay.kill();
    values.extend([save(&first, 1), save(&first, 2)]);
    kill(&first);
    fleet.relay = relay_at(&fleet.port, fleet.relay).0;
    fleet.admin.until_json(&["fleet", "list"], |list| list["fleets"][0]["connected"] == true);

    let second = fleet.next_host(&first);
    second.until_ok(&["ping", "admin"]);
    values.push(save(&second, 3));
    assert_chain(&second.json(&["ref", "history", "model"]), "versions", "", &values);
    assert_chain(&second.json(&["audit", "history", "model"]), "entries", "/fact", &values);

    // A relay that has lost its copies gets those of the earlier host back too.
    std::fs::remove_dir_all(fleet.relay.path("audit-copies")).unwrap();
    second.json(&["restart"]);
    fleet.relay.until_json(&["audit", "history", "--of", "worker"], |history| {
        history["places"][1].is_object() && history["gaps"][0].is_null()
    });

    fleet.relay.kill();
    second.json(&["restart"]);
    let log = second.json(&["audit", "log"]);
    assert!(text(&log["problems"][0]).contains("unreachable"), "{log:#}");
}

#[test]
fn a_host_that_is_taken_over_does_not_count_as_crashed() {
    let fleet = Fleet::new();
    let old = join(Home::new(), "worker", &fleet.token);
    save(&old, 0);
    let new = old.with_same_key();
    let flags = ["--join", &fleet.token, "--takeover", "--listen", "127.0.0.1:0"];
    new.json(&[&["up", "--hostname", "worker"], &flags[..]].concat());
    new.until_json(&["audit", "history"], |history| history["places"][0]["ended"] == "replaced");
}
