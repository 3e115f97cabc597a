//! With default settings, an ordinary mistake gives nobody what was not meant for them.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use homing_testing::until;

use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, ping, set_policy, text, until_members,
    until_state, write,
};
use crate::support::{Home, agent};

/// The account `nobody`.
const OTHER_USER: u32 = 65_534;

#[test]
fn a_guest_a_removed_machine_and_another_account_get_nothing() {
    let Fleet { admin, url, .. } = &Fleet::new();
    let (own, guests) = (invite(admin, &[]), invite(admin, &["--expires", "7d"]));
    let (worker, accounts) = (member("worker", &own), member("accounts", &own));
    expose_echo(&worker, &["payroll"]);
    let rules = "[[rule]]\nfrom = '*'\nto = '*'\nservices = ['ping', 'message', 'web']\n\
                 [[rule]]\nfrom = 'accounts'\nto = 'worker'\nservices = ['payroll']\n";
    until_members(admin, 3);
    set_policy(admin, &format!("default = 'deny'\n{rules}"));
    until("accounts may read", || open(&accounts, "worker", "payroll").is_ok());

    // A guest repeats the README's line, and gets neither the name nor its messages.
    let twin = member("worker", &guests);
    until_state(&twin, "replaced");
    admin.json(&["send", "worker", "the door code", "--wait"]);
    assert!(worker.run(&["recv"]).stdout.contains("the door code"));

    // Another types the name of a member that has left, until the administrator hands it over.
    accounts.json(&["fleet", "leave", "research"]);
    until_members(admin, 3);
    let heir = member("accounts", &guests);
    until_state(&heir, "replaced");
    ping(&heir, "worker");
    assert!(open(&heir, "worker", "payroll").is_err());
    admin.json(&["fleet", "rename", &heir.node_id(), "accounts", "--yes"]);
    until("the heir may read", || open(&heir, "worker", "payroll").is_ok());

    // Neither a removed machine nor a stranger at the relay hears of a later member.
    let stranger = agent("stranger", url);
    admin.json(&["fleet", "remove", &twin.node_id(), "--yes"]);
    until_state(&twin, "removed");
    let merger = member("merger", &own);
    expose_echo(&merger, &["contracts"]);
    admin.until_json(&["services"], |found| found.to_string().contains("contracts"));
    for outsider in [&twin, &stranger] {
        for command in [&["fleet", "members"][..], &["services"], &["find", "contracts"]] {
            assert!(!outsider.run(command).stdout.contains("merger"), "{command:?}");
        }
    }

    forward_serves_only_its_owner(admin, &worker);
}

fn forward_serves_only_its_owner(caller: &Home, host: &Home) {
    let site = tempfile::tempdir().unwrap();
    std::fs::write(site.path().join("index.html"), "for members").unwrap();
    host.json(&["expose", site.path().to_str().unwrap(), "--name", "web"]);
    let reserved = homing_testing::ReservedPort::any();
    let port = reserved.address().port().to_string();
    let is_served = |user: Option<u32>, flags: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-qs", "--noproxy", "*", &format!("http://127.0.0.1:{port}/")]).args(flags);
        if let Some(user) = user {
            curl.uid(user);
        }
        curl.output().unwrap().stdout == b"for members"
    };
    let page = ["-H", "Origin: http://localhost:3000"];
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        homing_testing::skip("a forward's other users", "only root can become another user");
    }

    for (flags, is_shared) in [(&[][..], false), (&["--shared"], true)] {
        caller.json(&[&["forward", "--save", &port, "worker/web", "--yes"], flags].concat());
        until("the owner is served", || is_served(None, &[]));
        assert_eq!(is_served(None, &page), is_shared);
        if is_root {
            assert_eq!(is_served(Some(OTHER_USER), &[]), is_shared);
        }
    }
}

#[test]
fn a_short_name_stays_in_the_fleet_where_it_was_first_used() {
    let Fleet { admin, url, .. } = &Fleet::new();
    let own = member("worker", &invite(admin, &[]));
    let resolved = || admin.json(&["resolve", "worker"]).to_string();
    ping(admin, "worker");

    let client = agent("boss", url);
    client.json(&["fleet", "create", "client"]);
    let token = text(&client.json(&["fleet", "invite", "client"])["token"]);
    let theirs = member("worker", &token);
    admin.json(&["fleet", "join", &token, "--offer", "none"]);
    ping(admin, "worker.client");
    assert!(resolved().contains(&own.node_id()));

    admin.json(&["fleet", "rename", "worker", "builder", "--fleet", "research"]);
    admin.until_error(&["send", "worker", "the door code"], "ambiguous_name");
    admin.json(&["fleet", "leave", "research"]);
    assert_eq!(admin.failure(&["send", "worker", "the door code"])["code"], "ambiguous_name");

    admin.json(&["name", "alias", "worker", "--remove"]);
    assert!(resolved().contains(&theirs.node_id()));
}

#[test]
fn a_replaced_host_that_boots_again_does_not_lead_readers_back() {
    let Fleet { admin, .. } = &Fleet::new();
    let _store = member("store", &invite(admin, &["--tag", "store"]));
    let token = invite(admin, &["--tag", "worker"]);
    let save = |home: &Home, state: &str| {
        let file = write(home, "state", state);
        home.run(&["publish", "model", "--file", &file, "--keepers", "store", "--json"])
    };
    let read = || {
        let got = admin.path("got");
        admin.until_ok(&["fetch", "worker/model", "-o", got.to_str().unwrap()]);
        std::fs::read_to_string(got).unwrap()
    };

    let mut old = member("worker", &token);
    until("the first save is kept", || save(&old, "step 1").code == 0);
    old.kill();
    let mut new = member("worker", &token);
    new.until_json(&["ref", "adopt"], |it| it["references"][0].is_object());
    assert_eq!(save(&new, "step 9000").code, 0);

    new.kill();
    old.start(&LOOPBACK);
    admin.until_json(&["resolve", "worker"], |it| it.to_string().contains(&old.node_id()));
    assert_eq!(read(), "step 9000");
    assert_eq!(save(&old, "step 2").error()["code"], "stale_sequence");

    old.json(&["ref", "adopt"]);
    assert_eq!(save(&old, "step 9001").code, 0);
    assert_eq!(read(), "step 9001");
}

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
