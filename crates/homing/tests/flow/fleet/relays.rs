//! The signed list of relays.

use serde_json::{Value, json};

use super::clock::Clock;
use super::{LOOPBACK, invite, member, ping};
use crate::support::{Home, agent, establish_trust, relay, relay_in};

/// Returns one field of each relay in the output of `info` or `fleet relay list`.
fn each(output: &Value, field: &str) -> Value {
    output["relays"].as_array().unwrap().iter().map(|relay| relay[field].clone()).collect()
}

#[test]
fn members_move_to_a_new_relay_without_a_restart_or_a_new_token() {
    let ((mut first, old), (_second, new)) = (relay(), relay());
    let admin = agent("laptop", &old);
    admin.json(&["fleet", "create", "research"]);
    let token = invite(&admin, &[]);
    let (a, mut b) = (member("a", &token), member("b", &token));

    let dead = "https://127.0.0.1:1/";
    admin.json(&["fleet", "relay", "add", dead, "--no-check"]);
    admin.until_json(&["fleet", "relay", "list"], |list| {
        [json!(["connected", "down"]), json!(["down", "connected"])].contains(&each(list, "state"))
    });
    assert_eq!(admin.failure(&["fleet", "relay", "remove", &old])["code"], "usage");
    admin.json(&["fleet", "relay", "remove", dead]);

    admin.until_ok(&["fleet", "relay", "add", &new]);
    a.until_json(&["fleet", "relay", "list"], |list| {
        each(list, "state") == json!(["connected", "connected"])
    });
    admin.json(&["fleet", "relay", "remove", &old]);
    for home in [&a, &b, &admin] {
        home.until_json(&["info"], |info| each(info, "relay") == json!([new]));
    }
    admin.json(&["up", "--relay", &old]);
    first.kill();
    ping(&a, "b.research");

    b.kill();
    b.start(&[&["--hostname", "b", "--join", &token], &LOOPBACK[..]].concat());
    ping(&b, "a.research");
    assert_eq!(each(&b.json(&["info"]), "relay"), json!([new]));
}

#[test]
fn the_list_can_be_changed_without_a_daemon() {
    let (first, second) = ("https://127.0.0.1:1/", "https://127.0.0.1:2/");
    let home = Home::new();
    home.json(&["fleet", "create", "research"]);
    let invited = home.json(&["fleet", "invite", "--relay", first]);
    assert_eq!(invited["added_relays"], json!([first]));
    assert_eq!(home.failure(&["fleet", "relay", "remove", first])["code"], "usage");
    assert_eq!(home.failure(&["fleet", "relay", "remove", second])["code"], "not_found");
    assert_eq!(home.failure(&["fleet", "relay", "add", second])["code"], "relay_unavailable");

    let add =
        |url: &str| home.json(&["fleet", "relay", "add", url, "--no-check"])["changed"].take();
    let pinned = format!("{second}#sha256={}", "ab".repeat(32));
    assert_eq!(json!([add(second), add(second), add(&pinned)]), json!([true, false, true]));
    assert_eq!(home.json(&["fleet", "show"])["relays"], json!([first, pinned]));
    home.json(&["fleet", "relay", "remove", "127.0.0.1:1"]);
    let list = home.json(&["fleet", "relay", "list"]);
    assert_eq!((each(&list, "relay"), each(&list, "state")), (json!([pinned]), json!(["unknown"])));
}

#[test]
fn a_relay_is_added_right_after_its_clock_has_jumped() {
    let Some(mut clock) = Clock::new("a relay's clock") else { return };
    let (_relay, url) = relay_in(clock.home());
    let admin = clock.home();
    admin.json(&["fleet", "create", "research", "--no-join"]);
    clock.step_to(35);
    admin.json(&["fleet", "relay", "add", &url]);
}

#[test]
fn a_removed_relay_is_kept_only_for_peers_outside_the_fleet() {
    let ((_first, old), (_second, new)) = (relay(), relay());
    let (admin, friend) = (agent("laptop", &old), agent("friend", &old));
    establish_trust(&friend, &admin, "laptop");
    admin.json(&["fleet", "create", "research"]);
    let worker = member("worker", &invite(&admin, &[]));
    admin.until_ok(&["fleet", "relay", "add", &new]);
    admin.json(&["fleet", "relay", "remove", &old]);
    worker.until_json(&["info"], |info| each(info, "relay") == json!([new]));
    ping(&worker, "laptop.research");
    assert_eq!(each(&admin.json(&["info"]), "relay"), json!([old, new]));

    admin.json(&["trust", "revoke", "friend", "--yes"]);
    admin.until_json(&["info"], |info| each(info, "relay") == json!([new]));
    assert!(super::said(&admin, &["fleet", "leave"]).contains("still has its key"));
    admin.until_json(&["info"], |info| {
        each(info, "relay").as_array().unwrap().contains(&json!(old))
    });
}

#[test]
fn an_agent_without_its_relay_does_not_call_itself_unreachable() {
    let (mut server, url) = relay();
    let home = agent("laptop", &url);
    server.kill();
    home.until_json(&["info"], |info| info["online"] == false);
    let shown = home.run(&["info"]).stdout;
    assert!(shown.contains("not yet through a relay: no connection to 127.0.0.1"), "{shown}");
}
