//! What was given to a name or a tag stays with those who were meant.

use homing_testing::until;
use serde_json::Value;

use super::checkpoints::{Lab, has_whole};
use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, ping, set_policy, text, until_open, write,
};
use crate::support::{Home, agent, binary};

fn holders(reference: &Value) -> Vec<String> {
    let keepers = reference["keepers"].as_array().unwrap().iter();
    let holding = keepers.filter(|it| !it["holds_until"].is_null());
    holding.map(|it| text(&it["peer"]["node_id"])).collect()
}

fn has_message(home: &Home) -> bool {
    home.run(&["recv", "--peek"]).stdout.contains("private")
}

fn rules(callers: &[&str]) -> String {
    let rule = |from| format!("[[rule]]\nfrom = '{from}'\nto = '*'\nservices = ['*']\n");
    format!("default = 'deny'\n{}", callers.iter().map(rule).collect::<String>())
}

#[test]
fn a_second_fleet_gets_nothing_that_was_meant_for_the_first() {
    let mut lab = Lab::new();
    let mut store = lab.member("store", "store");
    let own = [store.node_id()];
    let save = |lab: &Lab, step| {
        let by_name =
            ["publish", "named", "--file", &lab.save(step), "--keepers", "store", "--wait"];
        assert_eq!(holders(&lab.trainer.json(&by_name)), own);
        lab.publish(step, &["--keepers", "tag:store", "--wait"])
    };
    save(&lab, 1);
    store.kill();
    lab.trainer.json(&["send", "tag:store", "private"]);

    let boss = agent("boss", &lab.fleet.url);
    boss.json(&["fleet", "create", "client"]);
    let token = |tag| text(&boss.json(&["fleet", "invite", "client", "--tag", tag])["token"]);
    let theirs = member("store", &token("store"));
    lab.trainer.json(&["fleet", "join", &token("visitor")]);
    ping(&lab.trainer, "tag:store.client");
    for command in [&["ping", "tag:store", "-c", "1"][..], &["send", "tag:store", "hello"]] {
        let error = lab.trainer.until_error(command, "ambiguous_name");
        assert!(text(&error["hint"]).contains("tag:store.research"), "{error}");
    }

    lab.trainer.kill();
    lab.trainer.start(&LOOPBACK);
    ping(&lab.trainer, "tag:store.client");
    store.start(&LOOPBACK);
    until("the message arrives", || has_message(&store));
    ping(&lab.trainer, "tag:store.research");
    let saved = save(&lab, 2);
    assert_eq!(holders(&saved), own);
    assert!(!has_whole(&theirs, &saved));
    assert!(!has_message(&theirs));
}

#[test]
fn a_keepers_name_passes_to_its_replacement_and_to_no_guest() {
    let lab = Lab::new();
    let admin = &lab.fleet.admin;
    let flags = ["--keepers", "store", "--wait"];
    let until_held_by = |home: &Home| {
        let id = home.node_id();
        lab.trainer.until_json(&["resolve", "store.research"], |it| it.to_string().contains(&id));
    };
    let mut first = lab.member("store", "store");
    lab.publish(1, &flags);
    first.kill();
    admin.json(&["fleet", "remove", "store"]);
    let mut second = lab.member("store", "store");
    until_held_by(&second);
    assert_eq!(holders(&lab.publish(2, &flags)), [second.node_id()]);

    admin.json(&["fleet", "rename", "store", "archive"]);
    let guest = lab.member("store", "guest");
    super::until_state(&guest, "replaced");
    assert_eq!(holders(&lab.publish(3, &flags)), [second.node_id()]);

    second.kill();
    admin.json(&["fleet", "remove", "archive"]);
    let save = ["publish", "model", "--file", &lab.save(4), "--keepers", "store"];
    until("the save fails", || lab.trainer.run(&save).code != 0);
    assert_eq!(guest.json(&["content", "list"])["items"], serde_json::json!([]));
}

#[test]
fn a_renamed_keeper_keeps_every_run_although_a_newcomer_has_its_name_and_tags() {
    let lab = Lab::new();
    let store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store", "--wait"]);
    lab.fleet.admin.json(&["fleet", "rename", "store", "archive"]);
    let newcomer = lab.member("store", "store");
    let id = newcomer.node_id();
    lab.trainer.until_json(&["resolve", "store.research"], |it| it.to_string().contains(&id));
    let save = ["publish", "next-run", "--file", &lab.save(2), "--keepers", "store", "--wait"];
    assert_eq!(holders(&lab.trainer.json(&save)), [store.node_id()]);
}

