//! A fleet's only relay is lost without a backup, or gets another certificate.

use homing_testing::{ReservedPort, until};
use serde_json::json;

use super::clock::{Clock, wake};
use super::restores::restored;
use super::upkeep::{boot, create, join, names, relay_at};
use super::{LOOPBACK, invite, ping, said, text};
use crate::support::{Home, agent};

/// Creates a fleet that trusts the relay, and returns a token and the relay's name as a delegate.
fn entrust(admin: &Home, url: &str) -> (String, String) {
    create(admin, url);
    admin.json(&["fleet", "relay", "trust"]);
    let name = text(&admin.json(&["fleet", "show"])["delegates"][0]["name"]);
    (invite(admin, &["--tag", "worker"]), name)
}

#[track_caller]
fn until_connected(home: &Home, url: &str) {
    home.until_json(&["info"], |info| {
        info["relays"][0]["relay"] == url && info["relays"][0]["connected"] == true
    });
}

#[test]
fn members_follow_a_new_relay_only_once_the_fleet_has_signed_it() {
    let port = ReservedPort::any();
    let (mut lost, old) = relay_at(&port, Home::new());
    let laptop = agent("laptop", &old);
    laptop.json(&["fleet", "create", "research", "--trust-relay"]);
    let token = invite(&laptop, &[]);
    let running = join(Home::new(), "running", &token);
    lost.kill();

    let (_relay, new) = relay_at(&port, Home::new());
    running.until_json(&["info"], |info| {
        info["relays"][0]["error"].as_str().is_some_and(|it| it.contains("fleet relay add"))
    });
    assert!(said(&laptop, &["fleet", "relay", "add", &new]).contains("fleet relay trust"));
    until_connected(&laptop, &new);
    until_connected(&running, &new);
    assert!(said(&laptop, &["fleet", "relay", "trust"]).contains("--stolen"));
    assert_eq!(laptop.json(&["fleet", "show"])["delegates"].as_array().unwrap().len(), 1);
    assert_eq!(laptop.json(&["fleet", "relay", "trust", &old])["changed"], false);
    ping(&join(Home::new(), "newcomer", &token), "running.research");
}

#[test]
fn without_the_relay_an_unknown_tag_fails_and_a_takeover_says_that_it_waits() {
    let port = ReservedPort::any();
    let (mut relay, url) = relay_at(&port, Home::new());
    let admin = Home::new();
    let (token, _) = entrust(&admin, &url);
    let [caller, worker] = ["caller", "worker"].map(|name| join(Home::new(), name, &token));
    ping(&caller, "worker.research");
    caller.until_json(&["status"], |status| status["stand_ins"][1].is_object());
    relay.kill();

    // With this link the caller is not cut off, but it must not wait as it would for a slow relay.
    ping(&caller, "worker.research");
    assert_eq!(caller.failure(&["connect", "tag:nobody", "web"])["code"], "timeout");
    let explained = caller.run(&["explain", "self", "nobody.research", "web"]);
    assert!(explained.stdout.contains("may not reach every peer"), "{explained:?}");

    let next = Home::new();
    std::fs::copy(worker.path("identity.json"), next.path("identity.json")).unwrap();
    let up = next.run(&[&["up", "--join", &token, "--takeover"], &LOOPBACK[..]].concat());
    assert!(up.stderr.contains("the takeover waits for a relay"), "{up:?}");
}

#[test]
fn absent_hosts_return_to_a_restricted_relay_that_was_rebuilt_twice() {
    let Some(mut clock) = Clock::new("a relay that is lost twice") else { return };
    let port = ReservedPort::any();
    let (mut relay, url) = relay_at(&port, clock.home());
    let laptop = clock.home();
    let (token, name) = entrust(&laptop, &url);
    let id = text(&laptop.json(&["fleet", "show"])["id"]);
    let drive = Home::new();
    let backup = drive.path("keys.json").display().to_string();
    laptop.json(&["key", "backup", &backup]);
    let away = join(clock.home(), "away", &token);
    away.json(&["down"]);
    let store = join(clock.home(), "store", &token);
    let spot = join(clock.home(), "spot", &token);
    ping(&store, "spot.research");
    spot.json(&["down"]);
    // The backup lacks this removal, so only `store` can bring it back.
    let removed = join(clock.home(), "removed", &token);
    removed.json(&["down"]);
    laptop.json(&["fleet", "remove", "removed", "--keep-invitation"]);
    store.until_json(&["fleet", "show"], |show| show["removals"][0].is_object());

    let admin = clock.home();
    admin.json(&["key", "restore", &backup]);
    for (day, revokes_first) in [(45, true), (90, false)] {
        relay.kill();
        clock.step_to(day);
        wake(&store);
        if revokes_first {
            assert_eq!(admin.json(&["fleet", "revoke", &name])["removed"], json!([]));
        }
        let home = clock.home();
        home.json(&["config", "set", "relay.fleets", &id]);
        let (next, url) = relay_at(&port, home);
        relay = next;
        admin.until_ok(&["fleet", "relay", "trust", &url]);
        until_connected(&store, &url);
    }

    boot(&away, "away", &token);
    ping(&away, "store.research");
    removed.run(&[&["up"], &LOOPBACK[..]].concat());
    removed
        .until_json(&["info"], |info| info["relays"][0]["error"].to_string().contains("removed"));
    // This copy of the fleet key knows only the first pin.
    until("the relay lists everyone", || names(&laptop) == ["away", "spot", "store"]);
    let moved = clock.home();
    std::fs::copy(spot.path("identity.json"), moved.path("identity.json")).unwrap();
    ping(&join(moved, "spot", &token), "store.research");
}

