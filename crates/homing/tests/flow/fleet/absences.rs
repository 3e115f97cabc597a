//! Names and tags that outlast an absence, a token or a restart, and lists without a relay.

use serde_json::json;

use super::clock::{Clock, wake};
use super::upkeep::{boot, create, join, move_host, names, until_own};
use super::{Fleet, LOOPBACK, invite, ping, said, text, until_state};
use crate::support::{Home, relay_in};

#[test]
fn a_member_that_is_off_for_400_days_is_still_meant_by_its_name() {
    let Some(mut clock) = Clock::new("an absent member") else { return };
    let (relay, url) = relay_in(clock.home());
    let admin = clock.home();
    create(&admin, &url);
    admin.json(&["fleet", "relay", "trust"]);
    let token = invite(&admin, &["--tag", "disk"]);
    let store = join(clock.home(), "store", &token);
    let id = store.node_id();
    store.json(&["down"]);
    clock.step_to(400);
    wake(&relay);

    let guest = join(clock.home(), "store", &invite(&admin, &["--tag", "guest"]));
    assert_eq!(guest.json(&["resolve", "store"])["node_id"], id);
    assert_eq!(guest.json(&["status", "tag:disk"])["peers"][0]["presence"], "offline");
    assert_eq!(
        guest.failure(&["ping", "store.research", "-c", "1", "--timeout", "1s"])["code"],
        "peer_offline"
    );
    assert!(said(&guest, &["fleet", "members"]).contains("last seen"));
    guest.json(&["fleet", "policy", "test", &guest.node_id(), "store", "web"]);

    admin.json(&["fleet", "rename", "store", "archive"]);
    admin.json(&["fleet", "rename", &guest.node_id(), "store", "--yes"]);
    assert_eq!(names(&admin), ["archive", "store"]);
    assert_eq!(guest.until_ok(&["resolve", "archive"])["node_id"], id);
    boot(&store, "store", &token);
    ping(&guest, "archive.research");
}

#[test]
fn a_retag_moves_to_a_later_token_without_a_trusted_relay() {
    let Fleet { admin, .. } = &Fleet::new();
    let first = invite(admin, &["--tag", "prod"]);
    let host = join(Home::new(), "host", &first);
    admin.json(&["fleet", "retag", "host", "quarantine"]);
    let second = admin.json(&["fleet", "invite", "--tag", "prod"]);
    host.json(&["fleet", "join", &text(&second["token"])]);
    until_own(&host, "invitation", &second["id"]);
    admin
        .until_json(&["fleet", "members"], |list| list["members"][0]["invitation"] == second["id"]);
    assert_eq!(admin.json(&["fleet", "revoke", &first])["removed"], json!([]));
    assert_eq!(until_state(&host, "member")["membership"]["tags"], json!(["quarantine"]));
}

#[test]
fn a_retag_moves_to_a_token_with_one_use_also_on_a_host_with_only_its_key() {
    let Fleet { admin, .. } = &Fleet::new();
    admin.json(&["fleet", "relay", "trust"]);
    let mut host = join(Home::new(), "host", &invite(admin, &["--tag", "prod"]));
    admin.json(&["fleet", "retag", "host", "quarantine"]);
    for has_only_key in [false, true] {
        let next = admin.json(&["fleet", "invite", "--tag", "prod", "--uses", "1"]);
        let token = text(&next["token"]);
        if has_only_key {
            host = move_host(&host, Home::new(), "host", &token);
        } else {
            host.json(&["fleet", "join", &token]);
        }
        until_own(&host, "tags", &json!(["quarantine"]));
        until_own(&host, "invitation", &next["id"]);
        assert_eq!(until_state(&host, "member")["membership"]["tags"], json!(["quarantine"]));
        let second = Home::new().failure(&[&["up", "--join", &token], &LOOPBACK[..]].concat());
        assert_eq!(second["code"], "invitation_invalid");
    }
}

#[test]
fn a_restart_changes_the_name_or_says_why_not_and_a_move_keeps_the_date() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let host = join(Home::new(), "old", &token);
    let since = until_state(&host, "member")["membership"]["since"].take();
    let host = move_host(&host, Home::new(), "old", &token);
    until_own(&host, "since", &since);

    let restart = |name| said(&host, &[&["restart", "--hostname", name], &LOOPBACK[..]].concat());
    restart("new");
    ping(admin, "new.research");
    assert!(restart("laptop").contains("it stays new, because laptop is the name of member"));
    admin.json(&["fleet", "rename", "new", "given"]);
    assert!(restart("other").contains("it stays given"));
    assert!(said(&host, &["info"]).contains("given"));
}

#[test]
fn a_restart_does_not_warn_of_the_taken_name_that_it_leaves() {
    let Fleet { admin, .. } = &Fleet::new();
    let guest = join(Home::new(), "laptop", &invite(admin, &["--tag", "guest"]));
    until_state(&guest, "replaced");
    let restart = |name| said(&guest, &[&["restart", "--hostname", name], &LOOPBACK[..]].concat());
    let same = restart("laptop");
    assert!(same.contains("name belongs to") && !same.contains("not answered"), "{same}");
    let free = restart("visitor");
    assert!(!free.contains("name belongs to"), "{free}");
    assert_eq!(guest.json(&["fleet", "list"])["fleets"][0]["membership"]["name"], "visitor");
}

#[test]
fn nobody_is_called_unknown_while_the_relay_is_down() {
    let mut fleet = Fleet::new();
    let list = ["fleet", "members", "--tag", "gpu"];
    fleet.admin.until_json(&list, |list| list["complete"] == true);
    fleet.relay.kill();
    fleet.admin.until_error(&list, "no_route");
    fleet.admin.until_error(&["fleet", "remove", "trainer"], "no_route");
    fleet.admin.until_error(&["resolve", "trainer.research"], "timeout");
    assert!(said(&fleet.admin, &["fleet", "members"]).contains("some may be missing"));
}
