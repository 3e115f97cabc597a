//! The policy, and members that move, are replaced or leave.

use std::time::Instant;

use homing_testing::until;
use serde_json::json;

use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, ping, set_policy, text, until_members,
    until_refused, until_state, wait_until_closed, write,
};
use crate::support::{Home, finished, relay};

const POLICY: &str = "# Only the database.\ndefault = 'deny'\n[[rule]]\nfrom = 'tag:worker'\nto = \
    'tag:db'\nservices = ['5432']\n";

#[test]
fn the_policy_is_explained_enforced_and_overridden_by_a_revocation() {
    let Fleet { admin, .. } = &Fleet::new();
    let worker = member("worker-3", &invite(admin, &["--tag", "worker"]));
    let db = member("db-1", &invite(admin, &["--tag", "db"]));
    expose_echo(&db, &["5432", "22"]);
    let ssh = until("the stream opens", || open(&worker, "db-1.research", "22"));

    let editor = format!("cp {}", write(admin, "draft.toml", POLICY));
    let edit = admin.command(&["fleet", "policy", "edit"]).env("VISUAL", editor).output();
    assert_eq!(finished(edit.unwrap()).code, 0);
    assert_eq!(admin.run(&["fleet", "policy", "show"]).stdout, POLICY);
    assert_eq!(set_policy(admin, POLICY)["changed"], false);
    admin.until_json(&["fleet", "policy", "check"], |review| review["warnings"] == json!([]));
    wait_until_closed(&ssh);
    let denied = until_refused(&worker, "db-1", "22", "policy_denied");
    assert!(text(&denied["message"]).contains("fleet research"), "{denied}");
    assert!(text(&denied["why"]).contains("default"), "{denied}");

    let verdict = worker.until_ok(&["fleet", "policy", "test", "worker-3", "db-1", "5432"]);
    assert_eq!((&verdict["allowed"], &verdict["rule"]["number"]), (&json!(true), &json!(1)));
    assert_eq!(worker.run(&["fleet", "policy", "test", "tag:db", "tag:worker", "5432"]).code, 5);
    for command in
        [&["fleet", "invite"][..], &["fleet", "remove", "db-1"], &["fleet", "policy", "edit"]]
    {
        assert_eq!(worker.failure(command)["code"], "permission_denied");
    }

    let query = until("the stream opens", || open(&worker, "db-1.research", "5432"));
    let wider = POLICY.replace("'5432'", "'5432', 'typo'");
    set_policy(admin, &wider);
    let missing = until_refused(&worker, "db-1.research", "typo", "no_such_service");
    assert_eq!(missing["why"], "available services: 5432", "the list follows the policy");

    db.json(&["trust", "revoke", "worker-3.research", "--yes"]);
    wait_until_closed(&query);
    until_refused(&worker, "db-1.research", "5432", "peer_not_trusted");
    for party in [&db, &worker] {
        until("the test knows of the revocation", || {
            let done = party.run(&["fleet", "policy", "test", "worker-3", "db-1", "5432"]);
            if done.code == 5 && done.stdout.contains("revoked") { Ok(()) } else { Err(done) }
        });
    }
}

#[test]
fn a_member_moves_with_its_key_and_a_lost_one_is_replaced_by_token() {
    let Fleet { admin, url, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "db", "--name", "db-1"]);
    let peer = member("worker", &invite(admin, &[]));
    let mut first = member("db-1", &token);
    let since = until_state(&first, "member")["membership"]["since"].take();
    ping(&peer, "db-1.research");

    first.kill();
    let mut moved = first.with_same_key();
    moved.start(&[&["--relay", url], &LOOPBACK[..]].concat());
    assert_eq!(until_state(&moved, "member")["membership"]["since"], since);
    ping(&peer, "db-1.research");
    ping(&moved, "worker.research");

    moved.kill();
    let (replacement, began) = (Home::new(), Instant::now());
    replacement.json(&[&["up", "--join", &token], &LOOPBACK[..]].concat());
    ping(&peer, "db-1.research");
    println!("the replacement answered {:.2?} after its start", began.elapsed());
    assert_eq!(peer.until_ok(&["resolve", "db-1.research"])["node_id"], replacement.node_id());
}

#[test]
fn a_member_without_a_link_is_idle_until_it_stops() {
    // On loopback both would serve the DHT, whose traffic keeps a link open for minutes.
    let start = |name: &str, flags: &[&str]| {
        let mut home = Home::new();
        home.variables.push(("HOMING_DHT_SERVER", "never".into()));
        home.start(&[&["--hostname", name], flags, &LOOPBACK].concat());
        home
    };
    let (_relay, url) = relay();
    let admin = &start("laptop", &["--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let mut db = start("db-1", &["--join", &invite(admin, &[])]);
    until_members(admin, 2);
    // Nothing here contacts the member, so there is no link, or one that soon closes.
    let until_presence = |presence: &str| {
        admin.until_json(&["status", "db-1"], |status| status["peers"][0]["presence"] == presence)
    };
    let until_shown = |command: &[&str], words: [&str; 2]| {
        until("the state is shown", || {
            let text = admin.run(command).stdout;
            let has_words = |line: &str| words.iter().all(|w| line.split(' ').any(|x| x == *w));
            if text.lines().any(has_words) { Ok(()) } else { Err(text) }
        });
    };
    assert_eq!(until_presence("idle")["peers"][0]["path"]["kind"], "offline", "a released value");
    until_shown(&["status", "db-1.research"], ["path", "idle"]);
    until_shown(&["netcheck", "db-1"], ["path", "idle"]);
    until_shown(&["fleet", "members"], ["db-1", "idle"]);
    admin.until_json(&["api", "/v1/agents/db-1"], |agent| agent["status"]["presence"] == "idle");

    db.kill();
    until_presence("offline");
    until_shown(&["fleet", "members"], ["db-1", "offline"]);
}

#[test]
fn members_that_leave_or_are_ephemeral_disappear() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let (mut job, mut guest) = (Home::new(), Home::new());
    job.start(&[&["--hostname", "job", "--ephemeral", "--join", &token], &LOOPBACK[..]].concat());
    guest.start(&[&["--hostname", "guest"], &LOOPBACK[..]].concat());
    assert_eq!(guest.json(&["fleet", "join", &token])["state"], "member");
    ping(&guest, "laptop.research");
    let members = until_members(admin, 3);
    assert_eq!((&members[1]["name"], &members[1]["ephemeral"]), (&json!("job"), &json!(true)));

    job.kill();
    assert_eq!(guest.json(&["fleet", "leave"])["changed"], true);
    guest.until_json(&["fleet", "list"], |list| list["fleets"][0]["state"] != "member");
    until_members(admin, 1);
}
