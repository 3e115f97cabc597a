//! OIDC after the first join: issuers that change or fail, and workloads that move or run long.

use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use homing_testing::{ReservedPort, until};
use serde_json::{Value, json};

use super::super::clock::{Clock, wake};
use super::super::{Fleet, LOOPBACK, ping, text, until_health, until_state, write};
use super::{Issuer, has_item, refusal, until_logged, workload};
use crate::support::{Home, relay_in};

const PENDING: &str = "fleet_application_pending";

#[track_caller]
fn admitted(issuer: &Issuer, rule: &Value, name: &str) -> Home {
    let mut home = workload(rule, name, &issuer.token(rule, &json!({})));
    home.start(&[]);
    until_state(&home, "member");
    home
}

/// Returns an empty home with the same key and variables, but without a token.
fn moved(from: &mut Home) -> Home {
    from.kill();
    let mut next = from.with_same_key();
    next.variables.clone_from(&from.variables);
    next.variables[1].1 = next.path("oidc-token").into();
    next
}

#[test]
fn a_signer_follows_a_new_key_with_the_same_id_or_none_and_refuses_the_old_one() {
    let fleet = Fleet::new();
    for issuer in [Issuer::with_key_ids(|_| Some("one")), Issuer::with_key_ids(|_| None)] {
        let rule = issuer.trust(&fleet.admin, &[]);
        admitted(&issuer, &rule, "before");
        let old = issuer.token(&rule, &json!({}));
        issuer.rotate();
        admitted(&issuer, &rule, "after");
        assert!(refusal(&rule, &old).contains("its signature is invalid"));
    }
    assert!(!has_item(&fleet.admin, "issuer_keys_outdated"));
}

#[test]
fn keys_that_were_fetched_for_one_rule_serve_another_through_an_outage() {
    let fleet = Fleet::new();
    let issuer = Issuer::start();
    let rules = ["one", "two"].map(|tag| issuer.trust(&fleet.admin, &["--tag", tag]));
    // Each command has fetched them once.
    until("the signer has fetched the keys", || issuer.fetches.load(Ordering::Relaxed) > 2);
    issuer.is_down.store(true, Ordering::Relaxed);
    // Members with different tags cannot share a name.
    for (rule, name) in rules.iter().zip(["first", "second"]) {
        admitted(&issuer, rule, name);
    }

    issuer.rotate();
    let mut late = workload(&rules[0], "late", &issuer.token(&rules[0], &json!({})));
    late.spawn(&["daemon", "run"]);
    until_health(&fleet.admin, &issuer.url);
    until_logged(&fleet.admin, "cannot fetch an issuer's keys; check the network");
    issuer.is_down.store(false, Ordering::Relaxed);
    until_state(&late, "member");
    assert!(!has_item(&fleet.admin, "issuer_unreachable"));
}

#[test]
fn a_workload_that_moves_with_its_key_needs_no_signer_no_token_and_outlasts_a_relay_outage() {
    let mut admin = Home::new();
    let mut relay = Home::new();
    let issuer = Issuer::start();
    let id = text(&admin.json(&["fleet", "create", "research"])["id"]);
    let port = ReservedPort::any();
    let listen = port.address().to_string();
    let place = ["--listen", &listen, "--quic-port", "0", "--hostname", "127.0.0.1"];
    let serve = [&["relay", "serve", "--fleet", &id], &place[..]].concat();
    relay.spawn(&serve);
    let url = text(&relay.until_ok(&["info"])["serving_relay"]["relay"]);
    admin.json(&["fleet", "relay", "add", &url]);
    let rule = issuer.trust(&admin, &[]);
    admin.start(&[&["--hostname", "laptop"], &LOOPBACK[..]].concat());
    let mut first = admitted(&issuer, &rule, "worker");
    ping(&admin, "worker.research");
    admin.kill();

    let mut second = moved(&mut first);
    second.start(&[]);
    assert_eq!(until_state(&second, "member")["membership"]["name"], "worker");

    relay.json(&["down"]);
    let mut third = moved(&mut second);
    third.spawn(&["daemon", "run", "--hostname", "renamed"]);
    until_health(&third, "research: relay 127.0.0.1");
    until_logged(&third, "ready: ");
    assert_eq!(third.failure(&["wait", "online", "--timeout", "1s"])["code"], "timeout");
    relay.spawn(&serve);
    third.until_json(&["fleet", "list"], |it| it["fleets"][0]["membership"]["name"] == "renamed");
    until("the report ends", || !has_item(&third, PENDING));
}

