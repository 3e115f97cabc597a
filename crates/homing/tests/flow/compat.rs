//! Daemons and relays of an older release together with today's.
//!
//! `cargo xtask compat COMMIT` builds that release and names it in `HOMING_TEST_OLD_BINARY`.

mod grants;
mod issuers;

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::thread;

use homing_testing::{ReservedPort, skip, until};
use serde_json::Value;

use crate::flow::fleet::{self, echoes, expose_echo, invite, open, ping, text, until_refused};
use crate::flow::forward::noise;
use crate::flow::messages::{receive, texts};
use crate::flow::roots::Vault;
use crate::flow::rotation::until_health;
use crate::flow::stream_failures::request_to;
use crate::flow::transfers::Side;
use crate::support::{self, Home, establish_trust, listening, relay_in};

/// The two builds.
struct Builds {
    old: PathBuf,
    new: PathBuf,
}

impl Builds {
    fn find() -> Option<Self> {
        let Some(old) = std::env::var_os("HOMING_TEST_OLD_BINARY") else {
            skip("compat", "it runs through `cargo xtask compat COMMIT`");
            return None;
        };
        Some(Self { old: old.into(), new: support::binary() })
    }

    fn other(&self, home: &Home) -> PathBuf {
        if home.binary == self.old { self.new.clone() } else { self.old.clone() }
    }
}

/// Generates the tests of one scenario: with each build as the relay and as the first agent.
macro_rules! mixed {
    ($scenario:ident: $($name:ident $relay:ident $first:ident),*) => {
        $(#[test]
        fn $name() {
            let Some(builds) = Builds::find() else { return };
            let (_relay, url) = relay_in(Home::of(&builds.$relay));
            $scenario(&builds, &builds.$first, &url);
        })*
    };
}

mixed!(pair:
    an_old_agent_asks_a_new_one_through_an_old_relay old old,
    an_old_agent_asks_a_new_one_through_a_new_relay new old,
    a_new_agent_asks_an_old_one_through_an_old_relay old new,
    a_new_agent_asks_an_old_one_through_a_new_relay new new
);

mixed!(fleet:
    an_old_admin_runs_a_mixed_fleet_on_an_old_relay old old,
    an_old_admin_runs_a_mixed_fleet_on_a_new_relay new old,
    a_new_admin_runs_a_mixed_fleet_on_an_old_relay old new,
    a_new_admin_runs_a_mixed_fleet_on_a_new_relay new new
);

fn pair(builds: &Builds, first: &Path, url: &str) {
    let a = started(Home::of(first), "a", &["--relay", url]);
    let mut b = started(Home::of(&builds.other(&a)), "b", &["--relay", url]);
    establish_trust(&a, &b, "b");
    b.until_ok(&["wait", "trusted", "a", "--timeout", "2m"]);
    for (from, to, name) in [(&a, &b, "b"), (&b, &a, "a")] {
        ping(from, name);
        assert!(is_software_of(to, &from.json(&["status", name])["peers"][0]["software"]));
        streams(from, to, name);
        message(from, to, name);
        file(from, to, name);
        to.json(&["publish", "latest", "/v1"]);
        from.until_json(&["resolve", &format!("{name}/latest")], |found| found["value"] == "/v1");
    }

    println!("the peer moves with only its key: to the same build, to the other one and back");
    for binary in [b.binary.clone(), a.binary.clone(), b.binary.clone()] {
        b = moved(b, &binary, "b", url);
        b.until_ok(&["wait", "trusted", "a", "--timeout", "2m"]);
        ping(&a, "b");
        ping(&b, "a");
    }

    // This follows the moves, because a message that is taken just before one may come again.
    println!("a message waits for a peer that is down");
    b.kill();
    a.json(&["send", "b", "later"]);
    b = started(b, "b", &["--relay", url]);
    assert_eq!(texts(&receive(&b, 1)), ["later"]);

    println!("the old agent is updated in place");
    let (mut old, new, names) =
        if a.binary == builds.old { (a, b, ["a", "b"]) } else { (b, a, ["b", "a"]) };
    expose_echo(&old, &["echo"]);
    expose_echo(&new, &["echo"]);
    old.binary = builds.new.clone();
    let stopped = old.run(&["down"]);
    assert_eq!((stopped.code, stopped.stderr.as_str()), (0, ""));
    old.kill();
    let old = started(old, names[0], &["--relay", url]);
    until("the restored service answers", || open(&new, names[0], "echo"));
    message(&old, &new, names[1]);
    assert_eq!(old.run(&["audit", "verify"]).code, 0);

    println!("each build revokes the other");
    for (owner, peer) in [(&builds.old, &builds.new), (&builds.new, &builds.old)] {
        revocation(owner, peer, url);
    }
}

