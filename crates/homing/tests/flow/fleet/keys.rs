//! Offline signing, delegates, rotation and stored fleets.

use serde_json::json;

use super::{
    Fleet, invite, member, ping, said, set_policy, text, until_members, until_state, write,
};
use crate::support::{Home, finished, relay};

/// Carries everything that `from` knows about the fleet to `to`.
pub(super) fn carry(from: &Home, to: &Home) {
    let update = from.run(&["fleet", "export"]).stdout;
    to.json(&["fleet", "import", &write(to, "update", &update)]);
}

#[test]
fn keys_that_never_go_online_can_run_a_fleet() {
    let (_relay, url) = relay();
    let (owner, ci) = (Home::offline(), Home::offline());
    owner.json(&["fleet", "create", "research", "--no-join"]);
    let key = ci.path("ci.key").display().to_string();
    owner.json(&["fleet", "delegate", "ci", "--to", &key]);
    ci.json(&["fleet", "import", &key]);
    assert_eq!(ci.failure(&["fleet", "rotate"])["code"], "permission_denied");

    let early = member("early", &invite(&owner, &["--relay", &url]));
    let job = member("job", &invite(&ci, &["--relay", &url]));
    let old_key = std::fs::read(owner.path("fleets/research/key.json")).unwrap();
    owner.json(&["fleet", "rotate"]);
    let late = member("late", &invite(&owner, &["--relay", &url]));
    ping(&late, "early.research");
    ping(&job, "late.research");

    assert_eq!(owner.json(&["fleet", "remove", &early.node_id()])["published"], false);
    owner.json(&["fleet", "revoke", "ci"]);
    set_policy(&owner, "default = 'deny'");
    carry(&owner, &late);
    until_state(&early, "removed");
    until_state(&job, "removed");
    late.until_json(&["fleet", "policy", "show"], |policy| policy["default"] == "deny");

    carry(&late, &ci);
    std::fs::write(owner.path("fleets/research/key.json"), old_key).unwrap();
    for home in [&owner, &ci] {
        assert_eq!(home.failure(&["fleet", "invite"])["code"], "permission_denied");
        assert!(!home.path("identity.json").exists());
    }
}

#[test]
fn mistakes_are_explained_without_a_daemon() {
    let home = Home::new();
    assert_eq!(home.failure(&["fleet", "invite"])["code"], "not_found");
    home.json(&["fleet", "create", "research"]);
    assert_eq!(home.json(&["fleet", "create", "research"])["changed"], false);
    assert_eq!(home.failure(&["fleet", "invite", "--tag", "My Tag"])["code"], "usage");
    assert_eq!(home.failure(&["fleet", "invite", "--uses", "1"])["code"], "daemon_not_running");

    let rule = "default = 'deny'\n[[rule]]\nfrom = 'tag:wroker'\nto = '*'\n";
    let file = write(&home, "policy.toml", &format!("{rule}service = [22]"));
    assert!(
        text(&home.failure(&["fleet", "policy", "set", &file])["message"]).starts_with("line 5")
    );
    write(&home, "policy.toml", &format!("{rule}services = [22]"));
    let warnings = home.json(&["fleet", "policy", "check", &file])["warnings"].take();
    assert_eq!(warnings, json!(["rule 1 uses tag:wroker, which no invitation gives"]));

    let expired = invite(&home, &["--expires", "1s"]);
    std::thread::sleep(std::time::Duration::from_secs(1));
    let error = Home::new().failure(&["up", "--join", &expired, "--listen", "127.0.0.1:0"]);
    assert_eq!(error["code"], "invitation_invalid");
    home.json(&["fleet", "create", "staging"]);
    assert_eq!(home.failure(&["fleet", "invite"])["code"], "usage");
}

#[test]
fn an_import_replaces_only_a_revoked_key() {
    let owner = Home::new();
    let ci = Home::new();
    owner.json(&["fleet", "create", "research", "--no-join"]);
    let delegate = |name| {
        let file = owner.path(name).display().to_string();
        owner.json(&["fleet", "delegate", name, "--to", &file]);
        file
    };
    let first = delegate("first");
    let second = delegate("second");
    ci.json(&["fleet", "import", &first]);
    for home in [&owner, &ci] {
        assert_eq!(home.failure(&["fleet", "import", &second])["code"], "already_exists");
    }
    owner.json(&["fleet", "revoke", "first"]);
    carry(&owner, &ci);
    ci.json(&["fleet", "import", &second]);
    // Here only the new file tells of the revocation.
    owner.json(&["fleet", "revoke", "second"]);
    ci.json(&["fleet", "import", &delegate("third")]);
    assert_eq!(ci.failure(&["fleet", "import", &first])["code"], "permission_denied");
    invite(&ci, &[]);
}

#[test]
fn no_key_is_written_to_a_file_named_dash() {
    let home = Home::new();
    let work = Home::new();
    home.json(&["key", "init"]);
    home.json(&["fleet", "create", "research"]);
    for args in [
        &["fleet", "delegate", "ci", "--to", "-"][..],
        &["key", "backup", "-"],
        &["key", "retire", "--yes", "--to", "-"],
    ] {
        let output = finished(home.command(args).current_dir(work.dir()).output().unwrap());
        assert!(output.code != 0 && output.stderr.contains("name a file"), "{output:?}");
        assert!(!work.path("-").exists());
    }
}

#[test]
fn a_rotation_is_reported_with_the_relay_that_has_it_from_the_daemon() {
    let Fleet { admin, .. } = &Fleet::new();
    let _worker = member("worker", &invite(admin, &[]));
    until_members(admin, 2);
    let report = said(admin, &["fleet", "rotate", "--yes"]);
    assert!(report.contains("Received by relay 127.0.0.1"), "{report}");
}
