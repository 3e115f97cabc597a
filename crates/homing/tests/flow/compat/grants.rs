//! Grants from before a join that an older release has signed or holds.

use homing_testing::skip;

use super::{Builds, moved, started};
use crate::flow::fleet::{
    expose_echo, invite, open, said, set_policy, until_open, until_refused, until_state,
    wait_until_closed,
};
use crate::support::{Home, establish_trust, relay_in};

const POLICY: &str = "default = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = ['web']\n";

#[test]
fn a_stored_grant_keeps_its_meaning_and_is_named_until_it_is_reset() {
    let Some(builds) = Builds::find() else { return };
    let (_relay, url) = relay_in(Home::new());
    let names = ["admin", "worker"];
    let mut homes = names.map(|name| started(Home::of(&builds.old), name, &["--relay", &url]));
    establish_trust(&homes[0], &homes[1], "worker");
    for home in &mut homes {
        home.kill();
        home.binary.clone_from(&builds.new);
    }
    let [admin, worker] = homes;
    let admin = started(admin, "admin", &["--relay", &url]);
    let worker = started(worker, "worker", &["--relay", &url]);
    expose_echo(&admin, &["web", "secret"]);
    admin.json(&["fleet", "create", "research"]);
    until_open(&worker, "admin", "secret");

    let joined = said(&worker, &["fleet", "join", &invite(&admin, &[])]);
    let id = worker.node_id()[..10].to_owned();
    let shown = admin.until_json(&["trust", "show", &id], |it| it["fleet"]["ours"].is_string());
    if shown["fleet"]["ours"] == "within_policy" && old_grants_defer(&builds) {
        return skip("a stored grant", "those of the old release defer to the policy");
    }
    let remedy = format!("trust reset {id}");
    assert!(joined.contains(&remedy), "{joined}");
    assert!(set_policy(&admin, POLICY)["warnings"].to_string().contains(&remedy));
    assert!(admin.run(&["doctor", "--json"]).stdout.contains(&remedy));
    let stream = until_open(&worker, "admin.research", "secret");

    admin.json(&["trust", "reset", &id]);
    wait_until_closed(&stream);
    until_refused(&worker, "admin.research", "secret", "policy_denied");
    until_open(&worker, "admin.research", "web");
    assert!(!admin.run(&["doctor"]).stdout.contains("grant_beyond_policy"));
}

/// Recognises such a release by a field that came with it.
fn old_grants_defer(builds: &Builds) -> bool {
    let home = Home::of(&builds.old);
    home.run(&["fleet", "create", "probe"]);
    home.run(&["fleet", "policy", "check", "--json"]).stdout.contains("tests_passed")
}

#[test]
fn a_new_grant_to_an_old_agent_follows_the_policy_also_after_a_move() {
    let Some(builds) = Builds::find() else { return };
    if Home::of(&builds.old).run(&["fleet", "--help"]).code != 0 {
        return skip("a mixed fleet", "the old release has no fleets");
    }
    let (_relay, url) = relay_in(Home::of(&builds.old));
    let old = started(Home::of(&builds.old), "old", &["--relay", &url]);
    let new = started(Home::new(), "new", &["--relay", &url]);
    establish_trust(&old, &new, "new");
    expose_echo(&new, &["web", "secret"]);
    let stream = until_open(&old, "new", "secret");
    old.json(&["fleet", "create", "research"]);
    set_policy(&old, POLICY);
    new.json(&["fleet", "join", &invite(&old, &[])]);
    wait_until_closed(&stream);

    let new = moved(new, &builds.new, "new", &url);
    until_state(&new, "member");
    expose_echo(&new, &["web", "secret"]);
    new.until_json(&["trust", "show", &old.node_id()], |it| it["fleet"]["ours"] == "within_policy");
    until_open(&old, "new.research", "web");
    assert!(open(&old, "new.research", "secret").is_err());
}