#[test]
fn a_protected_agent_names_the_old_nodes_and_leaves_them_working() {
    let Some(builds) = Builds::find() else { return };
    if Home::of(&builds.old).run(&["key", "protect", "--help"]).code == 0 {
        return skip("a protected agent", "the old release accepts working keys");
    }
    let [(_relay, url), (old_relay, old_url)] =
        [&builds.new, &builds.old].map(|build| relay_in(Home::of(build)));
    let old = started(Home::of(&builds.old), "old", &["--relay", &url]);
    let new = started(Home::new(), "new", &["--relay", &url]);
    let a = started(Home::new(), "a", &["--relay", &url, "--relay", &old_url]);
    for (asker, owner, name) in [(&old, &a, "a"), (&new, &a, "a"), (&old, &new, "new")] {
        establish_trust(asker, owner, name);
    }
    let (vault, relay) = (Vault::new(), old_relay.node_id()[..10].to_owned());
    until("protect lists both", || {
        let why = text(&a.failure(&vault.protect(&[]))["why"]);
        let is_listed =
            why.contains("peer old: too old") && why.contains(&format!("relay {relay}: too old"));
        if is_listed && why.lines().count() == 2 { Ok(()) } else { Err(why) }
    });
    a.json(&vault.protect(&["--force"]));
    a.json(&["restart"]);
    ping(&new, "a");
    until("the health item names both", || {
        let names = text(&until_health(&a, "key_unsupported")["text"]);
        if names.contains("old") && names.contains(&relay) { Ok(()) } else { Err(names) }
    });
    a.until_error(&["ping", "old", "-c", "1"], "version_incompatible");
    assert_ne!(old.run(&["ping", "a", "-c", "1"]).code, 0);
    ping(&old, "new");
    message(&new, &old, "old");
}

fn revocation(owner: &Path, peer: &Path, url: &str) {
    let (owner, peer) = (Home::of(owner), Home::of(peer));
    let (owner, peer) =
        (started(owner, "owner", &["--relay", url]), started(peer, "peer", &["--relay", url]));
    let id = owner.node_id();
    establish_trust(&peer, &owner, &id);
    expose_echo(&owner, &["echo"]);
    let stream = until("the stream opens", || open(&peer, &id, "echo"));
    owner.json(&["trust", "revoke", &peer.node_id(), "--yes"]);
    fleet::wait_until_closed(&stream);
    until_refused(&peer, &id, "echo", "peer_not_trusted");
}

fn fleet(builds: &Builds, first: &Path, url: &str) {
    if Home::of(&builds.old).run(&["fleet", "--help"]).code != 0 {
        return skip("a mixed fleet", "the old release has no fleets");
    }
    let admin = started(Home::of(first), "admin", &["--relay", url]);
    admin.json(&["fleet", "create", "research"]);
    let token = invite(&admin, &["--tag", "worker"]);
    let names = ["old-1", "new-1", "old-2", "new-2"];
    let mut members = names.map(|name| {
        let binary = if name.starts_with("old") { &builds.old } else { &builds.new };
        let member = started(Home::of(binary), name, &["--join", &token]);
        expose_echo(&member, &["echo", "secret"]);
        member
    });
    let full = |name: &str| format!("{name}.research");

    println!("both builds list every member with its version");
    for lister in &members[..2] {
        lister.until_json(&["fleet", "members"], |list| {
            let listed = list["members"].as_array().unwrap();
            let shows = |home: &Home, row: &Value| {
                row["node_id"] == home.node_id() && is_software_of(home, &row["software"])
            };
            listed.len() == 5
                && members.iter().all(|home| listed.iter().any(|row| shows(home, row)))
        });
    }

    println!("both builds enforce the policy");
    let policy = "default = 'deny'\n[[rule]]\nfrom = 'tag:worker'\nto = 'tag:worker'\nservices = ['echo', 'message']\n";
    fleet::set_policy(&admin, policy);
    for (from, own) in members.iter().zip(names) {
        for (to, name) in members.iter().zip(names).filter(|(_, name)| *name != own) {
            until_refused(from, &full(name), "secret", "policy_denied");
            until("the stream opens", || open(from, &full(name), "echo"));
            message(from, to, &full(name));
        }
    }

    println!("a member of each build moves to the other build with only its key");
    for (member, name) in members.iter_mut().zip(names).skip(2) {
        let binary = builds.other(member);
        *member = moved(std::mem::replace(member, Home::new()), &binary, name, url);
        fleet::until_state(member, "member");
        expose_echo(member, &["echo"]);
    }

    println!("a removal closes the streams of both builds, at both builds");
    let (staying, leaving) = members.split_at(2);
    let streams_of = |from: &Home| {
        [names[0], names[1]].map(|to| until("the stream opens", || open(from, &full(to), "echo")))
    };
    let cut: Vec<_> = leaving.iter().flat_map(streams_of).collect();
    let kept = until("the stream opens", || open(&staying[0], &full(names[1]), "echo"));
    for removed in leaving {
        admin.json(&["fleet", "remove", &removed.node_id()]);
    }
    for stream in &cut {
        fleet::wait_until_closed(stream);
    }
    for removed in leaving {
        fleet::until_state(removed, "removed");
        assert!(staying.iter().all(|member| open(removed, &member.node_id(), "echo").is_err()));
    }
    assert!(echoes(&kept));
    fleet::until_members(&admin, 3);
}

