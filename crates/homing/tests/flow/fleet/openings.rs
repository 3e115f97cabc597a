//! Whatever opens a service says so, and can be told to open none.

use serde_json::json;

use super::*;

#[track_caller]
fn assert_says(home: &Home, args: &[&str], wanted: &str) {
    let output = said(home, args);
    assert!(output.contains(wanted), "{output}");
}

#[test]
fn a_handshake_and_its_approval_name_what_they_open() {
    let (_relay, url) = relay();
    let (asker, owner) = (agent("asker", &url), agent("owner", &url));
    expose_echo(&asker, &["notes"]);
    expose_echo(&owner, &["llm", "private"]);
    asker.until_ok(&["resolve", "owner"]);
    assert_says(
        &asker,
        &["handshake", "owner"],
        "opens to owner: notes; any service that you expose later",
    );
    let one_way = asker.json(&["handshake", "owner", "--allow", "llm", "--offer", "none"]);
    assert_eq!(one_way["opens"], json!([]));
    owner
        .until_json(&["pending"], |it| it["requests"][0]["opens"][0]["services"] == json!(["llm"]));
    assert_says(&owner, &["approve", "asker"], "opens to asker: llm");
    let stream = until_open(&asker, "owner", "llm");
    until_refused(&asker, "owner", "private", "scope_denied");
    until_refused(&owner, "asker", "notes", "scope_denied");

    assert_eq!(owner.failure(&["approve", "asker", "--allow", "none,llm"])["code"], "usage");
    assert_says(&owner, &["approve", "asker", "--allow", "none"], "opens nothing");
    wait_until_closed(&stream);
}

#[test]
fn a_join_names_what_it_opens_and_to_whom() {
    let fleet = Fleet::new();
    let rule = "[[rule]]\nfrom = 'tag:admin'\nto = '*'\nservices = ['notes']";
    set_policy(&fleet.admin, &format!("default = 'deny'\n{rule}"));
    let (token, guest) = (invite(&fleet.admin, &[]), agent("guest", &fleet.url));
    expose_echo(&guest, &["notes", "shell"]);
    assert_says(&guest, &["fleet", "join", &token], "opens to tag:admin: notes to open nothing");
    let again = guest.json(&["up", "--join", &token]);
    assert_eq!(again["fleet"]["opens"][0]["services"], json!(["notes"]));

    let stream = until_open(&fleet.admin, "guest.research", "notes");
    assert_eq!(guest.json(&["fleet", "offer", "none"])["opens"], json!([]));
    wait_until_closed(&stream);
    assert_eq!(guest.json(&["fleet", "offer", "none"])["changed"], false);
    guest.json(&["fleet", "offer", "all"]);
    until_open(&fleet.admin, "guest.research", "notes");
    assert_eq!(guest.failure(&["up", "--offer", "none"])["code"], "usage");
}

#[test]
fn a_daemon_in_the_foreground_says_what_its_join_opens() {
    let (fleet, mut guest) = (Fleet::new(), Home::new());
    let token = invite(&fleet.admin, &[]);
    guest.start(&[&["--join", &token, "--expose", "notes=9"], &LOOPBACK[..]].concat());
    until("the opening is reported", || {
        let log = std::fs::read_to_string(guest.path("run.log")).unwrap();
        log.contains("opens to every member: notes;")
    });
}

#[test]
fn an_offer_outlasts_a_confirmation_a_new_token_and_a_move() {
    let fleet = Fleet::new();
    let check = |home: &Home| {
        let offered = |list: &Value| list["fleets"][0]["membership"]["may_offer"] == json!(["llm"]);
        home.until_json(&["fleet", "list"], offered);
        until_open(&fleet.admin, "guest.research", "llm");
        assert!(open(&fleet.admin, "guest.research", "notes").is_err());
    };
    let (first, mut guest) = (invite(&fleet.admin, &[]), Home::new());
    guest.start(
        &[&["--hostname", "guest", "--join", &first, "--offer", "llm"], &LOOPBACK[..]].concat(),
    );
    until_confirmed(&guest);
    expose_echo(&guest, &["llm", "notes"]);
    check(&guest);
    let second = invite(&fleet.admin, &["--tag", "worker"]);
    guest.json(&["fleet", "join", &second]);
    check(&guest);

    let mut moved = guest.with_same_key();
    guest.kill();
    moved.start(&[&["--hostname", "guest", "--join", &second], &LOOPBACK[..]].concat());
    expose_echo(&moved, &["llm", "notes"]);
    check(&moved);
}
