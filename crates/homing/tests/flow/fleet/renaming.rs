//! Names that change or are taken: what the policy, the log and the commands make of them.

use homing_testing::until;
use serde_json::json;

use super::upkeep::{join, names, until_own};
use super::{Fleet, LOOPBACK, expose_echo, invite, said, set_policy, text, until_refused};
use crate::support::Home;

fn policy(action: &str, from: &str, to: &str) -> String {
    format!(
        "default = 'allow'\n[groups]\nkept = ['worker']\n\
         [[rule]]\nfrom = {from}\nto = {to}\nservices = ['echo']\naction = '{action}'\n\
         [[rule]]\nfrom = 'tag:guest'\nto = 'tag:guest'\nservices = ['db']\naction = 'deny'"
    )
}

#[test]
fn a_rename_is_refused_until_the_same_rules_apply_to_both_names() {
    let Fleet { admin, .. } = &Fleet::new();
    let worker = join(Home::new(), "worker", &invite(admin, &["--tag", "gpu"]));
    expose_echo(&worker, &["echo"]);
    let rename = ["fleet", "rename", "worker", "builder"];
    for (action, from, to, effect) in [
        ("deny", "'*'", "'worker'", "no longer"),
        ("deny", "'worker.research'", "'*'", "no longer"),
        ("deny", "'*'", "'group:kept'", "no longer"),
        ("allow", "'work*'", "'*'", "no longer"),
        ("allow", "'builder'", "'*'", "begin"),
        ("deny", "'*'", "'build*'", "begin"),
    ] {
        set_policy(admin, &policy(action, from, to));
        let error = admin.failure(&rename);
        assert!(text(&error["why"]).starts_with(&format!("rule 1 would {effect}")), "{error}");
    }
    assert_eq!(names(admin), ["laptop", "worker"]);

    set_policy(admin, &policy("deny", "'*'", "['worker', 'builder']"));
    assert!(said(admin, &rename).contains("old name no longer"));
    until_own(&worker, "name", &json!("builder"));
    until_refused(admin, "builder.research", "echo", "policy_denied");
    let gone = admin.until_error(&["resolve", "worker.research"], "not_found");
    assert!(text(&gone["why"]).contains("renamed"), "{gone}");

    set_policy(admin, &policy("deny", "'*'", "['builder', 'tag:gpu']"));
    admin.json(&["fleet", "rename", "builder", "mason"]);
    for home in [admin, &worker] {
        home.until_json(&["fleet", "log"], |log| log.to_string().contains(": name mason, tag:gpu"));
    }
}

#[test]
fn a_join_does_not_report_a_name_that_another_member_holds() {
    let Fleet { admin, .. } = &Fleet::new();
    let _holder = join(Home::new(), "builder", &invite(admin, &["--tag", "worker"]));
    set_policy(admin, &policy("allow", "'builder'", "'*'"));
    // The ledgers agree before a use is counted, and so before the name is claimed.
    let token = invite(admin, &["--tag", "helper", "--uses", "4"]);
    for number in 0..4 {
        let home = Home::new();
        let up = [&["up", "--hostname", "builder", "--join", &token], &LOOPBACK[..]].concat();
        let output = said(&home, &up);
        assert!(output.contains("member of fleet research: no name"), "{output}");
        // The rule has never applied to it, so it does not stand in the way.
        admin.json(&["fleet", "rename", &home.node_id(), &format!("helper-{number}")]);
    }
}

#[test]
fn an_earlier_policy_is_reviewed_against_the_present_names() {
    let Fleet { admin, .. } = &Fleet::new();
    let _worker = join(Home::new(), "worker", &invite(admin, &[]));
    set_policy(admin, &policy("deny", "'worker'", "'*'"));
    set_policy(admin, &policy("deny", "['worker', 'builder']", "'*'"));
    admin.json(&["fleet", "rename", "worker", "builder"]);
    until("the new name is listed", || (names(admin) == ["builder", "laptop"]).then_some(()));

    let reverted = admin.json(&["fleet", "policy", "revert"]);
    let warnings = reverted["warnings"].to_string();
    assert!(warnings.contains("worker, which matches no known member"), "{reverted}");
}

#[test]
fn a_member_that_takes_a_freed_name_outranks_the_agent_that_still_calls_itself_so() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let first = join(Home::new(), "worker", &token);
    admin.json(&["fleet", "rename", "worker", "builder"]);
    until_own(&first, "name", &json!("builder"));
    admin.until_error(&["resolve", "worker.research"], "not_found");
    admin.until_ok(&["ping", "worker", "-c", "1"]);

    let second = join(Home::new(), "worker", &token);
    let id = second.node_id();
    admin.until_json(&["resolve", "worker"], |found| found["node_id"] == id);
}