/// The hosts of the fleet that is upgraded: the relay, the administrator and two members.
const HOSTS: [&str; 4] = ["relay", "admin", "one", "two"];

#[test]
fn an_old_fleet_is_upgraded_from_the_relay_down() {
    upgrade([0, 1, 2, 3], ["--window", "60d"]);
}

#[test]
fn an_old_fleet_is_upgraded_from_the_members_up() {
    upgrade([3, 2, 1, 0], ["--expires", "never"]);
}

#[test]
fn an_old_fleet_is_upgraded_from_the_administrator_on() {
    upgrade([1, 2, 0, 3], ["--window", "60d"]);
}

/// Returns the builds if the old one has fleets.
fn builds_with_fleets() -> Option<Builds> {
    let builds = Builds::find()?;
    if Home::of(&builds.old).run(&["fleet", "--help"]).code != 0 {
        skip("a mixed fleet", "the old release has no fleets");
        return None;
    }
    Some(builds)
}

/// Upgrades [`HOSTS`] in the given order, then lets the members outlive their invitation.
fn upgrade(order: [usize; 4], extension: [&str; 2]) {
    let Some(builds) = builds_with_fleets() else { return };
    let port = ReservedPort::any();
    let serve = |home: &mut Home| {
        let place = ["--listen", &port.address().to_string(), "--hostname", "127.0.0.1"];
        home.spawn(&[&["relay", "serve", "--quic-port", "0"], &place[..]].concat());
        text(&home.until_ok(&["info"])["serving_relay"]["relay"])
    };
    let mut hosts = HOSTS.map(|_| Home::of(&builds.old));
    let url = serve(&mut hosts[0]);
    let start = |home: &mut Home, name: &str, token: &[&str]| {
        let flags = ["--hostname", name, "--listen", "127.0.0.1:0"];
        let route = if name == "admin" { &["--relay", url.as_str()][..] } else { token };
        home.start(&[&flags[..], route].concat());
    };
    start(&mut hosts[1], "admin", &[]);
    hosts[1].json(&["fleet", "create", "research"]);
    let token = invite(&hosts[1], &["--tag", "worker"]);
    for (home, name) in hosts.iter_mut().zip(HOSTS).skip(2) {
        start(home, name, &["--join", &token]);
    }
    hosts[1..].iter().for_each(|home| expose_echo(home, &["echo"]));
    call_all_pairs(&hosts, true);

    for index in order {
        println!("{} is upgraded", HOSTS[index]);
        let home = &mut hosts[index];
        home.kill();
        home.binary = builds.new.clone();
        if index == 0 {
            serve(home);
        } else {
            start(home, HOSTS[index], &[]);
        }
        call_all_pairs(&hosts, true);
        call_all_pairs(&hosts, false);
    }

    let id = text(&fleet::until_state(&hosts[2], "member")["membership"]["invitation"]);
    hosts[1].json(&[&["fleet", "extend", &id], &extension[..]].concat());
    for member in &hosts[2..] {
        until("the membership has no end", || {
            let metrics = member.run(&["metrics"]).stdout;
            metrics.contains("\nhoming_fleet_member{fleet=\"research\"} 1")
                && !metrics.contains("\nhoming_fleet_membership_end")
        });
    }
    call_all_pairs(&hosts, false);

    for host in &hosts[1..] {
        host.until_json(&["status"], |status| status["stand_ins"][2].is_object());
    }
    hosts[0].kill();
    hosts[3].kill();
    // Without its relay, it does not come online.
    hosts[3].spawn(&["daemon", "run", "--hostname", HOSTS[3], "--listen", "127.0.0.1:0"]);
    hosts[3].until_ok(&["info"]);
    call_all_pairs(&hosts, true);
}

