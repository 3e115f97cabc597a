//! With default settings, an ordinary mistake gives nobody what was not meant for them.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;

use homing_testing::until;

use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, text, until_members, until_state, write,
};
use crate::support::Home;

#[test]
fn a_removed_machine_cannot_join_again_while_the_others_can_move() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let (mut worker, intern) = (member("worker", &token), member("intern", &token));
    until_members(admin, 3);
    let changes = |flags: &[&str]| {
        let plan = admin.json(&[&["fleet", "remove", "intern", "--dry-run"], flags].concat());
        plan["changes"].as_array().unwrap().len()
    };
    assert_eq!([changes(&[]), changes(&["--keep-invitation"])], [2, 1]);

    admin.json(&["fleet", "remove", "intern"]);
    until_state(&intern, "removed");
    let join = |name| [&["up", "--hostname", name, "--join", &token], &LOOPBACK[..]].concat();
    assert_eq!(Home::new().failure(&join("intern"))["code"], "invitation_invalid");

    worker.kill();
    let moved = worker.with_same_key();
    assert_eq!(moved.json(&join("worker"))["info"]["node_id"], worker.node_id());
    admin.until_ok(&["ping", "worker", "-c", "1"]);

    admin.json(&["fleet", "readmit", &intern.node_id()]);
    until_state(&intern, "member");
}

#[test]
fn a_limit_that_limits_nothing_is_not_signed() {
    let admin = Home::new();
    admin.json(&["fleet", "create", "research", "--no-join"]);
    let rule = "[[rule]]\nfrom = '*'\nto = '*'\nservices = ['llm']\npaths = ['/chat']\n";
    let policy = |default| write(&admin, "policy.toml", &format!("default = '{default}'\n{rule}"));

    let refusal = admin.failure(&["fleet", "policy", "set", &policy("allow")]);
    assert!(text(&refusal["message"]).starts_with("line 2 of the policy"), "{refusal}");
    assert!(text(&refusal["hint"]).contains("default = \"deny\""), "{refusal}");
    assert_eq!(admin.json(&["fleet", "policy", "set", &policy("deny")])["changed"], true);
}

#[test]
fn a_command_gets_only_the_variables_that_its_owner_names() {
    let mut home = Home::offline();
    home.variables.push(("CLOUD_API_KEY", "made-up-for-this-test".into()));
    home.json(&["up"]);
    let server = ["--", "sh", "-c", "echo \"${CLOUD_API_KEY:?}\" > \"$0\"", "seen"];
    let cwd = home.dir().to_str().unwrap();

    home.run(&[&["mcp", "expose", "--cwd", cwd], &server[..]].concat());
    let names_it = |list: &serde_json::Value| {
        list["services"][0]["error"]["hint"].to_string().contains("CLOUD_API_KEY")
    };
    let list = home.until_json(&["expose", "list"], names_it);
    assert!(!list.to_string().contains("made-up") && !home.path("seen").exists());

    let given = ["mcp", "expose", "--replace", "--env", "CLOUD_API_KEY"];
    home.run(&[&given, &["--cwd", cwd][..], &server].concat());
    until("the server gets the key", || home.path("seen").exists());
}

#[test]
fn a_shares_line_is_kept_like_a_token() {
    let Fleet { admin, .. } = &Fleet::new();
    expose_echo(admin, &["llm"]);
    let file = File::create(admin.path("line.txt")).unwrap();
    file.set_permissions(PermissionsExt::from_mode(0o644)).unwrap();

    let mut share = admin.command(&["share", "llm"]);
    assert!(share.stdout(file.try_clone().unwrap()).status().unwrap().success());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let share = admin.json(&["share", "list"])["lent"][0].take();
    assert!(share["expires"].is_null() && share["lapses"].is_string(), "{share}");
}
