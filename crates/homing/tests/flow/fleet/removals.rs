//! Removals, readmissions and the size of the ledger.

use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, ping, text, until_members, until_state};
use crate::support::Home;

#[test]
fn a_removed_member_returns_only_when_it_is_readmitted() {
    let Fleet { admin, .. } = &Fleet::new();
    let worker = member("worker", &invite(admin, &[]));
    let id = worker.node_id();
    until_members(admin, 2);
    assert_eq!(admin.json(&["fleet", "remove", "worker"])["removed"], json!([id]));
    assert_eq!(admin.json(&["fleet", "remove", &id])["changed"], false);
    until_state(&worker, "removed");
    let refused = worker.failure(&["fleet", "join", &invite(admin, &[])]);
    let command = format!("homing fleet readmit {id} --fleet research");
    assert!(text(&refused["hint"]).ends_with(&command), "{refused}");

    assert_eq!(admin.json(&["fleet", "readmit", &admin.node_id()])["changed"], false);
    assert_eq!(admin.failure(&["fleet", "readmit", &"ab".repeat(32)])["code"], "not_found");
    admin.json(&["fleet", "readmit", &id[..10]]);
    until_state(&worker, "member");
    ping(&worker, "laptop.research");
}

#[test]
fn a_member_that_is_away_can_be_removed_by_name() {
    let Fleet { admin, .. } = &Fleet::new();
    let mut lost = member("lost", &invite(admin, &["--lifetime", "20s"]));
    let id = lost.node_id();
    until_members(admin, 2);
    lost.kill();
    admin.until_json(&["fleet", "members"], |list| {
        let expires = list["members"][1]["expires"].as_str().and_then(|text| text.parse().ok());
        expires.is_some_and(|at: homing_api::Stamp| at < homing_api::Stamp::now())
    });
    assert_eq!(admin.json(&["fleet", "remove", "lost"])["removed"], json!([id]));
}

#[test]
fn a_revoked_host_stops_counting_for_other_invitations() {
    let Fleet { admin, .. } = &Fleet::new();
    let own = invite(admin, &["--tag", "helper"]);
    let _counter = member("counter", &own);
    ping(admin, "counter.research");
    let counted = admin.until_ok(&["fleet", "invite", "--uses", "5", "--counter", "counter"]);
    until_members(admin, 2);
    let revoked = admin.json(&["fleet", "revoke", &own]);
    assert_eq!(revoked["closed"], json!([counted["id"]]), "{revoked}");
    let token = text(&counted["token"]);
    let join = [&["up", "--join", &token], &LOOPBACK[..]].concat();
    Home::new().until_error(&join, "invitation_invalid");
}

#[test]
fn a_ledger_makes_room_by_itself_and_forgets_only_when_told_to() {
    let home = Home::new();
    home.json(&["fleet", "create", "research"]);
    let ids: Vec<_> = (0..30_000u32).map(|n| format!("{n:08x}").repeat(8)).collect();
    for batch in ids.chunks(10_000) {
        let batch = batch.iter().map(String::as_str);
        let done = home.run(&["fleet", "remove"].into_iter().chain(batch).collect::<Vec<_>>());
        assert!(done.stdout.contains("removed 10,000 members"), "{done:?}");
    }
    invite(&home, &[]);
    let folded = || home.json(&["fleet", "show"])["ledger"]["folded"].take();
    assert_ne!(folded(), 0);
    home.json(&["fleet", "compact"]);
    assert_eq!(folded(), 30_000);
    assert_eq!(home.json(&["fleet", "readmit", &ids[7]])["changed"], true);

    let forget = ["fleet", "compact", "--forget-before", "365d"];
    assert_eq!(home.failure(&forget)["code"], "would_undo");
    assert_ne!(home.json(&[&forget[..], &["--yes"]].concat())["update"], Value::Null);
    assert_eq!(home.json(&["fleet", "readmit", &ids[8]])["changed"], true, "it is too recent");
}

#[test]
fn a_removal_closes_the_invitation_although_no_other_member_is_connected() {
    let mut admin = Home::new();
    admin.start(&[&["--hostname", "admin"], &LOOPBACK[..]].concat());
    admin.json(&["fleet", "create", "research"]);
    let token = invite(&admin, &[]);
    let laptop = member("laptop", &token);
    until_members(&admin, 2);
    laptop.json(&["down"]);

    admin.json(&["fleet", "remove", "laptop", "--yes"]);
    let mut again = Home::new();
    again.start(&[&["--hostname", "laptop"], &LOOPBACK[..]].concat());
    let refusal = again.failure(&["fleet", "join", &token]);
    assert_eq!(refusal["exit"], 5, "{refusal}");
}
