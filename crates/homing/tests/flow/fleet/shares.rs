//! Tests `share` and `borrow` between owners who have nothing in common.

use homing_testing::until;
use serde_json::json;

use super::tools::{self, Assistant};
use super::{
    Fleet, LOOPBACK, echoes, expose_echo, invite, member, open, said, text, until_open,
    until_refused, wait_until_closed,
};
use crate::support::{Home, agent, relay};

const SERVICES: [&str; 2] = ["llm", "notes"];

/// A member that exposes [`SERVICES`], in a fleet with a relay of its own.
struct Owner {
    host: Home,
    name: &'static str,
    token: String,
    fleet: Fleet,
}

impl Owner {
    fn new(name: &'static str) -> Self {
        let fleet = Fleet::new();
        let token = invite(&fleet.admin, &[]);
        let host = member(name, &token);
        expose_echo(&host, &SERVICES);
        Self { host, name, token, fleet }
    }

    fn move_with_only_the_key(&mut self) {
        self.host.kill();
        self.host = self.host.with_same_key();
        self.host
            .start(&[&["--hostname", self.name, "--join", &self.token], &LOOPBACK[..]].concat());
        expose_echo(&self.host, &SERVICES);
    }
}

fn share(owner: &Home, args: &[&str]) -> String {
    text(&owner.json(&[&["share"], args].concat())["line"])
}

/// Tries every service of `host`, of which exactly `lent` must be open.
#[track_caller]
fn assert_open(caller: &Home, host: &Home, lent: &[&str]) {
    let id = host.node_id();
    for service in lent {
        until_open(caller, &id, service);
    }
    for service in SERVICES.iter().chain(&["content", "console"]).filter(|it| !lent.contains(it)) {
        assert!(open(caller, &id, service).is_err(), "{service} is open");
    }
    assert_ne!(caller.run(&["ping", &id, "-c", "1"]).code, 0);
}

#[track_caller]
fn assert_lent(lender: &Owner, borrower: &Owner, lent: &[&str]) {
    assert_open(&borrower.host, &lender.host, lent);
    assert_open(&lender.host, &borrower.host, &[]);
    assert_open(&borrower.fleet.admin, &lender.host, &[]);
}

#[test]
fn only_the_lent_service_is_open_through_a_renewal_and_the_moves_of_both_hosts() {
    let (mut lender, mut guest) = (Owner::new("worker"), Owner::new("guest"));
    let line = share(&lender.host, &["llm", "--expires", "7d"]);
    assert_lent(&lender, &guest, &[]);
    assert_eq!(lender.fleet.admin.failure(&["borrow", &line])["code"], "policy_denied");
    assert!(said(&guest.host, &["borrow", &line]).contains("borrowed llm from worker (7d left)"));
    assert_lent(&lender, &guest, &["llm"]);
    assert_eq!(guest.host.json(&["services"])["borrowed"][0]["service"], "llm");
    assert!(said(&guest.host, &["explain", "worker/llm"]).contains("a share connects them"));
    let told = said(&lender.host, &["explain", &guest.host.node_id(), "worker/llm"]);
    assert!(told.contains("a share connects them") && !told.contains("fails at"), "{told}");

    lender.move_with_only_the_key();
    assert_lent(&lender, &guest, &["llm"]);
    assert_eq!(guest.fleet.admin.failure(&["borrow", &line])["code"], "invitation_invalid");

    let stream = until_open(&guest.host, "worker", "llm");
    lender.host.json(&["share", "extend", "guest", "--expires", "1s"]);
    wait_until_closed(&stream);
    assert_lent(&lender, &guest, &[]);
    lender.host.json(&["share", "extend", "guest", "--expires", "7d"]);
    assert_lent(&lender, &guest, &["llm"]);

    guest.move_with_only_the_key();
    assert_lent(&lender, &guest, &["llm"]);

    let stream = until_open(&guest.host, "worker", "llm");
    lender.host.json(&["share", "end", "llm"]);
    wait_until_closed(&stream);
    assert_lent(&lender, &guest, &[]);
    lender.move_with_only_the_key();
    assert_lent(&lender, &guest, &[]);
}

