//! Routine upkeep of a fleet whose relay looks after it. The administrator runs no daemon.

use homing_testing::{ReservedPort, until};
use serde_json::{Value, json};

use super::clock::{Clock, wake};
use super::{
    LOOPBACK, expose_echo, invite, open, ping, set_policy, text, until_confirmed, until_no_warning,
    until_state,
};
use crate::support::{Home, relay, relay_in};

/// Creates the fleet `research` without a daemon.
pub(super) fn create(admin: &Home, url: &str) {
    admin.json(&["fleet", "create", "research", "--no-join"]);
    admin.json(&["fleet", "relay", "add", url]);
}

pub(super) fn boot(home: &Home, name: &str, token: &str) {
    home.json(&[&["up", "--hostname", name, "--join", token], &LOOPBACK[..]].concat());
}

pub(super) fn join(home: Home, name: &str, token: &str) -> Home {
    boot(&home, name, token);
    until_confirmed(&home);
    home
}

/// Stops a host, and starts `next` with nothing but its key and its boot line.
pub(super) fn move_host(host: &Home, next: Home, name: &str, token: &str) -> Home {
    host.json(&["down"]);
    std::fs::copy(host.path("identity.json"), next.path("identity.json")).unwrap();
    join(next, name, token)
}

/// Starts a relay at a port that outlasts it, and returns it with its URL.
pub(crate) fn relay_at(port: &ReservedPort, mut home: Home) -> (Home, String) {
    let listen = port.address().to_string();
    home.spawn(&[
        "relay",
        "serve",
        "--listen",
        &listen,
        "--quic-port",
        "0",
        "--hostname",
        "127.0.0.1",
    ]);
    let url = text(&home.until_ok(&["info"])["serving_relay"]["relay"]);
    (home, url)
}

pub(super) fn names(admin: &Home) -> Vec<String> {
    let list = admin.json(&["fleet", "members"]);
    let mut names: Vec<_> = list["members"].as_array().unwrap().iter().map(name_of).collect();
    names.sort();
    names
}

fn name_of(member: &Value) -> String {
    text(&member["name"])
}

#[track_caller]
pub(super) fn until_own(home: &Home, field: &str, wanted: &Value) {
    home.until_json(&["fleet", "list"], |list| list["fleets"][0]["membership"][field] == *wanted);
}

/// A fleet in the care of its relay, with a token for workers.
struct Ward {
    admin: Home,
    token: String,
    relay: Home,
}

impl Ward {
    fn new() -> Self {
        let (relay, url) = relay();
        let admin = Home::new();
        create(&admin, &url);
        assert_eq!(admin.json(&["fleet", "relay", "trust"])["confirmed_by"], 1);
        let token = invite(&admin, &["--tag", "worker"]);
        Self { admin, token, relay }
    }
}

#[test]
fn a_laptop_is_off_for_400_days_and_is_restored_from_its_first_backup() {
    let Some(mut clock) = Clock::new("a fleet without its laptop") else { return };
    let (relay, url) = relay_in(clock.home());
    let laptop = clock.home();
    let drive = Home::new();
    let backup = drive.path("keys.json").display().to_string();
    laptop.json(&[&["up", "--hostname", "laptop", "--relay", &url], &LOOPBACK[..]].concat());
    laptop.json(&["fleet", "create", "research", "--trust-relay"]);
    laptop.json(&["key", "backup", &backup]);
    let token = invite(&laptop, &["--tag", "worker", "--window", "365d"]);
    drop(laptop);

    let server = join(clock.home(), "server", &token);
    expose_echo(&server, &["echo"]);
    let mut hosts = Vec::new();
    for day in [40, 200, 364, 400] {
        clock.step_to(day);
        hosts.iter().map(|(_, host)| host).chain([&relay, &server]).for_each(wake);
        if let Some((name, host)) = hosts.pop() {
            let name: String = name;
            let next = move_host(&host, clock.home(), &name, &token);
            hosts.push((name, next));
        }
        if day < 365 {
            let name = format!("day-{day}");
            let host = join(clock.home(), &name, &token);
            hosts.push((name, host));
        }
        for (name, host) in &hosts {
            until(&format!("{name} calls on day {day}"), || open(host, "server.research", "echo"));
        }
    }

    let stream = open(&hosts[0].1, "server.research", "echo").unwrap();
    let successor = clock.home();
    successor.json(&["key", "restore", &backup]);
    assert_eq!(names(&successor), ["day-200", "day-364", "day-40", "laptop", "server"]);
    assert_eq!(successor.json(&["fleet", "rotate", "--yes"])["removed"], json!([]));
    assert!(super::echoes(&stream));
    let (name, host) = hosts.remove(0);
    hosts.push((name.clone(), move_host(&host, clock.home(), &name, &token)));
    for (_, host) in &hosts {
        until("a call after the rotation", || open(host, "server.research", "echo"));
        until_no_warning(host);
    }
    let history = ["audit", "history", "--of", &host.node_id()];
    relay.until_json(&history, |log| log["places"].as_array().unwrap().len() >= 2);
}

