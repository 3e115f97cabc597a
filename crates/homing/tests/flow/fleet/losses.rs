//! Ending a key without losing what it has signed.

use serde_json::{Value, json};

use super::keys::carry;
use super::{Fleet, invite, member, ping, set_policy, text, until_confirmed, until_state, write};
use crate::support::{Home, agent, relay};

const GONE: &str = "7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c";

/// Gives `home` a delegate key named `ci`.
fn delegate(owner: &Home, home: &Home, flags: &[&str]) {
    let key = home.path("ci.key").display().to_string();
    owner.json(&[&["fleet", "delegate", "ci", "--to", &key], flags].concat());
    home.json(&["fleet", "import", &key]);
}

fn export(from: &Home, to: &Home) -> String {
    write(to, "exported", &from.run(&["fleet", "export"]).stdout)
}

fn tighten(ci: &Home) {
    set_policy(ci, "default = 'deny'");
    ci.json(&["fleet", "remove", GONE]);
}

#[track_caller]
fn assert_tight(home: &Home) {
    assert_eq!(home.json(&["fleet", "policy", "show"])["default"], "deny");
    assert_eq!(home.json(&["fleet", "show"])["removals"][0]["node_id"], GONE);
}

#[test]
fn an_import_that_undoes_a_delegates_changes_is_refused_until_they_are_signed_again() {
    let ((_relay, url), vault, ci) = (relay(), Home::offline(), Home::offline());
    vault.json(&["fleet", "create", "research", "--no-join"]);
    delegate(&vault, &ci, &[]);
    let worker = member("worker", &invite(&vault, &["--relay", &url]));
    tighten(&ci);
    carry(&ci, &worker);
    vault.json(&["fleet", "revoke", "ci"]);

    let lossy = export(&vault, &worker);
    let refused = worker.failure(&["fleet", "import", &lossy]);
    assert_eq!(refused["code"], "would_undo");
    let message = text(&refused["message"]);
    assert!(message.contains(&GONE[..10]) && message.contains("policy"), "{message}");
    assert_tight(&worker);

    let known = export(&worker, &vault);
    let left_out = vault.run(&["fleet", "import", &known, "--yes"]).stderr;
    assert!(left_out.contains("--sign-again"), "{left_out}");
    assert_eq!(vault.json(&["fleet", "show"])["removals"], json!([]));
    vault.json(&["fleet", "import", &known, "--sign-again"]);
    carry(&vault, &worker);
    assert_tight(&worker);
    assert_eq!(worker.json(&["fleet", "show"])["delegates"], json!([]));

    assert_eq!(ci.failure(&["fleet", "import", &lossy])["code"], "would_undo");
    ci.json(&["fleet", "import", &lossy, "--yes"]);
    assert_eq!(ci.json(&["fleet", "show"])["removals"], json!([]));
}

#[test]
fn a_daemon_keeps_what_a_revocation_in_its_absence_did_not_know() {
    let (Fleet { mut admin, url, relay: _relay }, ci) = (Fleet::new(), Home::offline());
    delegate(&admin, &ci, &[]);
    tighten(&ci);
    // The API bypasses the key directory, as the network does.
    let update = json!({"update": ci.run(&["fleet", "export"]).stdout}).to_string();
    admin.json(&["api", "/v1/fleets/apply", "--data", &update]);
    admin.kill();
    admin.json(&["fleet", "revoke", "ci", "--offline"]);
    admin.start(&["--relay", &url, "--listen", "127.0.0.1:0"]);
    admin.until_json(&["fleet", "policy", "show"], |policy| policy["default"] == "deny");
    assert_tight(&admin);
}

#[test]
fn confirmed_members_outlast_the_key_that_confirmed_them() {
    let ((_relay, url), vault) = (relay(), Home::offline());
    vault.json(&["fleet", "create", "research", "--no-join"]);
    let keeper = agent("keeper", &url);
    delegate(&vault, &keeper, &["--confirm-only", "--tag", "worker"]);
    assert_eq!(keeper.failure(&["fleet", "invite"])["code"], "permission_denied");
    let token = invite(&vault, &["--relay", &url, "--tag", "worker"]);
    let worker = member("worker", &token);
    until_confirmed(&worker);
    keeper.until_json(&["fleet", "members"], |list| list["members"][0]["confirmer"] != Value::Null);

    vault.json(&["fleet", "revoke", "ci"]);
    let lossy = export(&vault, &keeper);
    let refused = keeper.failure(&["fleet", "import", &lossy]);
    assert!(text(&refused["message"]).contains(&worker.node_id()[..10]), "{refused}");
    let keys = vault.path("fleets").display().to_string();
    keeper.json(&["fleet", "import", &lossy, "--keys", &keys, "--yes"]);
    worker.until_json(&["fleet", "show"], |details| details["delegates"] == json!([]));
    until_state(&worker, "member");
    ping(&member("late", &token), "worker.research");
}

#[test]
fn confirmed_members_outlast_a_rotation() {
    let Fleet { admin, .. } = &Fleet::new();
    let worker = member("worker", &invite(admin, &[]));
    until_confirmed(&worker);
    admin.json(&["fleet", "rotate"]);
    worker.until_json(&["fleet", "show"], |details| details["key"] != details["id"]);
    until_state(&worker, "member");
    ping(&member("late", &invite(admin, &[])), "worker.research");
}
