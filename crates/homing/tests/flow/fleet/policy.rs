//! Groups, ranges and tests in a policy, rules about exposed ports, and conflicts between signers.

use homing_testing::until;
use serde_json::Value;

use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, set_policy, text, until_health,
    until_members, until_refused, wait_until_closed, write,
};
use crate::support::Home;

const POLICY: &str = "default = 'DENY'
[groups]
stores = ['tag:cache', 'db-*']
[[rule]]
from = ['tag:worker', 'nobody.research']
to = 'group:stores'
services = ['8000-8100']
[[test]]
from = 'worker-3'
to = 'db-1'
allow = [8080]
deny = ['8101-9000']
";

fn denying(services: &str) -> String {
    format!(
        "default = 'allow'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = '{services}'\naction = 'deny'\n"
    )
}

#[test]
fn groups_patterns_and_ranges_are_reviewed_tested_and_enforced() {
    let Fleet { admin, .. } = &Fleet::new();
    let worker = member("worker-3", &invite(admin, &["--tag", "worker"]));
    let db = member("db-1", &invite(admin, &["--tag", "db"]));
    expose_echo(&db, &["8080", "8101"]);
    until_members(admin, 3);

    let failing = write(admin, "failing.toml", &POLICY.replace("8000-8100", "8000-8200"));
    let error = admin.failure(&["fleet", "policy", "set", &failing]);
    assert!(text(&error["why"]).starts_with("worker-3 may use 8101 on db-1"), "{error}");
    assert_eq!(admin.json(&["fleet", "policy", "show"])["version"], 1);

    let warnings = set_policy(admin, POLICY)["warnings"].to_string();
    for expected in ["tag:cache", "nobody.research", "locks out the administrator laptop"] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    until_refused(&worker, "db-1.research", "8101", "policy_denied");
    until("the range is open", || open(&worker, "db-1.research", "8080"));

    let shown = worker.run(&["fleet", "policy", "show"]).stdout;
    assert!(shown.contains("group:stores") && shown.contains("[[test]]"), "{shown}");
    assert_eq!(set_policy(admin, &shown)["changed"], false);
}

#[test]
fn a_denied_port_is_denied_under_the_name_that_exposes_it() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "db"]);
    let mut db = member("db-1", &token);
    expose_echo(&db, &["web"]);
    let stream = until("the stream opens", || open(admin, "db-1.research", "web"));

    set_policy(admin, &denying("1024-65535"));
    wait_until_closed(&stream);
    // The default allowed the stream, so it has failed and was not denied.
    let is_cut = |call: &Value| call["received_bytes"] == 1;
    db.until_json(&["calls", "--failed"], |list| {
        list["calls"].as_array().unwrap().iter().any(is_cut)
    });
    until_refused(admin, "db-1.research", "web", "scope_denied");
    let test = ["fleet", "policy", "test", "laptop", "db-1", "web"];
    let unsure = admin.until_ok(&test);
    assert!(text(&unsure["reason"]).contains("rule 1 denies it if db-1 exposes"), "{unsure}");

    db.kill();
    db.start(&[&["--hostname", "db-1", "--join", &token], &LOOPBACK[..]].concat());
    until("the target knows the port after a restart", || {
        let done = db.run(&test);
        if done.code == 5 && done.stdout.contains("rule 1") { Ok(()) } else { Err(done) }
    });
    until_refused(admin, "db-1.research", "web", "scope_denied");
}

#[test]
fn both_signers_see_a_conflict_until_a_policy_is_signed_again() {
    let Fleet { admin, .. } = &Fleet::new();
    let key = admin.path("ci.key").display().to_string();
    admin.json(&["fleet", "delegate", "ci", "--to", &key]);
    let token = invite(admin, &["--tag", "ci"]);
    let mut ci = Home::new();
    ci.json(&["fleet", "import", &key]);

    set_policy(admin, &denying("22"));
    ci.json(&["fleet", "policy", "set", &write(&ci, "draft.toml", &denying("5432")), "--offline"]);
    let flags = [&["--hostname", "ci", "--join", &token], &LOOPBACK[..]].concat();
    ci.start(&flags);
    for signer in [admin, &ci] {
        until_health(signer, "deny 22 from * to *");
    }
    ci.kill();
    ci.start(&flags);
    until_health(&ci, "fleet_policy_conflict");
    let lost = ci.run(&["fleet", "policy", "show", "--overridden"]).stdout;
    assert!(lost.contains("\"22\""), "{lost}");

    let kept = set_policy(&ci, &denying("5432"));
    assert_eq!(kept["changed"], true);
    assert!(kept["warnings"].to_string().contains("deny 22"), "{kept}");
    for signer in [admin, &ci] {
        signer.until_json(&["status"], |status| !status["health"].to_string().contains("conflict"));
    }
}

#[test]
fn a_test_that_cannot_be_judged_has_not_passed() {
    let mut fleet = Fleet::new();
    let admin = &mut fleet.admin;
    let testing = |from: &str| {
        let rule = "from = 'tag:admin'\nto = 'tag:db'\nservices = 'ping'";
        let test = format!("from = '{from}'\nto = 'tag:db'\ndeny = 'ping'");
        format!("default = 'deny'\n[[rule]]\n{rule}\n[[test]]\n{test}\n")
    };
    let refuses = |admin: &Home, from: &str, ending: &str| {
        let file = write(admin, "draft.toml", &testing(from));
        for command in ["check", "set"] {
            let error = admin.failure(&["fleet", "policy", command, &file]);
            assert!(text(&error["message"]).ends_with(ending), "{from}: {error}");
        }
    };
    refuses(admin, "laptop", "fails");
    refuses(admin, "lapotp", "cannot be judged");
    refuses(admin, "tag:amdin", "cannot be judged");
    let early = set_policy(admin, &testing("tag:db"));
    assert_eq!(early["tests_passed"], 0);
    assert!(early["warnings"].to_string().contains("until a member has tag:db"), "{early}");

    admin.kill();
    refuses(admin, "laptop", "fails");
    let file = write(admin, "draft.toml", &testing("laptop"));
    let unheard = admin.failure(&["fleet", "policy", "check", &file, "--offline"]);
    assert!(text(&unheard["message"]).ends_with("cannot be judged"), "{unheard}");
    let error = admin.failure(&["fleet", "create", "other", "--policy", &file]);
    assert_eq!(error["code"], "config_invalid");
    assert_eq!(admin.json(&["fleet", "policy", "show"])["version"], 2);
}