#[test]
fn a_borrower_is_told_that_the_lenders_name_still_means_its_lost_key() {
    let (mut lender, guest) = (Owner::new("worker"), Owner::new("guest"));
    let first = said(&guest.host, &["borrow", &share(&lender.host, &["llm", "--expires", "7d"])]);
    assert!(!first.contains("warning"), "{first}");
    until_open(&guest.host, "worker", "llm");
    lender.host.json(&["down"]);
    lender.host = member("worker", &lender.token);
    expose_echo(&lender.host, &SERVICES);

    let id = lender.host.node_id();
    let second = said(&guest.host, &["borrow", &share(&lender.host, &["llm", "--expires", "7d"])]);
    assert!(second.contains(&format!("name alias worker {id}")), "{second}");
    guest.host.json(&["name", "alias", "worker", &id]);
    until_open(&guest.host, "worker", "llm");
}

#[test]
fn the_hints_of_lender_and_borrower_lead_to_a_share() {
    let (lender, guest) = (Owner::new("worker"), Owner::new("guest"));
    let (lender, guest) = (&lender.host, &guest.host);
    for (args, meant) in [
        (["share", "3000"], "homing expose 3000;"),
        (["share", "off"], "homing share end"),
        (["share", "status"], "homing share list"),
        (["expose", "off"], "homing expose rm"),
        (["borrow", "list"], "homing share list"),
    ] {
        assert!(text(&lender.failure(&args)["hint"]).contains(meant), "{args:?}");
    }
    lender.json(&["expose", "1", "--name", "dead"]);
    assert!(said(lender, &["share", "dead"]).contains("warning: dead is down"));
    assert!(!said(lender, &["share", "llm"]).contains("warning"));

    assert!(said(lender, &["share", "llm", "--tool", "add"]).contains("not known to be an MCP"));

    let line = share(lender, &["llm", "--method", "GET"]);
    assert_eq!(guest.failure(&["fleet", "join", &line])["hint"], "use it with: homing borrow LINE");
    guest.json(&["borrow", &line]);
    let explained = |home: &Home, args: &[&str]| {
        let shown = home.run(&[&["explain"], args].concat());
        (shown.stdout + &shown.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    for (home, args, meant) in [
        (guest, &["worker/notes"][..], "homing share notes --expires"),
        (guest, &["worker/llm", "--method", "PUT"], "wider limits and the same end"),
        (guest, &["worker/llm", "add"], "explain worker/llm --tool add"),
        (lender, &["guest", "llm"], "explain guest worker/llm"),
    ] {
        let told = explained(home, args);
        assert!(told.contains(meant), "{told}");
    }
    assert!(said(guest, &["url", "llm"]).contains("did you mean worker/llm?"));
    for what in ["worker/llm", "worker", "llm"] {
        assert!(text(&guest.failure(&["share", "end", what])["hint"]).ends_with("untrust worker"));
    }
    lender.json(&["share", "end", "llm"]);
    let told = lender.run(&["explain", &guest.node_id(), "worker/llm"]).stdout;
    assert!(told.contains("homing share SERVICE"), "{told}");
}

#[test]
fn a_host_takes_its_own_service_as_it_printed_it() {
    let (lender, guest) = (Owner::new("worker"), Owner::new("guest"));
    for service in SERVICES {
        guest.host.json(&["borrow", &share(&lender.host, &[&format!("worker/{service}")])]);
    }
    assert_lent(&lender, &guest, &SERVICES);
    // The lender's refused calls of `guest/llm` are in the same log.
    for (home, service, direction) in [
        (&lender.host, "worker/llm", "in"),
        (&lender.host, "guest/llm", "out"),
        (&guest.host, "worker/llm", "out"),
    ] {
        let calls = until("a call is logged", || {
            let calls = home.json(&["calls", "--service", service])["calls"].clone();
            calls.as_array().filter(|all| !all.is_empty()).cloned().ok_or("there is none")
        });
        for call in calls {
            assert!(call["service"] == "llm" && call["direction"] == direction, "{call}");
        }
    }
    lender.host.json(&["share", "end", "guest/notes"]);
    until_refused(&guest.host, "worker", "notes", "scope_denied");
    until_open(&guest.host, "worker", "llm");
    lender.host.json(&["share", "end", "worker/llm"]);
    until_refused(&guest.host, "worker", "llm", "peer_not_trusted");

    assert_eq!(lender.host.failure(&["expose", "rm", "guest/llm"])["code"], "usage");
    said(&lender.host, &["expose", "restart", "worker/llm"]);
    said(&lender.host, &["logs", "--service", "self/llm"]);
    assert!(said(&lender.host, &["expose", "rm", "worker/llm"]).contains("llm is no longer"));
}

#[test]
fn a_borrower_without_a_relay_is_led_to_that_of_its_lender() {
    let (mut lender, guest) = (Owner::new("worker"), Home::new());
    guest.json(&["borrow", &share(&lender.host, &["llm"])]);
    lender.host.json(&["down"]);
    lender.fleet.relay.kill();
    until("the lender is offline", || {
        let told = said(&guest, &["status"]);
        told.contains("see if its relay is down: homing explain worker/").then_some(()).ok_or(told)
    });
}

#[test]
fn a_lender_is_told_when_its_own_relay_is_down() {
    let mut lender = Owner::new("worker");
    lender.fleet.relay.kill();
    until("it notices", || {
        let told = said(&lender.host, &["share", "llm"]);
        told.contains("warning: no relay answers").then_some(()).ok_or(told)
    });
}

#[test]
fn a_borrower_is_told_when_the_lenders_relay_is_down() {
    let (mut lender, guest) = (Owner::new("worker"), Owner::new("guest"));
    guest.host.json(&["borrow", &share(&lender.host, &["llm"])]);
    until_open(&guest.host, "worker", "llm");
    let explained = || {
        let shown = guest.host.run(&["explain", "worker/llm"]).stdout;
        shown.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    lender.host.kill();
    let told = explained();
    assert!(told.contains("fails at: path") && !told.contains("none of its relays"), "{told}");
    lender.fleet.relay.kill();
    let told = explained();
    assert!(told.contains("none of its relays answers: 127.0.0.1:"), "{told}");
}

#[test]
fn a_lender_that_has_moved_shuts_out_a_borrower_that_is_away() {
    let (mut lender, mut guest) = (Owner::new("worker"), Owner::new("guest"));
    guest.host.json(&["borrow", &share(&lender.host, &["llm", "--expires", "7d"])]);
    until_open(&guest.host, "worker", "llm");
    let borrower = guest.host.node_id();
    guest.host.kill();
    lender.move_with_only_the_key();
    assert!(text(&lender.host.failure(&["share", "end", &borrower])["hint"]).contains("untrust"));
    lender.host.json(&["untrust", &borrower, "--yes"]);
    guest.host.start(&LOOPBACK);
    until_refused(&guest.host, &lender.host.node_id(), "llm", "peer_not_trusted");
}

#[test]
fn a_share_ends_with_its_service_and_is_seen_until_then() {
    let (lender, guest) = (Owner::new("worker"), Owner::new("guest"));
    let unused = share(&lender.host, &["llm"]);
    for service in SERVICES {
        guest.host.json(&["borrow", &share(&lender.host, &[service])]);
    }
    assert!(said(&lender.host, &["expose", "list"]).contains("lent to guest"));
    let lent = lender.fleet.admin.json(&["calls", "map"])["shares"].take();
    assert_eq!([&lent[0]["service"], &lent[1]["service"]], SERVICES);
    assert_eq!(lent[0]["borrower"]["node_id"], guest.host.node_id());

    let replace = ["expose", "--name", "llm", "--replace", "--", "cat", "-u"];
    assert!(said(&lender.host, &replace).contains("guest"));
    assert_lent(&lender, &guest, &SERVICES);
    assert!(said(&lender.host, &["expose", "rm", "llm"]).contains("guest"));
    expose_echo(&lender.host, &["llm"]);
    assert_lent(&lender, &guest, &["notes"]);
    assert_eq!(guest.host.failure(&["borrow", &unused])["code"], "invitation_invalid");
}

#[test]
fn a_share_in_any_state_leaves_a_later_member_what_the_policy_allows() {
    let lender = Owner::new("worker");
    let (_relay, url) = relay();
    for (name, upkeep) in [
        ("ended", &["end", "ended"][..]),
        ("expired", &["extend", "expired", "--expires", "1s"]),
        ("active", &["list"]),
    ] {
        let guest = agent(name, &url);
        expose_echo(&guest, &["notes"]);
        guest.json(&["borrow", &share(&lender.host, &["llm"])]);
        lender.host.json(&[&["share"], upkeep].concat());
        if name != "active" {
            until("the share is over", || open(&guest, &lender.host.node_id(), "llm").is_err());
        }
        guest.json(&["fleet", "join", &lender.token]);
        for service in SERVICES {
            until_open(&guest, &lender.host.node_id(), service);
        }
        until_open(&lender.host, &guest.node_id(), "notes");
    }
}

#[test]
fn a_line_works_once_even_for_two_at_a_time() {
    let (_relay, url) = relay();
    let [owner, one, two] = ["owner", "one", "two"].map(|name| agent(name, &url));
    assert_eq!(owner.failure(&["share", "llm"])["code"], "no_such_service");
    expose_echo(&owner, &SERVICES);
    let line = share(&owner, &["llm"]);
    let runs = [&one, &two].map(|home| home.command(&["borrow", &line]).spawn().unwrap());
    let [first, second] = runs.map(|mut run| run.wait().unwrap().success());
    assert_ne!(first, second);
    let (winner, loser) = if first { (&one, &two) } else { (&two, &one) };
    winner.json(&["borrow", &line]);
    assert_open(winner, &owner, &["llm"]);
    assert_open(loser, &owner, &[]);
    assert_eq!(owner.json(&["pending"])["requests"], json!([]));

    let unused = share(&owner, &["llm"]);
    owner.json(&["share", "end", "llm"]);
    assert_eq!(winner.failure(&["borrow", &line])["code"], "invitation_invalid");
    assert_eq!(loser.failure(&["borrow", &unused])["code"], "invitation_invalid");
}

#[test]
fn a_line_outlasts_its_owners_crash_and_brings_only_the_named_tools() {
    let ((_first, here), (_second, there)) = (relay(), relay());
    let (mut owner, guest) = (agent("owner", &here), agent("guest", &there));
    for name in ["mcp", "private"] {
        tools::expose(&owner, name, &["sessions", "add", "wipe"]);
    }
    let line = share(&owner, &["mcp", "--tool", "add", "--expires", "1h"]);
    owner.kill();
    let error = guest.failure(&["borrow", &line, "--timeout", "1s"]);
    assert!(text(&error["hint"]).contains("same line again"), "{error}");
    owner.start(&[&["--hostname", "owner", "--relay", &here], &LOOPBACK[..]].concat());
    guest.json(&["borrow", &line]);
    owner.json(&["share", "extend", "mcp", "--expires", "7d"]);
    tools::until_tools(&guest, &["owner add"]);
    assert!(said(&guest, &["services"]).contains("mcp owner"));

    let mut assistant = Assistant::with(&guest, &["mcp", "connect", "--max-tools", "8"]);
    let mut is_listed = || assistant.ask("tools/list", &json!({})).to_string().contains("add\"");
    until("the entry has the tool", &mut is_listed);
    owner.json(&["share", "end", "guest"]);
    until("the entry has lost the tool", || !is_listed());
}

#[test]
fn the_end_of_one_share_leaves_the_others_and_their_streams() {
    let (_relay, url) = relay();
    let [ada, bob] = ["ada", "bob"].map(|name| agent(name, &url));
    expose_echo(&ada, &SERVICES);
    expose_echo(&bob, &SERVICES);
    let [llm, notes, back] = [(&ada, &bob, "llm"), (&ada, &bob, "notes"), (&bob, &ada, "llm")].map(
        |(owner, borrower, service)| {
            borrower.json(&["borrow", &share(owner, &[service, "--expires", "7d"])]);
            until_open(borrower, &owner.node_id(), service)
        },
    );
    assert_eq!(
        ada.failure(&["share", "extend", "bob", "--expires", "1s"])["code"],
        "ambiguous_name"
    );
    ada.json(&["share", "extend", "bob", "notes", "--expires", "2s"]);
    wait_until_closed(&notes);
    assert!(echoes(&llm));
    bob.until_json(&["services"], |all| all["borrowed"].as_array().unwrap().len() == 1);
    bob.until_json(&["handshake", "ada", "--allow", "notes"], |it| it["changed"] == true);
    ada.until_json(&["pending"], |all| all["requests"] != json!([]));
    assert!(text(&ada.failure(&["approve", "bob"])["message"]).contains("share it again"));
    ada.json(&["share", "end", "bob"]);
    wait_until_closed(&llm);
    assert!(echoes(&back));
    assert_open(&bob, &ada, &[]);
    assert_open(&ada, &bob, &["llm"]);
    let nothing = bob.failure(&["services"]).to_string();
    assert!(nothing.contains("the share has ended"), "{nothing}");
}
