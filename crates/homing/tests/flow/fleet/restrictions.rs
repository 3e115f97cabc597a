//! What becomes of restrictions when their agent moves with only its key, or returns to a backup.

use std::process::Command;

use homing_testing::until;

use super::own_services::until_answer;
use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, said, until_health, until_refused,
};
use crate::support::{Home, agent, establish_trust, relay};

fn boot(mut home: Home, token: &str, flags: &[&str]) -> Home {
    let services = "vault=--tcp -- cat; free=--tcp -- cat";
    let line = ["--hostname", "host", "--join", token, "--expose", services];
    home.start(&[&line[..], &LOOPBACK[..], flags].concat());
    home
}

/// Kills an agent once the relay has its latest record.
fn lose(home: &mut Home, relay: &Home) {
    let id = home.node_id();
    let latest = home.json(&["info"])["record"]["sequence"].as_u64().unwrap();
    relay.until_json(&["resolve", &id], |found| found["sequence"].as_u64() >= Some(latest));
    home.kill();
}

fn copy_of(home: &Home) -> Home {
    let copy = Home::new();
    let done = Command::new("cp").arg("-Rp").arg(home.path(".")).arg(copy.dir()).status();
    assert!(done.unwrap().success());
    copy
}

fn has_losses(home: &Home) -> bool {
    home.json(&["status"])["health"].to_string().contains("restrictions_lost")
}

#[test]
fn a_service_that_required_evidence_stays_closed_until_its_owner_decides() {
    let Fleet { admin, relay, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let mut host = boot(Home::new(), &token, &[]);
    host.json(&["attest", "service", "vault", "--require", "tdx"]);
    for is_move in [true, false, true] {
        lose(&mut host, relay);
        host = boot(if is_move { host.with_same_key() } else { host }, &token, &[]);
        until("the service is refused", || {
            open(admin, "host", "vault").unwrap_err()["code"] == "attestation_rejected"
        });
        open(admin, "host", "free").unwrap();
        until_health(&host, "attest service vault --require");
    }
    assert_eq!(host.json(&["attest", "service", "vault", "--require", "none"])["changed"], true);
    host.kill();
    let host = boot(host, &token, &[]);
    until("the service is open", || open(admin, "host", "vault"));
    assert!(!has_losses(&host));
}

#[test]
fn a_member_that_never_heard_of_its_block_stays_out() {
    let Fleet { admin, relay, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let (mut host, mut guest) = (boot(Home::new(), &token, &[]), member("guest", &token));
    until("the service is open", || open(&guest, "host", "free"));
    let id = guest.node_id();
    guest.kill();
    host.json(&["untrust", &id, "--yes"]);
    lose(&mut host, relay);

    let host = boot(host.with_same_key(), &token, &[]);
    until("others are served", || open(admin, "host", "free"));
    guest.start(&["--hostname", "guest", "--listen", "127.0.0.1:0"]);
    until("it is refused", || open(&guest, "host", "free").unwrap_err()["code"] == "scope_denied");
    until_health(&host, "guest was blocked or limited");
    host.json(&["trust", "reset", &id]);
    until("the policy decides", || open(&guest, "host", "free"));
}

#[test]
fn a_backup_undoes_no_later_revocation_or_requirement() {
    let (relay, url) = relay();
    let start = |home: &mut Home, name: &str| {
        home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", &url]);
    };
    let [mut host, mut former, friend] = ["host", "former", "friend"].map(|it| agent(it, &url));
    establish_trust(&former, &host, "host");
    establish_trust(&friend, &host, "host");
    expose_echo(&host, &["vault", "free"]);
    former.kill();
    host.json(&["down"]);
    host.kill();
    let mut restored = copy_of(&host);
    start(&mut host, "host");
    host.json(&["untrust", "former", "--yes"]);
    host.json(&["attest", "service", "vault", "--require", "tdx"]);
    until_refused(&friend, "host", "vault", "attestation_rejected");
    lose(&mut host, &relay);

    start(&mut restored, "host");
    until_health(&restored, "vault required attestation");
    until("the friend keeps its grant", || open(&friend, "host", "free"));
    assert!(
        said(&restored, &["expose", "--name", "vault", "--replace", "--", "cat"])
            .contains("closed")
    );
    assert_eq!(open(&friend, "host", "vault").unwrap_err()["code"], "attestation_rejected");
    start(&mut former, "former");
    until("it is refused", || {
        open(&former, "host", "free").unwrap_err().to_string().contains("revoked")
    });
}

#[test]
fn a_backup_offers_its_fleet_no_more_than_was_chosen_later() {
    let Fleet { admin, relay, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let mut host = boot(Home::new(), &token, &[]);
    until("the service is open", || open(admin, "host", "vault"));
    host.json(&["down"]);
    host.kill();
    let backup = copy_of(&host);
    let mut host = boot(host, &token, &[]);
    let before = host.until_json(&["info"], |it| it["online"] == true)["record"]["sequence"].take();
    host.json(&["fleet", "offer", "free"]);
    host.until_json(&["info"], |it| it["record"]["sequence"] != before);
    lose(&mut host, relay);

    let restored = boot(backup, &token, &[]);
    until("the limit is back", || !said(&restored, &["fleet", "offer"]).contains("vault"));
    until("the rest is open", || open(admin, "host", "free"));
    open(admin, "host", "vault").unwrap_err();
}

#[test]
fn a_sandbox_stays_confined_after_a_move_and_shares_no_port() {
    let Fleet { admin, relay, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let (confined, any_port) = ("--set=gateway.mesh_only=true", "--set=gateway.listen=127.0.0.1:0");
    let mut old = boot(Home::new(), &token, &[confined, any_port]);
    lose(&mut old, relay);
    let new = boot(old.with_same_key(), &token, &[any_port]);
    until_health(&new, "gateway.mesh_only was set");
    let taken = super::text(&admin.json(&["info"])["gateway"]["listen"]);
    until_answer(&new, &format!("http://{taken}/"), "mesh_only");

    let port = format!("--set=gateway.listen={taken}");
    let refused = Home::new().failure(&["up", "--listen=127.0.0.1:0", confined, &port]);
    assert_eq!(refused["code"], "port_in_use");
}