#[test]
fn an_expired_token_works_again_after_an_extension() {
    let Some(mut clock) = Clock::new("an extended token") else { return };
    let (relay, url) = relay_in(clock.home());
    let admin = clock.home();
    create(&admin, &url);
    admin.json(&["fleet", "relay", "trust"]);
    let token = invite(&admin, &["--tag", "worker"]);
    let _first = join(clock.home(), "first", &token);
    clock.step_to(45);
    wake(&relay);
    let late = clock.home();
    let refusal = late.failure(&[&["up", "--join", &token], &LOOPBACK[..]].concat());
    assert_eq!(refusal["code"], "invitation_invalid");
    admin.json(&["fleet", "extend", &token, "--window", "30d"]);
    ping(&join(late, "second", &token), "first.research");
}

#[test]
fn a_host_that_has_dropped_out_is_listed_and_boots_after_an_extension() {
    let Some(mut clock) = Clock::new("a member that has dropped out") else { return };
    let (relay, url) = relay_in(clock.home());
    let admin = clock.home();
    create(&admin, &url);
    let token = invite(&admin, &["--tag", "worker"]);
    let host = clock.home();
    boot(&host, "worker", &token);
    admin.until_json(&["fleet", "members"], |list| list["members"][0]["name"] == "worker");
    host.json(&["down"]);
    clock.step_to(31);
    wake(&relay);
    assert!(admin.run(&["fleet", "members"]).stdout.contains(" expired"));
    admin.json(&["fleet", "extend", &token, "--window", "30d"]);
    boot(&host, "worker", &token);
}

#[test]
fn a_new_name_and_new_tags_apply_at_once_and_outlast_the_boot_line() {
    let ward = Ward::new();
    let Ward { admin, token, .. } = &ward;
    let server = join(Home::new(), "server", token);
    let host = join(Home::new(), "worker-1", token);
    expose_echo(&server, &["echo"]);
    set_policy(
        admin,
        "default = 'deny'\n[[rule]]\nfrom = 'tag:gpu'\nto = '*'\nservices = ['echo']",
    );
    assert!(open(&host, "server.research", "echo").is_err());

    admin.json(&["fleet", "retag", "worker-1", "gpu"]);
    admin.json(&["fleet", "rename", "worker-1", "builder"]);
    until_own(&host, "name", &json!("builder"));
    let stream = until("the new tag is allowed", || open(&host, "server.research", "echo"));
    assert_eq!(names(admin), ["builder", "server"]);
    admin.json(&["fleet", "rename", "builder", "mason"]);
    until_own(&host, "name", &json!("mason"));
    assert!(super::echoes(&stream));

    let moved = move_host(&host, Home::new(), "worker-1", token);
    until_own(&moved, "name", &json!("mason"));
    until_own(&moved, "tags", &json!(["gpu"]));
    let stream = until("the moved member is allowed", || open(&moved, "server.research", "echo"));
    admin.json(&["fleet", "retag", "mason", "--none"]);
    until("the stream of the old tag ends", || !super::echoes(&stream));
}

#[test]
fn a_delegate_leaves_and_its_hosts_stay() {
    let ward = Ward::new();
    let admin = &ward.admin;
    let server = join(Home::new(), "server", &ward.token);
    let colleague = Home::new();
    let file = colleague.path("ci.key").display().to_string();
    admin.json(&["fleet", "delegate", "ci", "--to", &file]);
    colleague.json(&["fleet", "import", &file]);
    let theirs = invite(&colleague, &["--tag", "builder"]);
    let running = join(Home::new(), "running", &theirs);
    let away = join(Home::new(), "away", &theirs);
    away.json(&["down"]);

    assert_eq!(admin.json(&["fleet", "revoke", "ci", "--keep-members"])["removed"], json!([]));
    ping(&running, "server.research");
    boot(&away, "away", &theirs);
    ping(&server, "away.research");
    assert_ne!(colleague.run(&["fleet", "remove", "server"]).code, 0);
    let stranger = Home::new();
    stranger.run(&[&["up", "--hostname", "stranger", "--join", &theirs], &LOOPBACK[..]].concat());
    assert_ne!(stranger.run(&["ping", "server.research", "-c", "1"]).code, 0);
    assert_eq!(names(admin), ["away", "running", "server"]);
}

