//! One audit history across moves, with real daemons on loopback.

use serde_json::Value;

use super::fleet::upkeep::relay_at;
use crate::support::{Home, agent, establish_trust, relay, relay_in};

const HISTORY: [&str; 2] = ["audit", "history"];

fn column<'a>(history: &'a Value, field: &str) -> Vec<&'a Value> {
    history["places"].as_array().unwrap().iter().map(|place| &place[field]).collect()
}

/// Waits until the keeper has `places` logs of the agent, without a gap between them.
fn until_kept(keeper: &Home, id: &str, places: usize) -> Value {
    keeper.until_json(&["audit", "history", "--of", id], |history| {
        column(history, "log").len() == places && history["gaps"][0].is_null()
    })
}

#[test]
fn a_member_moves_three_times_and_its_relay_proves_every_place() {
    let keeper = Home::new();
    keeper.json(&["config", "set", "audit.keep", "true"]);
    let (mut keeper, url) = relay_in(keeper);
    let admin = agent("laptop", &url);
    admin.json(&["fleet", "create", "research"]);
    let invitation = admin.json(&["fleet", "invite", "research"]);
    let token = invitation["token"].as_str().unwrap();
    let flags = ["--hostname", "w", "--join", token, "--listen", "127.0.0.1:0"];
    let flags = [&flags[..], &["--log-keeper", "relay"]].concat();

    let mut host = Home::new();
    host.start(&flags);
    let id = host.node_id();
    for (places, is_planned) in [(1, true), (2, false), (3, true)] {
        until_kept(&keeper, &id, places);
        if is_planned {
            host.json(&["down"]);
        }
        host.kill();
        host = host.with_same_key();
        host.start(&flags);
    }
    until_kept(&keeper, &id, 4);
    let file = admin.path("history.json").display().to_string();
    let own = host.until_json(&["audit", "history", "--bundle", &file], |history| {
        history["problems"][0].is_null() && history["gaps"][0].is_null()
    });
    assert_eq!(column(&own, "ended"), ["stopped", "abrupt", "stopped", "open"]);
    assert_eq!(own["places"][0]["held_by"][0], keeper.node_id());

    // The agent is gone, and so is the keeper's daemon.
    drop(host);
    keeper.kill();
    assert_eq!(column(&until_kept(&keeper, &id, 4), "instance"), column(&own, "instance"));
    let auditor = Home::new();
    let verified = auditor.json(&["verify", &file]);
    assert_eq!((&verified["places"], &verified["compiled_by"]), (&own["places"], &id.into()));
    let mut bundle: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    bundle["logs"].as_array_mut().unwrap().pop();
    std::fs::write(&file, bundle.to_string()).unwrap();
    assert_eq!(auditor.failure(&["verify", &file])["code"], "audit_chain_broken");
}

#[test]
fn a_new_log_is_linked_through_a_witness_and_copied_to_a_peer_by_name() {
    let (_relay, url) = relay();
    let flags = ["--listen", "127.0.0.1:0", "--relay", &url, "--hostname"];
    let (mut first, mut vault) = (agent("worker", &url), Home::new());
    vault.start(&[&flags[..], &["vault", "--keep-logs"]].concat());
    establish_trust(&first, &vault, "vault");
    let (id, log) = (first.node_id(), first.json(&HISTORY)["places"][0]["log"].take());
    let of_worker = ["audit", "history", "--of", &id];
    vault.until_json(&of_worker, |history| history["places"][0]["witnessed_by"][0].is_string());
    first.kill();

    let mut second = first.with_same_key();
    second.start(&[&flags[..], &["worker", "--log-keeper", "vault"]].concat());
    let history = vault.until_json(&of_worker, |history| {
        history["places"][1]["entries"].as_u64() > Some(0) && history["gaps"][1].is_null()
    });
    let gap = &history["gaps"][0];
    assert_eq!((&gap["kind"], &gap["log"]), (&"missing_log".into(), &log));
    assert!(!crate::flow::audit::reports(&vault, "audit_fork"));
}

#[test]
fn a_keeper_that_has_lost_its_copies_gets_them_again_without_a_new_entry() {
    let port = homing_testing::ReservedPort::any();
    let keeper = Home::new();
    keeper.json(&["config", "set", "audit.keep", "true"]);
    let (mut keeper, url) = relay_at(&port, keeper);
    let admin = agent("laptop", &url);
    admin.json(&["fleet", "create", "research"]);
    let invitation = admin.json(&["fleet", "invite", "research"]);
    let token = invitation["token"].as_str().unwrap();
    let flags = ["--hostname", "w", "--join", token, "--listen", "127.0.0.1:0"];
    let flags = [&flags[..], &["--log-keeper", "relay"]].concat();
    let mut host = Home::new();
    host.start(&flags);
    let id = host.node_id();
    until_kept(&keeper, &id, 1);
    host.kill();
    host = host.with_same_key();
    host.start(&flags);
    until_kept(&keeper, &id, 2);
    // The entries of its own start must not be what brings the second loss to light.
    for _ in 0..2 {
        keeper.kill();
        std::fs::remove_dir_all(keeper.path("audit-copies").join(&id)).unwrap();
        keeper = relay_at(&port, keeper).0;
        homing_testing::until("both logs are back", || {
            std::fs::read_dir(keeper.path("audit-copies").join(&id)).is_ok_and(|it| it.count() >= 2)
        });
        until_kept(&keeper, &id, 2);
    }
}