#[test]
fn a_known_identity_that_the_fleet_does_not_hold_is_refused_or_admitted_by_its_token() {
    let fleet = Fleet::new();
    let issuer = Issuer::start();
    let rule = issuer.trust(&fleet.admin, &[]);
    let home = workload(&rule, "worker", &issuer.token(&rule, &json!({"aud": "other"})));
    // The first start creates the identity.
    for _ in 0..2 {
        assert_eq!(home.failure(&["up"])["code"], "invitation_invalid");
    }
    write(&home, "oidc-token", &issuer.token(&rule, &json!({})));
    assert_eq!(home.json(&["up"])["fleet"]["state"], "member");
}

#[test]
fn a_running_workload_applies_again_unless_it_was_removed_or_has_left() {
    let Some(mut clock) = Clock::new("a_running_workload_applies_again") else { return };
    let (relay, url) = relay_in(clock.home());
    let mut admin = clock.home();
    let issuer = Issuer::start();
    admin.start(&[&["--hostname", "laptop", "--relay", &url], &LOOPBACK[..]].concat());
    admin.json(&["fleet", "create", "research"]);
    let rule = issuer.trust(&admin, &["--ephemeral"]);
    let pods = ["stays", "removed", "left"].map(|name| {
        let mut pod = workload(&rule, name, &issuer.token(&rule, &json!({})));
        pod.variables.append(&mut clock.home().variables);
        pod.start(&[]);
        ping(&admin, &format!("{name}.research"));
        pod
    });
    let [stays, removed, left] = &pods;
    admin.json(&["fleet", "remove", "removed", "--yes"]);
    until_state(removed, "removed");
    left.json(&["fleet", "leave"]);
    admin.kill();

    clock.step_to(91);
    for home in pods.iter().chain([&relay]) {
        wake(home);
    }
    until_health(stays, "no member whose key may admit this agent is connected");
    admin.start(&LOOPBACK);
    until_health(stays, "it expired at");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 91 * 86_400;
    for pod in &pods {
        write(pod, "oidc-token", &issuer.token(&rule, &json!({"iat": now, "exp": now + 3_600})));
    }
    until_state(stays, "member");
    ping(&admin, "stays.research");
    until("the report ends", || !has_item(stays, PENDING));
    assert!(!has_item(removed, PENDING) && !has_item(left, PENDING));
    until_state(removed, "removed");
    assert_eq!(left.json(&["fleet", "list"])["fleets"], json!([]));
}

#[test]
fn a_running_workload_applies_again_when_its_signer_has_been_dismissed() {
    let Fleet { mut admin, relay, .. } = Fleet::new();
    let issuer = Issuer::start();
    let rule = issuer.trust(&admin, &["--ephemeral"]);
    let key = admin.path("relay.key").display().to_string();
    admin.json(&["fleet", "delegate", "relay", "--confirm-only", "--tag", "worker", "--to", &key]);
    relay.json(&["fleet", "import", &key]);
    admin.kill();
    let pod = admitted(&issuer, &rule, "worker");
    std::fs::remove_file(pod.path("oidc-token")).unwrap();

    // Offline, the administrator cannot know whose confirmations to keep.
    let change = admin.json(&["fleet", "revoke", "relay", "--yes", "--offline"]);
    let update = write(&admin, "update", &text(&change["update"]));
    relay.json(&["fleet", "import", &update, "--yes"]);
    until_health(&pod, "oidc-token");
    admin.start(&LOOPBACK);
    write(&pod, "oidc-token", &issuer.token(&rule, &json!({})));
    until_state(&pod, "member");
    ping(&admin, "worker.research");
}

#[test]
fn a_trusted_relay_admits_workloads_without_any_other_signer() {
    let (_relay, url) = crate::support::relay();
    let admin = Home::new();
    let issuer = Issuer::start();
    admin.json(&["fleet", "create", "research", "--no-join"]);
    admin.json(&["fleet", "relay", "add", &url]);
    admin.json(&["fleet", "relay", "trust"]);
    let rule = issuer.trust(&admin, &[]);
    let first = admitted(&issuer, &rule, "first");
    issuer.rotate();
    let _second = admitted(&issuer, &rule, "second");
    ping(&first, "second.research");
}