#[test]
fn a_rotation_during_an_outage_waits_and_then_keeps_what_it_had_not_seen() {
    let port = ReservedPort::any();
    let (relay, url) = relay_at(&port, Home::new());
    let admin = Home::new();
    let drive = Home::new();
    let backup = drive.path("keys.json").display().to_string();
    create(&admin, &url);
    admin.json(&["fleet", "relay", "trust"]);
    admin.json(&["key", "backup", &backup]);
    let token = invite(&admin, &["--tag", "worker"]);
    let kept = join(Home::new(), "kept", &token);
    let removed = join(Home::new(), "removed", &token);
    admin.json(&["fleet", "remove", "removed"]);
    until_state(&removed, "removed");

    relay.json(&["down"]);
    let restored = Home::new();
    restored.json(&["key", "restore", &backup]);
    let rotation = restored.run(&["fleet", "rotate", "--yes"]);
    assert!(rotation.stdout.starts_with("signed, not yet published"), "{rotation:?}");
    let _relay = relay_at(&port, relay);
    let newer = invite(&restored, &["--tag", "worker"]);
    let newer = join(Home::new(), "newer", &newer);
    ping(&newer, "kept.research");
    ping(&kept, "newer.research");
    assert_eq!(names(&restored), ["kept", "newer"]);
    assert_ne!(admin.run(&["fleet", "remove", "kept"]).code, 0);
    until_state(&removed, "removed");
}

#[test]
fn absent_members_are_removed_and_an_earlier_policy_returns() {
    let ward = Ward::new();
    let Ward { admin, token, .. } = &ward;
    let present = join(Home::new(), "present", token);
    let absent = join(Home::new(), "absent", token);
    absent.json(&["down"]);
    // The administrator's own agent is stopped too, and must stay.
    boot(admin, "laptop", token);
    until_confirmed(admin);
    admin.json(&["down"]);
    assert_eq!(admin.json(&["fleet", "remove", "--away", "1d"])["removed"], json!([]));
    let change = admin.until_json(&["fleet", "remove", "--away", "2s"], |it| it["changed"] == true);
    assert_eq!(change["removed"], json!([absent.node_id()]));
    assert_eq!(change["warnings"], json!([]));

    set_policy(admin, "default = 'deny'");
    admin.json(&["fleet", "policy", "revert"]);
    ping(&join(Home::new(), "caller", token), "present.research");
    let log = admin.json(&["fleet", "log"]);
    let changes = log["changes"].as_array().unwrap();
    let versions: Vec<_> = changes.iter().filter_map(|it| it["policy_version"].as_u64()).collect();
    assert_eq!(versions, [1, 2, 3]);
    assert!(changes.iter().all(|change| change["signer"] == "fleet key"));
    drop(present);
}

#[test]
fn a_revoked_relay_keeps_its_members_and_confirms_no_more() {
    let ward = Ward::new();
    let Ward { admin, token, relay } = &ward;
    let first = join(Home::new(), "first", token);
    let mut silent = Home::new();
    silent.json(&["config", "set", "audit.keepers", ""]);
    silent = join(silent, "silent", token);
    relay.until_json(&["audit", "history", "--of", &first.node_id()], |log| {
        log["places"][0]["entries"].as_u64() > Some(0)
    });
    assert!(!relay.path("audit-copies").join(silent.node_id()).exists());

    let name = text(&admin.json(&["fleet", "show"])["delegates"][0]["name"]);
    assert_eq!(admin.json(&["fleet", "revoke", &name, "--yes"])["removed"], json!([]));
    let second = Home::new();
    boot(&second, "second", token);
    ping(&second, "first.research");
    assert!(second.run(&["metrics"]).stdout.contains("fleet_confirmed{fleet=\"research\"} 0"));
    admin.json(&["fleet", "relay", "trust"]);
    until_confirmed(&second);
}

#[test]
fn a_new_token_has_the_certificate_of_a_rebuilt_relay() {
    let port = ReservedPort::any();
    let (first, url) = relay_at(&port, Home::new());
    let admin = Home::new();
    admin.json(&[&["up", "--hostname", "laptop", "--relay", &url], &LOOPBACK[..]].concat());
    admin.json(&["fleet", "create", "research"]);
    drop(first);
    let (_second, url) = relay_at(&port, Home::new());
    admin.json(&["restart", "--relay", &url]);
    let host = join(Home::new(), "worker", &invite(&admin, &[]));
    ping(&host, "laptop.research");
}