#[test]
fn a_first_and_a_second_relay_learn_the_whole_list_unaided() {
    let laptop = Home::new();
    laptop.json(&[&["up", "--hostname", "laptop"], &LOOPBACK[..]].concat());
    laptop.json(&["fleet", "create", "research"]);
    join(Home::new(), "away", &invite(&laptop, &[])).json(&["down"]);
    invite(&laptop, &["--tag", "unused"]);
    let (ports, mut relays) = ([ReservedPort::any(), ReservedPort::any()], Vec::new());
    for port in &ports {
        let (relay, url) = relay_at(port, Home::new());
        laptop.json(&["fleet", "relay", "add", &url]);
        laptop.until_json(&["fleet", "members"], |list| list["complete"] == true);
        relays.push(relay);
    }
    relays[0].json(&["down"]);
    let newcomer = join(Home::new(), "newcomer", &invite(&laptop, &[]));
    newcomer.until_error(&["resolve", "nobody"], "not_found");
    assert_eq!(names(&newcomer), ["away", "laptop", "newcomer"]);
}

#[test]
fn a_theft_ends_only_the_members_that_nobody_lists() {
    declare_theft(|admin, name| {
        assert!(said(admin, &["fleet", "revoke", name, "--stolen"]).contains("relay trust"));
    });
}

#[test]
fn a_theft_is_declared_through_the_api() {
    declare_theft(|admin, name| {
        admin.json(&[&["up"], &LOOPBACK[..]].concat());
        admin.until_json(&["fleet", "members"], |list| list["members"][0]["name"] == "known");
        let body = serde_json::json!({"invitation": name, "stolen": true}).to_string();
        admin.json(&["api", "POST", "/v1/fleets/revoke", "--data", &body]);
    });
}

fn declare_theft(revoke: impl Fn(&Home, &str)) {
    let port = ReservedPort::any();
    let (mut lost, url) = relay_at(&port, Home::new());
    let admin = Home::new();
    let (token, name) = entrust(&admin, &url);
    let unknown = join(Home::new(), "unknown", &token);
    unknown.json(&["down"]);
    lost.kill();
    let (_relay, url) = relay_at(&port, Home::new());
    admin.until_ok(&["fleet", "relay", "trust", &url]);
    let known = join(Home::new(), "known", &token);

    revoke(&admin, &name);
    unknown.run(&[&["up"], &LOOPBACK[..]].concat());
    unknown.until_json(&["fleet", "list"], |list| list["fleets"][0]["state"] != "member");
    assert_eq!(names(&admin), ["known"]);
    assert_eq!(known.json(&["fleet", "list"])["fleets"][0]["state"], "member");
}

#[test]
fn a_sole_relay_changes_its_certificate_after_a_rotation() {
    let port = ReservedPort::any();
    let (relay, old) = relay_at(&port, Home::new());
    let admin = Home::new();
    let (token, _) = entrust(&admin, &old);
    let host = Home::new();
    let up = [&["up", "--hostname", "host", "--relay", &old, "--join", &token], &LOOPBACK[..]];
    host.json(&up.concat());
    host.json(&["down"]);
    admin.json(&["fleet", "rotate", "--yes"]);
    relay.json(&["down"]);
    std::fs::remove_file(relay.path(homing_home::backup::CERTIFICATE)).unwrap();
    let (_relay, new) = relay_at(&port, relay);

    let admin = restored(&admin);
    admin.until_ok(&["fleet", "relay", "add", &new]);
    admin.json(&["fleet", "compact"]);
    for _ in 0..2 {
        host.json(&up.concat());
        until_connected(&host, &new);
        host.json(&["down"]);
    }
}