#[test]
fn the_name_of_a_removed_member_leads_neither_to_another_fleet_nor_to_a_lender() {
    let Fleet { admin, url, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let [app, _db, _llm] = ["app", "db", "llm"].map(|name| member(name, &token));
    for name in ["db", "llm"] {
        ping(&app, name);
    }
    let boss = agent("boss", url);
    boss.json(&["fleet", "create", "client"]);
    let token = text(&boss.json(&["fleet", "invite", "client"])["token"]);
    let _theirs = member("db", &token);
    app.json(&["fleet", "join", &token]);
    ping(&app, "db.client");
    let lender = agent("llm", url);
    expose_echo(&lender, &["echo"]);
    app.json(&["borrow", &text(&lender.json(&["share", "echo"])["line"])]);

    admin.json(&["fleet", "remove", "db", "llm"]);
    for name in ["db", "llm"] {
        app.until_error(&["ping", &format!("{name}.research"), "-c", "1"], "not_a_member");
        assert_eq!(app.failure(&["ping", name, "-c", "1"])["code"], "ambiguous_name");
    }
}

#[test]
fn a_grant_beyond_the_policy_ends_with_its_service() {
    let Fleet { admin, .. } = &Fleet::new();
    set_policy(admin, &rules(&["tag:admin"]));
    let token = invite(admin, &[]);
    let [host, caller] = ["host", "caller"].map(|name| member(name, &token));
    expose_echo(&host, &["docs", "notes"]);
    caller.json(&["handshake", "host", "--allow", "docs,notes", "--beyond-policy"]);
    host.until_json(&["pending"], |all| all["requests"] != serde_json::json!([]));
    host.json(&["approve", "caller", "--allow", "docs,notes", "--beyond-policy"]);
    until_open(&caller, "host", "docs");
    host.json(&["expose", "rm", "docs"]);
    expose_echo(&host, &["docs"]);
    until_open(&caller, "host", "notes");
    assert!(open(&caller, "host", "docs").is_err());
}

#[test]
fn a_guest_with_a_freed_name_gets_neither_messages_nor_the_audit_log() {
    let Fleet { admin, .. } = &Fleet::new();
    let start = |token: &str| {
        let mut home = Home::new();
        let flags = ["--hostname", "vault", "--join", token, "--set", "audit.keep=true"];
        home.start(&[&flags[..], &LOOPBACK[..]].concat());
        home
    };
    let token = invite(admin, &["--tag", "vault"]);
    let mut vault = start(&token);
    let mut worker = Home::new();
    let join = invite(admin, &["--tag", "worker"]);
    let flags = ["--hostname", "worker", "--join", &join, "--set", "audit.keepers=vault"];
    let flags = [&flags[..], &LOOPBACK[..]].concat();
    worker.start(&flags);
    until("the log keeper is known", || worker.path("appointees.json").exists());
    vault.kill();
    // On the old link, the message would count as one that may have arrived.
    worker.kill();
    worker.start(&flags);
    worker.json(&["send", "vault", "private"]);
    admin.json(&["fleet", "remove", "vault", "--keep-invitation"]);

    let mut guest = start(&invite(admin, &["--tag", "guest"]));
    worker.kill();
    worker.start(&flags);
    super::until_state(&guest, "replaced");
    worker.until_error(&["ping", "vault.research", "-c", "1"], "not_a_member");
    assert!(!has_message(&guest));
    guest.kill();
    let replacement = start(&token);
    until("the message arrives", || has_message(&replacement));
}

#[test]
fn a_replaced_host_is_neither_a_replica_nor_a_missing_member() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let mut first = member("db", &token);
    expose_echo(&first, &["sql"]);
    admin.until_json(&["services"], |list| list.to_string().contains(&first.node_id()));
    let id = first.node_id();
    first.kill();
    let second = member("db", &token);
    expose_echo(&second, &["sql"]);
    admin.until_json(&["services"], |list| {
        list.to_string().contains(&second.node_id()) && !list.to_string().contains(&id)
    });
    let refusal = admin.failure(&["fleet", "retag", "db", "gpu"]);
    assert!(text(&refusal["hint"]).contains(&id[..10]), "{refusal}");
    let count = "homing_fleet_members{fleet=\"research\"} 2";
    until("two members are counted", || admin.run(&["metrics"]).stdout.contains(count));
}

#[test]
fn a_rotation_does_not_turn_its_administrator_into_another_one() {
    let Fleet { admin, .. } = &Fleet::new();
    set_policy(admin, &rules(&["tag:admin", "tag:intern"]));
    set_policy(admin, &rules(&["tag:admin"]));
    admin.json(&["fleet", "rotate", "--yes"]);
    assert_eq!(set_policy(admin, &rules(&["tag:admin", "tag:intern"]))["changed"], true);
}

#[test]
fn an_administrator_does_not_undo_another_ones_policy_unasked() {
    let Fleet { admin, .. } = &Fleet::new();
    let (second, key) = (Home::new(), admin.path("second.key").display().to_string());
    admin.json(&["fleet", "delegate", "second", "--to", &key]);
    second.json(&["fleet", "import", &key]);
    set_policy(admin, &rules(&["tag:admin", "tag:intern"]));

    // The owner closes a door while the editor is open.
    let closed = write(admin, "closed.toml", &rules(&["tag:admin"]));
    let home = admin.path("").display().to_string();
    let program = binary().display().to_string();
    let editor = format!("{program} --home {home} fleet policy set {closed} && echo >>");
    let mut edit = second.command(&["fleet", "policy", "edit"]);
    let edited = edit.env("VISUAL", editor).env("TMPDIR", &home).output().unwrap();
    assert!(String::from_utf8_lossy(&edited.stderr).contains("was changed while"), "{edited:?}");

    let old = write(&second, "old.toml", &rules(&["tag:admin", "tag:intern", "tag:db"]));
    let error = second.failure(&["fleet", "policy", "set", &old]);
    assert_eq!(error["code"], "would_undo");
    assert!(text(&error["why"]).contains("add \"allow all from tag:intern"), "{error}");
    set_policy(&second, &rules(&["tag:admin", "tag:db"]));
    assert_eq!(admin.failure(&["fleet", "policy", "set", &closed])["code"], "would_undo");
    assert_eq!(admin.json(&["fleet", "policy", "set", &closed, "--yes"])["changed"], true);

    // The other's change still counts after one's own next version.
    second.json(&["fleet", "policy", "show"]);
    let latest = write(&second, "latest.toml", &rules(&["tag:admin", "tag:ci"]));
    second.json(&["fleet", "policy", "set", &latest, "--yes"]);
    let stale = write(&second, "stale.toml", &rules(&["tag:admin", "tag:ci", "tag:db"]));
    assert_eq!(second.failure(&["fleet", "policy", "set", &stale])["code"], "would_undo");
}