#[test]
fn a_renewal_counts_although_the_relay_corrects_its_clock_after_the_member() {
    let Some(mut clock) = Clock::new("a relay with a late clock") else { return };
    let Some(mut own_clock) = Clock::new("a member with its own clock") else { return };
    let (relay, url) = relay_in(clock.home());
    let admin = clock.home();
    create(&admin, &url);
    admin.json(&["fleet", "relay", "trust"]);
    let token = invite(&admin, &["--window", "60d"]);
    let early = join(own_clock.home(), "early", &token);
    own_clock.step_to(31);
    wake(&early);
    let is_refused = |line: &str| line.contains("from_the_future") && !line.ends_with(" 0");
    until("the relay refuses a record", || relay.run(&["metrics"]).stdout.lines().any(is_refused));
    clock.step_to(31);
    wake(&relay);
    ping(&join(clock.home(), "caller", &token), "early.research");
}

#[test]
fn hosts_are_confirmed_and_removed_while_one_of_two_relays_is_down() {
    let (first, first_url) = relay();
    let (_second, second_url) = relay();
    let admin = Home::new();
    create(&admin, &first_url);
    admin.json(&["fleet", "relay", "add", &second_url]);
    admin.json(&["fleet", "relay", "trust"]);
    let token = invite(&admin, &[]);
    first.json(&["down"]);

    let host = join(Home::new(), "host", &token);
    assert_eq!(admin.json(&["fleet", "remove", "host", "--yes"])["published"], true);
    until_state(&host, "removed");
}

#[test]
fn a_short_token_leads_to_either_relay_and_to_the_policy() {
    let relays = [relay(), relay()];
    let admin = Home::new();
    create(&admin, &relays[0].1);
    admin.json(&["fleet", "relay", "add", &relays[1].1]);
    admin.json(&["fleet", "relay", "trust"]);
    // A relay that answers much later than the other is not waited for.
    let token = until("the token is short", || {
        let token = invite(&admin, &["--tag", "worker"]);
        if token.len() <= 600 { Ok(token) } else { Err(token.len()) }
    });
    let listed = token.parse::<homing_types::fleet::Token>().unwrap().relays;
    let (first, _) = relays.iter().find(|(_, url)| url.starts_with(&listed[0].url)).unwrap();
    first.json(&["down"]);

    let host = join(Home::new(), "host", &token);
    expose_echo(&host, &["echo"]);
    let caller = Home::new();
    boot(&caller, "caller", &token);
    open(&caller, "host.research", "echo").unwrap();
}

#[test]
fn a_members_ticket_is_short_and_leads_to_it() {
    let (_relay, url) = relay();
    let admin = Home::new();
    create(&admin, &url);
    admin.json(&["fleet", "relay", "trust"]);
    let host = join(Home::new(), "host", &invite(&admin, &[]));
    let info = host.json(&["info"]);
    let ticket = info["ticket"].as_str().unwrap();
    assert!(ticket.len() <= 500, "{ticket}");

    let mut guest = Home::new();
    guest.start(&["--hostname", "guest", "--peer", ticket]);
    guest.json(&["handshake", ticket]);
    host.until_json(&["pending"], |pending| pending["requests"][0].is_object());
    host.json(&["approve", &guest.node_id()]);
    guest.until_ok(&["ping", "host", "-c", "1"]);
}

#[test]
fn a_compaction_adds_no_change_of_relays_to_the_log() {
    let (_relay, url) = relay();
    let admin = Home::new();
    create(&admin, &url);
    let has_change = || super::said(&admin, &["fleet", "log"]).contains("list of relays");
    assert!(has_change());
    admin.json(&["fleet", "compact"]);
    assert!(!has_change());
}

#[test]
fn a_renamed_host_that_moves_while_it_is_removed_boots_after_its_readmission() {
    let Ward { admin, token, .. } = &Ward::new();
    let mut host = join(Home::new(), "old", token);
    let id = host.node_id();
    admin.json(&["fleet", "rename", "old", "new"]);
    until_own(&host, "name", &json!("new"));
    for is_stopped in [false, true] {
        admin.json(&["fleet", "remove", &id, "--yes"]);
        host.json(&["down"]);
        let next = Home::new();
        std::fs::copy(host.path("identity.json"), next.path("identity.json")).unwrap();
        host = next;
        let up = [&["up", "--hostname", "old", "--join", token], &LOOPBACK[..]].concat();
        host.until_error(&up, "not_a_member");
        if is_stopped {
            host.json(&["down"]);
        }
        admin.json(&["fleet", "readmit", &id]);
        if !is_stopped {
            until_state(&host, "member");
        }
        host.json(&up);
        until_own(&host, "name", &json!("new"));
    }
}

#[test]
fn a_stranger_with_a_closed_token_is_not_shown_as_removed() {
    let Ward { admin, token, .. } = &Ward::new();
    admin.json(&["fleet", "close", token]);
    let stranger = Home::new();
    stranger.until_error(&[&["up", "--join", token], &LOOPBACK[..]].concat(), "invitation_invalid");
    until_state(&stranger, "not_member");
}
