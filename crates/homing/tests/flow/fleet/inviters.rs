//! A delegate that can only invite, as an orchestrator uses it.

use std::time::Duration;

use serde_json::json;

use super::clock::Clock;
use super::upkeep::{create, join};
use super::{
    LOOPBACK, echoes, expose_echo, invite, member, ping, said, text, until_health, until_open,
    until_state, wait_until_closed, write,
};
use crate::support::{Home, relay, relay_in};

/// Returns a home with a key that invites `tag:helper` for up to an hour.
pub(in crate::flow) fn planner(admin: &Home, home: Home) -> Home {
    let file = admin.path("planner.key").display().to_string();
    let limits = ["--invite-only", "--tag", "helper", "--max-lifetime", "1h"];
    admin.json(&[&["fleet", "delegate", "planner", "--to", &file], &limits[..]].concat());
    home.json(&["fleet", "import", &file]);
    home
}

#[test]
fn an_orchestrator_starts_members_that_end_with_its_key() {
    let (_relay, url) = relay();
    let admin = Home::new();
    create(&admin, &url);
    admin.json(&["fleet", "relay", "trust"]);
    let planner = planner(&admin, join(Home::new(), "planner", &invite(&admin, &[])));
    expose_echo(&planner, &["echo"]);
    let shown = said(&admin, &["fleet", "show"]);
    assert!(shown.contains("planner (only invites tag:helper for up to 1h)"), "{shown}");
    assert!(said(&admin, &["fleet", "log"]).contains("let planner invite tag:helper for up to 1h"));
    let before = admin.json(&["fleet", "export"]);

    let first = member("first", &invite(&planner, &[]));
    let second = member("second", &invite(&planner, &["--uses", "1", "--ephemeral"]));
    let membership = until_state(&first, "member")["membership"].take();
    assert_eq!(membership["tags"], json!(["helper"]));
    assert_eq!(admin.json(&["fleet", "export"]), before, "the ledger does not grow");

    admin.json(&["fleet", "rotate", "--yes"]);
    let streams = [&first, &second].map(|home| until_open(home, "planner.research", "echo"));
    admin.json(&["fleet", "revoke", &text(&membership["invitation"]), "--yes"]);
    wait_until_closed(&streams[0]);
    assert!(echoes(&streams[1]));
    admin.json(&["fleet", "revoke", "planner", "--yes"]);
    wait_until_closed(&streams[1]);
    assert_ne!(planner.run(&["fleet", "invite"]).code, 0);

    std::fs::remove_file(admin.path("planner.key")).unwrap();
    let planner = self::planner(&admin, planner);
    let third = member("third", &invite(&planner, &[]));
    until_open(&third, "planner.research", "echo");
}

#[test]
fn the_administrator_is_warned_of_a_guests_end_but_not_of_a_sub_agents() {
    let Some(mut clock) = Clock::new("the end of a guest") else { return };
    let (_relay, url) = relay_in(clock.home());
    let mut admin = clock.home();
    admin.start(&[&["--hostname", "laptop", "--relay", &url], &LOOPBACK[..]].concat());
    admin.json(&["fleet", "create", "research"]);
    let planner = planner(&admin, Home::new());
    let [(_helper, of_helper), (_guest, of_guest)] =
        [("helper", &planner), ("guest", &admin)].map(|(name, signer)| {
            let home = member(name, &invite(signer, &["--expires", "30m"]));
            ping(&home, "laptop.research");
            let invitation = text(&until_state(&home, "member")["membership"]["invitation"]);
            (home, format!("{invitation:.10}"))
        });
    clock.suspend_for(Duration::from_secs(24 * 60));
    until_health(&admin, &of_guest);
    assert!(!admin.json(&["status"])["health"].to_string().contains(&of_helper));
}

#[test]
fn a_key_that_only_invites_is_refused_everything_else() {
    let admin = Home::new();
    admin.json(&["fleet", "create", "research", "--no-join"]);
    let planner = planner(&admin, Home::new());
    let token = invite(&planner, &["--expires", "10m"]);
    let policy = write(&planner, "policy.toml", "default = 'deny'");
    let other_key = planner.path("other.key").display().to_string();
    for args in [
        &["invite", "--tag", "helper,admin"][..],
        &["invite", "--expires", "61m"],
        &["invite", "--expires", "never"],
        &["invite", "--window", "10m"],
        &["invite", "--name", "db"],
        &["extend", &token, "--expires", "50m"],
        &["revoke", &token, "--yes"],
        &["remove", &"ab".repeat(32), "--yes"],
        &["policy", "set", &policy],
        &["delegate", "other", "--to", &other_key],
        &["rotate", "--yes"],
        &["compact"],
    ] {
        let refused = planner.run(&[&["--json", "fleet"], args].concat());
        let output = refused.stdout + &refused.stderr;
        assert!(refused.code != 0 && output.contains("permission_denied"), "{args:?}: {output}");
        assert!(output.contains("can only invite tag:helper"), "{args:?}: {output}");
    }
}