/// Calls between all agents of [`HOSTS`]. A call may be repeated only after a restart.
fn call_all_pairs(hosts: &[Home], follows_restart: bool) {
    for (from, own) in hosts.iter().zip(HOSTS).skip(1) {
        for name in HOSTS.into_iter().skip(1).filter(|name| *name != own) {
            let call = || open(from, &format!("{name}.research"), "echo");
            if follows_restart {
                until(&format!("{own} calls {name}"), call);
            } else {
                assert_eq!(call().err(), None, "{own} calls {name}");
            }
        }
    }
}

#[test]
fn an_old_member_accepts_confirmed_members_until_they_are_removed_or_revoked() {
    let Some(builds) = builds_with_fleets() else { return };
    let (_relay, url) = relay_in(Home::new());
    let admin = started(Home::new(), "admin", &["--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let old = started(Home::of(&builds.old), "old", &["--join", &invite(&admin, &[])]);
    expose_echo(&old, &["echo"]);
    for verb in ["remove", "revoke"] {
        let token = invite(&admin, &[]);
        let member = started(Home::new(), verb, &["--join", &token]);
        let id = member.node_id();
        fleet::until_confirmed(&member);
        expose_echo(&member, &["echo"]);
        until("the old member is called", || open(&member, "old.research", "echo"));
        until("the old member calls", || open(&old, &format!("{verb}.research"), "echo"));

        admin.json(&["fleet", verb, if verb == "remove" { &id } else { &token }, "--yes"]);
        old.until_json(&["fleet", "members"], |list| !list.to_string().contains(&id));
        until_refused(&old, &id, "echo", "not_a_member");
        assert!(open(&member, &old.node_id(), "echo").is_err());
    }
}

#[test]
fn an_old_member_refuses_the_callers_of_a_rule_with_limits() {
    let Some(builds) = builds_with_fleets() else { return };
    let (_relay, url) = relay_in(Home::new());
    let admin = started(Home::new(), "admin", &["--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let old = started(Home::of(&builds.old), "old", &["--join", &invite(&admin, &[])]);
    for home in [&admin, &old] {
        expose_echo(home, &["echo", "mcp", "slow"]);
    }
    let stream = until("the stream opens", || open(&admin, "old.research", "mcp"));
    fleet::until_members(&admin, 2);
    if text(&admin.json(&["status", "old"])["peers"][0]["software"]).contains("+limits") {
        return skip("limits", "the old release applies them");
    }

    let rule = "[[rule]]\nfrom = '*'\nto = '*'\n";
    let policy = format!(
        "default = 'allow'\n{rule}services = 'mcp'\ntools = 'delete'\naction = 'deny'\n\
         {rule}services = 'slow'\nrate = '1000/s'\n"
    );
    let warnings = fleet::set_policy(&admin, &policy)["warnings"].to_string();
    assert!(warnings.contains("cannot apply tools"), "{warnings}");
    fleet::wait_until_closed(&stream);
    for limited in ["mcp", "slow"] {
        assert!(open(&admin, "old.research", limited).is_err(), "{limited}");
    }
    until("the other service stays open", || open(&admin, "old.research", "echo"));
    until("the old member calls a new one", || open(&old, "admin.research", "slow"));
}

#[test]
fn an_old_build_that_recovers_a_grant_with_limits_leaves_the_service_out() {
    let Some(builds) = Builds::find() else { return };
    if Home::of(&builds.old).run(&["approve", "--help"]).stdout.contains("--tool") {
        return skip("limits", "the old release applies them");
    }
    let (_relay, url) = relay_in(Home::new());
    let owner = started(Home::new(), "owner", &["--relay", &url]);
    let caller = started(Home::new(), "caller", &["--relay", &url]);
    establish_trust(&caller, &owner, "owner");
    owner.json(&["approve", "caller", "--allow", "echo", "--service", "mcp", "--tool", "search"]);
    caller.until_json(&["trust", "show", "owner"], |shown| shown["limits_by_peer"].is_array());

    let owner = moved(owner, &builds.old, "owner", &url);
    expose_echo(&owner, &["echo", "mcp"]);
    until("the service without limits opens", || open(&caller, "owner", "echo"));
    until_refused(&caller, "owner", "mcp", "scope_denied");
}

fn started(mut home: Home, name: &str, flags: &[&str]) -> Home {
    home.start(&[&["--hostname", name, "--listen", "127.0.0.1:0"], flags].concat());
    home
}

/// Kills an agent and starts `binary` in a new home that has only the key.
fn moved(mut home: Home, binary: &Path, name: &str, url: &str) -> Home {
    home.kill();
    let mut next = home.with_same_key();
    next.binary = binary.into();
    started(next, name, &["--relay", url])
}

/// Returns whether `reported` names an agent's version, with any mark after a `+`.
fn is_software_of(home: &Home, reported: &Value) -> bool {
    let software = format!("homing {}", text(&home.json(&["info"])["version"]));
    reported.as_str().and_then(|text| text.split('+').next()) == Some(software.as_str())
}

/// Echoes data over a plain and a resumable stream, and fetches a page through the gateway.
fn streams(from: &Home, to: &Home, name: &str) {
    let data = noise(2_000_000);
    for (service, flags) in [("plain", &[][..]), ("resumed", &["--resume"])] {
        let _listener = listening(to, &[&[service, "--exec", "cat"], flags].concat());
        let mut client =
            Side::command(from, &[&["connect", name, service, "--timeout", "2m"], flags].concat());
        let (mut input, mut echoed) = (client.input.take().unwrap(), Vec::new());
        thread::scope(|scope| {
            let data = &data;
            scope.spawn(move || input.write_all(data).unwrap());
            client.output.read_to_end(&mut echoed).unwrap();
        });
        assert!(echoed == data, "{service}: {} bytes came back", echoed.len());
        assert_eq!(client.exit_code(), Some(0), "{service}");
    }
    std::fs::create_dir(to.path("site")).unwrap();
    std::fs::write(to.path("site/index.html"), "a page").unwrap();
    to.json(&["expose", to.path("site").to_str().unwrap()]);
    // A gateway of 0.3.0 shares its stream from the second request on, if the host offers that.
    for _ in 0..3 {
        let page = request_to(from, "GET", name, "site");
        assert!(page.starts_with("HTTP/1.1 200") && page.contains("a page"), "{page}");
    }
}

fn message(from: &Home, to: &Home, name: &str) {
    from.json(&["send", name, "hello"]);
    assert_eq!(texts(&receive(to, 1)), ["hello"]);
    // The receipt empties the outbox.
    from.until_json(&["outbox"], |outbox| outbox["messages"].as_array().unwrap().is_empty());
}

fn file(from: &Home, to: &Home, name: &str) {
    let data = noise(300_000);
    std::fs::write(from.path("model.bin"), &data).unwrap();
    from.json(&["send", name, "--file", from.path("model.bin").to_str().unwrap()]);
    receive(to, 1);
    until("the file arrives", || {
        std::fs::read(to.path("inbox/model.bin")).is_ok_and(|got| got == data)
    });
}

#[test]
fn an_old_member_refuses_an_invite_only_key_until_it_is_upgraded() {
    let Some(builds) = builds_with_fleets() else { return };
    let (_relay, url) = relay_in(Home::of(&builds.new));
    let boot = |home: &mut Home, name: &str, route: [&str; 2]| {
        home.start(&[&["--hostname", name, "--listen", "127.0.0.1:0"], &route[..]].concat());
    };
    let [mut admin, mut helper] = [(); 2].map(|()| Home::of(&builds.new));
    boot(&mut admin, "admin", ["--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let planner = fleet::inviters::planner(&admin, Home::of(&builds.new));
    let mut old = Home::of(&builds.old);
    boot(&mut old, "old", ["--join", &invite(&admin, &[])]);
    boot(&mut helper, "helper", ["--join", &invite(&planner, &[])]);
    expose_echo(&old, &["echo"]);
    fleet::until_open(&admin, "old.research", "echo");
    ping(&helper, "admin.research");
    if old.run(&["fleet", "delegate", "--help"]).stdout.contains("--invite-only") {
        println!("the old release knows such keys, so it needs no upgrade");
        fleet::until_open(&helper, "old.research", "echo");
        return;
    }
    assert!(open(&helper, "old.research", "echo").is_err());

    let stale = Home::of(&builds.old);
    stale.run(&["fleet", "import", &admin.path("planner.key").display().to_string()]);
    assert_ne!(stale.run(&["fleet", "invite", "research"]).code, 0);
    assert_ne!(admin.run(&["fleet", "rename", "old", "other"]).code, 0);

    old.json(&["down"]);
    old.binary.clone_from(&builds.new);
    boot(&mut old, "old", ["--relay", &url]);
    fleet::until_open(&helper, "old.research", "echo");
}
