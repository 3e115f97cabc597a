//! Handshakes between members, and strangers that use a member's name.

use super::*;
use crate::support::establish_trust;

const POLICY: &str = r#"default = "deny"
[[rule]]
from = "*"
to = "*"
services = ["web"]
"#;

/// Starts a worker whose request is pending at the administrator, which offers two services.
fn asking_worker(fleet: &Fleet) -> Home {
    set_policy(&fleet.admin, POLICY);
    expose_echo(&fleet.admin, &["web", "secret"]);
    let worker = member("w1", &invite(&fleet.admin, &["--tag", "worker"]));
    until_open(&worker, "laptop.research", "web");
    worker.until_ok(&["handshake", "laptop.research"]);
    fleet
        .admin
        .until_json(&["pending"], |p| p["requests"][0]["fleet"]["member_of"][0] == "research");
    worker
}

#[test]
fn an_approved_member_stays_within_the_policy_and_loses_everything_when_removed() {
    let fleet = Fleet::new();
    let (admin, worker) = (&fleet.admin, asking_worker(&fleet));
    assert!(said(admin, &["pending"]).contains("only narrows the policy"));
    assert!(said(admin, &["approve", "w1"]).contains("--beyond-policy"));
    assert_eq!(admin.json(&["trust", "show", "w1"])["fleet"]["ours"], "within_policy");
    let stream = until_open(&worker, "laptop.research", "web");
    assert!(open(&worker, "laptop.research", "secret").is_err());

    assert!(!said(admin, &["fleet", "remove", "w1"]).contains("keeps a grant"));
    wait_until_closed(&stream);
    assert!(open(&worker, &admin.node_id(), "web").is_err());
}

#[test]
fn a_grant_beyond_the_policy_is_shown_can_be_reset_and_is_reported_at_a_removal() {
    let fleet = Fleet::new();
    let (admin, worker) = (&fleet.admin, asking_worker(&fleet));
    let grant = ["approve", "w1", "--allow", "secret", "--beyond-policy"];
    admin.json(&grant);
    until_open(&worker, "laptop.research", "secret");
    assert!(said(admin, &["trust", "list"]).contains("beyond"));
    assert!(said(admin, &["fleet", "policy", "test", "w1", "laptop", "secret"]).contains("beyond"));
    let by_tag =
        admin.run(&["fleet", "policy", "test", "tag:worker", "laptop", "secret", "--json"]);
    assert!(by_tag.stdout.contains("allows it from w1 to laptop"), "{by_tag:?}");
    let remedy = format!("trust reset {}", &worker.node_id()[..10]);
    assert!(set_policy(admin, POLICY)["warnings"].to_string().contains(&remedy));
    assert!(admin.run(&["doctor", "--json"]).stdout.contains(&remedy));
    assert!(said(admin, &["explain", "w1", "laptop", "secret"]).contains("beyond the policy"));
    let draft = write(admin, "draft.toml", "default = 'deny'");
    said(admin, &["fleet", "policy", "test", "w1", "laptop", "secret", "--policy", &draft]);
    assert_eq!(admin.failure(&["approve", "w1", "--allow", "all"])["code"], "usage");

    // The holder can undo its own reset, so the grant stays in the list.
    worker.json(&["trust", "reset", "laptop.research"]);
    admin.until_json(&["trust", "show", "w1"], |entry| entry["fleet"]["theirs"] == "reset");
    assert!(said(admin, &["trust", "list"]).contains("secret"));
    assert!(!said(&worker, &["trust", "list"]).contains("beyond"));

    admin.json(&["trust", "reset", "w1"]);
    until_open(&worker, "laptop.research", "web");
    assert!(open(&worker, "laptop.research", "secret").is_err());

    worker.until_ok(&["handshake", "laptop.research"]);
    admin.until_ok(&grant);
    let removal = said(admin, &["fleet", "remove", "w1"]);
    assert!(removal.contains("w1 keeps a grant") && removal.contains("trust revoke"), "{removal}");
    until_open(&worker, &admin.node_id(), "secret");
    assert!(admin.run(&["doctor", "--json"]).stdout.contains("but keeps a grant"));
    admin.json(&["trust", "revoke", &worker.node_id(), "--yes"]);
    assert!(!admin.run(&["doctor", "--json"]).stdout.contains("grant_beyond_policy"));
}

#[test]
fn a_grant_from_before_the_join_follows_the_policy_from_then_on() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    let worker = agent("w1", &fleet.url);
    set_policy(admin, POLICY);
    establish_trust(admin, &worker, "w1");
    let ends = [(admin, &worker), (&worker, admin)];
    let streams = ends.map(|(host, caller)| {
        expose_echo(host, &["web", "secret"]);
        ["web", "secret"].map(|service| until_open(caller, &host.node_id(), service))
    });

    worker.json(&["fleet", "join", &invite(admin, &[])]);
    for [web, secret] in &streams {
        wait_until_closed(secret);
        assert!(echoes(web));
    }
    assert!(open(&worker, "laptop.research", "secret").is_err());
    assert!(!admin.run(&["doctor"]).stdout.contains("grant_beyond_policy"));
    let approval = said(admin, &["approve", "w1", "--allow", "web,secret"]);
    assert!(approval.contains("policy denies it secret here"), "{approval}");
    assert!(said(admin, &["trust", "list"]).contains("policy denies it secret here"));
    worker.until_json(&["trust", "list"], |it| it.to_string().contains("this agent secret there"));

    set_policy(admin, "default = 'deny'");
    for [web, _] in &streams {
        wait_until_closed(web);
    }
    worker.json(&["fleet", "leave", "research"]);
    assert!(open(&worker, &admin.node_id(), "secret").is_err());
}

#[test]
fn a_stranger_with_the_name_of_a_member_is_flagged_and_not_approved_by_that_name() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    let real = member("db-1", &invite(admin, &[]));
    until_state(&real, "member");
    let stranger = agent("db-1", &fleet.url);
    stranger.until_ok(&["handshake", &admin.node_id()]);
    let holder = real.node_id();
    admin.until_json(&["pending"], |p| {
        p["requests"][0]["fleet"]["name_holder"]["node_id"] == *holder
    });
    assert!(said(admin, &["pending"]).contains("is not the member db-1 of fleet research"));
    assert_eq!(admin.failure(&["approve", "db-1"])["code"], "ambiguous_name");
    assert!(said(admin, &["approve", &stranger.node_id()]).contains("is not the member db-1"));
}
