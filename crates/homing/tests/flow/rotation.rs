//! Replaces, loses, steals and retires the key of a running agent.
//!
//! `HOMING_TEST_THEFT_SIZE` sets the number of agents in the theft, which prints its timings.

use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use homing_testing::load::Load;
use homing_testing::until;
use homing_testing::web::{Client, Server};
use serde_json::Value;

use crate::flow::fleet::{
    expose_echo, invite, open, ping, text, until_members, until_state, wait_until_closed,
};
use crate::flow::roots::{Vault, file, protected};
use crate::support::{Home, agent, establish_trust, listening, relay};

fn flags<'a>(name: &'a str, url: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    [&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", url], more].concat()
}

fn health(home: &Home, code: &str) -> Option<Value> {
    home.until_ok(&["status"])["health"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["code"] == code)
        .cloned()
}

#[track_caller]
pub(super) fn until_health(home: &Home, code: &str) -> Value {
    until(code, || health(home, code))
}

#[track_caller]
fn until_waiting(home: &Home, statements: usize, fleets: usize) -> Value {
    let count = |list: &Value| list.as_array().unwrap().len();
    home.until_json(&["key", "confirm"], |key| {
        (count(&key["statements"]), count(&key["fleets"])) == (statements, fleets)
    })
}

/// Starts the administrator of a new fleet, and returns it with a token.
fn admin(url: &str) -> (Home, String) {
    let admin = agent("admin", url);
    admin.json(&["fleet", "create", "research"]);
    let token = invite(&admin, &[]);
    (admin, token)
}

/// Starts a web server that answers with `name`, and returns it with its `--expose` flag.
fn site(name: &str) -> (Server, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let flag = format!("--expose=web=http://{}", listener.local_addr().unwrap());
    (Server::start(name, listener), flag)
}

fn gateway(home: &Home) -> Client {
    Client::of_gateway(text(&home.until_ok(&["info"])["gateway"]["listen"]).parse().unwrap())
}

#[test]
fn after_a_loss_the_owner_chooses_from_what_peers_return() {
    let (_relay, url) = relay();
    let ((admin, token), (mut lost, vault)) = (admin(&url), protected());
    let epoch = lost.json(&vault.key(&["issue", "--stolen"]))["certificate"]["epoch"].to_string();
    lost.start(&flags("a", &url, &["--join", &token]));
    let [friend, stranger] = ["friend", "stranger"].map(|name| agent(name, &url));
    establish_trust(&friend, &lost, "a");
    establish_trust(&stranger, &lost, "a");
    lost.json(&["approve", "friend", "--allow", "ping", "--service", "mcp", "--tool", "search"]);
    friend.until_json(&["trust", "show", "a"], |trust| trust["limits_by_peer"].is_array());
    ping(&admin, "a.research");
    drop(lost);

    let mut a = Home::new();
    a.json(&vault.key(&["issue", "--renew"]));
    a.start(&flags("a", &url, &[]));
    until_waiting(&a, 2, 1);
    let list = a.run(&["key", "confirm"]).stdout;
    assert!(
        ["friend", "search", "research", "trust revoke"].iter().all(|it| list.contains(it)),
        "{list}"
    );
    until_health(&a, "key_unconfirmed");
    for command in
        [&["trust", "list"][..], &["status", "friend"], &["explain", "friend", "self", "mcp"]]
    {
        assert!(a.run(command).stdout.contains("key confirm"), "{command:?}");
    }
    assert_eq!(a.failure(&["key", "confirm", "friend", "nobody"])["code"], "not_found");
    a.json(&["key", "confirm", "friend", "research"]);
    a.json(&["trust", "revoke", &stranger.node_id(), "--yes"]);
    assert_eq!(health(&a, "key_unconfirmed"), None);
    until_state(&a, "member");
    ping(&friend, "a");
    ping(&admin, "a.research");
    stranger.until_error(&["ping", "a", "-c", "1"], "peer_not_trusted");

    until_health(&a, "key_epoch_missed");
    a.json(&["restart"]);
    assert!(
        text(&until_health(&a, "key_epoch_missed")["text"]).contains(&format!("--epoch {epoch}"))
    );
    drop(a);
    let mut a = Home::new();
    a.json(&vault.key(&["issue", "--renew", "--epoch", &epoch]));
    a.start(&flags("a", &url, &[]));
    a.until_json(&["key", "confirm"], |key| key["fleets"][0].is_object());
    a.json(&["fleet", "leave", "research"]);
    let key = a.json(&["key", "confirm"]);
    assert!(key["fleets"][0].is_null() && key["missed_epoch"].is_null(), "{key}");
}

#[test]
fn a_missed_theft_is_saved_although_nobody_asks_about_the_key() {
    let (_relay, url) = relay();
    let (mut lost, vault) = protected();
    let epoch = lost.json(&vault.key(&["issue", "--stolen"]))["certificate"]["epoch"].to_string();
    lost.start(&flags("a", &url, &[]));
    let friend = agent("friend", &url);
    establish_trust(&friend, &lost, "a");
    drop(lost);

    let mut a = Home::new();
    a.json(&vault.key(&["issue", "--renew"]));
    // No command may reach this run, because reading the key's health also saves the epoch.
    a.spawn(&[&["daemon", "run"], &flags("a", &url, &[])[..]].concat());
    until("the epoch is saved", || a.path("key-epoch").exists());
    a.kill();
    drop(friend);

    a.start(&flags("a", &url, &[]));
    let warning = until_health(&a, "key_epoch_missed");
    assert!(text(&warning["text"]).contains(&format!("--epoch {epoch}")), "{warning}");
}

#[test]
fn a_retirement_is_signed_offline_and_published_by_any_agent() {
    let (relay, url) = relay();
    let ((mut a, vault), mut friend, mut alone) = (protected(), agent("friend", &url), Home::new());
    a.start(&flags("a", &url, &[]));
    establish_trust(&friend, &a, "a");
    assert_eq!(a.failure(&["key", "retire", "--yes"])["code"], "usage");
    assert_eq!(a.failure(&vault.key(&["retire"]))["code"], "usage");
    let saved = file(&alone, "retired");
    assert_eq!(alone.json(&vault.key(&["retire", "--to", &saved]))["told"], 0);
    let publish = ["key", "retire", "--from", &saved, "--yes"];
    alone.start(&["--listen", "127.0.0.1:0"]);
    assert_eq!(alone.failure(&publish)["code"], "no_route");

    friend.json(&publish);
    until_health(&a, "key_retired");
    for command in ["ping", "resolve"] {
        friend.until_error(&[command, "a"], "withdrawn");
    }
    a.kill();
    for command in [vec!["up"], vec!["key", "check"], vault.key(&["issue"])] {
        assert_eq!(a.failure(&command)["code"], "withdrawn");
    }

    // An unprotected agent retires itself, and the relay tells a copy of its key.
    let id = friend.node_id();
    friend.json(&["key", "retire", "--yes"]);
    relay.until_error(&["resolve", &id], "withdrawn");
    friend.json(&["down"]);
    friend.kill();
    friend
        .with_same_key()
        .until_error(&[vec!["up"], flags("friend", &url, &[])].concat(), "withdrawn");
}

#[test]
fn protect_does_not_wait_for_peers_that_are_away() {
    let (_relay, url) = relay();
    let (mut a, vault) = (agent("a", &url), Vault::new());
    establish_trust(&agent("away", &url), &a, "a");
    a.kill();
    assert_eq!(a.json(&vault.protect(&[]))["changed"], true);
    assert_eq!(a.json(&vault.protect(&["--force"]))["changed"], false);
}

#[test]
fn a_program_that_serves_peers_gets_no_secret_of_a_root() {
    let (_relay, url) = relay();
    let (mut a, friend) = (Home::new(), agent("friend", &url));
    a.variables =
        vec![("HOMING_OWNER_SECRET", "owner".into()), ("HOMING_ROOT_PASSPHRASE", "phrase".into())];
    a.start(&flags("a", &url, &[]));
    establish_trust(&friend, &a, "a");
    let script = "echo \"[$HOMING_OWNER_SECRET$HOMING_ROOT_PASSPHRASE]\"";
    assert_eq!(a.run(&["expose", "--name", "exposed", "--", "sh", "-c", script]).code, 0);
    let _listener = listening(&a, &["listened", "--exec", script]);
    for service in ["exposed", "listened"] {
        assert_eq!(
            friend.run(&["connect", "a", service, "--timeout", "30s"]).stdout,
            "[]\n",
            "{service}"
        );
    }
}

mod timed {
    use super::*;

    /// The time from the start of a new key until connected peers have closed the thief's streams.
    const LOCKOUT_MAX: Duration = Duration::from_secs(5);

    /// A fellow member or a pairwise peer of the agent whose key is stolen.
    struct Peer {
        home: Home,
        name: String,
        id: String,
        is_member: bool,
        /// Records the requests that get through to this peer.
        server: Server,
        web: String,
    }

    impl Peer {
        fn join(index: usize, url: &str, token: &str, a: &Home) -> Self {
            let (name, is_member, mut home) =
                (format!("p{index}"), index.is_multiple_of(2), Home::new());
            let (server, web) = site(&name);
            home.start(&flags(
                &name,
                url,
                &[&web, "--join", token][..if is_member { 3 } else { 1 }],
            ));
            if !is_member {
                establish_trust(&home, a, "a");
            }
            expose_echo(&home, &["echo"]);
            Self { id: home.node_id(), home, name, is_member, server, web }
        }

        /// Calls the agent by its name or its ID, and returns who has answered.
        fn call(&self, id: Option<&str>) -> Result<String, String> {
            let name = id.unwrap_or(if self.is_member { "a.research" } else { "a" });
            gateway(&self.home).get(&format!("/@{name}/web/work"))
        }
    }

    /// A returning peer waits only a few seconds for its relay before it admits a working key.
    #[test]
    fn a_new_key_locks_the_thief_out_of_peers_that_are_online_and_those_that_return() {
        let size = std::env::var("HOMING_TEST_THEFT_SIZE").map_or(6, |size| size.parse().unwrap());
        let (_relay, url) = relay();
        let ((admin, token), (mut a, vault)) = (admin(&url), protected());
        let ((_real, real_web), (_fake, fake_web), id) =
            (site("owner"), site("thief"), a.node_id());
        a.start(&flags("a", &url, &["--join", &token, &real_web]));
        a.json(&["publish", "latest", "/v0"]);
        let mut online: Vec<_> =
            (2..size).map(|index| Peer::join(index, &url, &token, &a)).collect();
        until_members(&admin, 2 + online.iter().filter(|peer| peer.is_member).count());
        a.kill();

        let mut thief = a.with_same_key();
        thief.start(&flags("a", &url, &["--join", &token, &fake_web]));
        let mut streams: Vec<UnixStream> = Vec::new();
        for peer in &online {
            until("the thief is taken for the agent", || {
                peer.call(None).is_ok_and(|who| who == "thief")
            });
            streams.push(until("the thief opens a stream", || open(&thief, &peer.id, "echo")));
        }
        let mut offline = online.split_off(online.len() - (size / 2).min(online.len() - 2));
        streams.truncate(online.len());
        for peer in &mut offline {
            peer.home.kill();
        }

        let exposed = a.json(&vault.key(&["issue", "--stolen"]))["exposed"].take();
        let began = Instant::now();
        a.start(&flags("a", &url, &[&real_web]));
        streams.iter().for_each(wait_until_closed);
        println!("{} streams of the thief closed within {:?}", streams.len(), began.elapsed());
        assert!(began.elapsed() < LOCKOUT_MAX);
        let refused = online[1].home.until_error(&["ping", "a", "-c", "1"], "trust_expired");
        assert_eq!(refused["hint"], "on a: homing key confirm");
        assert!(text(&a.failure(&["ping", &online[1].id])["hint"]).ends_with("key confirm"));
        a.json(&["key", "confirm", "--all"]);
        let reaches_owner = |peer: &Peer| {
            for name in [None, Some(id.as_str())] {
                assert_eq!(until("the agent answers", || peer.call(name)), "owner");
            }
        };
        online.iter().for_each(reaches_owner);
        println!("{} connected peers reached the owner within {:?}", online.len(), began.elapsed());
        until_health(&thief, "key_replaced");
        assert_eq!(health(&thief, "identity_in_use"), None);
        assert_eq!(thief.failure(&["ping", &online[0].id])["code"], "key_replaced");
        thief.kill();
        assert_eq!(thief.failure(&["up"])["code"], "key_replaced");

        // The owner is away, so only the relay can warn a peer. Each meets a fresh copy of the key.
        a.kill();
        for peer in &mut offline {
            let (mut copy, began) = (thief.with_same_key(), Instant::now());
            peer.home
                .spawn(&[vec!["daemon", "run"], flags(&peer.name, &url, &[&peer.web])].concat());
            let ticket =
                text(&peer.home.until_json(&["info"], |info| info["ticket"].is_string())["ticket"]);
            copy.spawn(&["daemon", "run", "--listen", "127.0.0.1:0", "--peer", &ticket]);
            until("the thief is turned away", || {
                assert!(gateway(&copy).post(&format!("/@{}/web/work", peer.id), "stolen").is_err());
                health(&copy, "key_replaced")
            });
            assert!(peer.server.processed().is_empty());
            println!("{} refused the thief within {:?} of its start", peer.name, began.elapsed());
        }
        a.start(&flags("a", &url, &[&real_web]));
        offline.iter().for_each(reaches_owner);

        let item =
            |kind: &str| exposed.as_array().unwrap().iter().find(|it| it["kind"] == kind).unwrap();
        assert!(text(&item("reference")["remedy"]).contains("/v0"));
        admin.follow_hint(&serde_json::json!({"hint": item("invitation")["remedy"]}));
        let late = [vec!["up"], flags("late", &url, &["--join", &token])].concat();
        Home::new().until_error(&late, "invitation_invalid");
        ping(&a, "admin.research");
    }

    /// Callers wait only ten seconds for an agent that restarts.
    #[test]
    fn five_rotations_keep_everything_and_fail_no_call() {
        let (_relay, url) = relay();
        let ((admin, token), (server, web)) = (admin(&url), site("a"));
        let (a, friend, vault) = (Home::new(), agent("friend", &url), Vault::new());
        a.json(&[vec!["up"], flags("a", &url, &["--join", &token, &web])].concat());
        establish_trust(&friend, &a, "a");
        friend.json(&["name", "alias", "pal", &a.node_id()]);
        a.json(&["name", "alias", "mate", &friend.node_id()]);
        a.json(&["publish", "latest", "/v0"]);
        let delegation = file(&friend, "delegation");
        a.json(&["ref", "delegate", "latest", "--to", &delegation]);
        let ipns = text(&friend.until_ok(&["resolve", "a/latest"])["ipns"]);
        let log = text(&a.json(&["audit", "history"])["places"][0]["log"]);
        assert_eq!(
            friend.run(&["status"]).stdout.lines().filter(|line| line.contains("back")).count(),
            1
        );
        friend.json(&["key", "backup", "--done"]);
        assert_eq!(health(&friend, "key_not_backed_up"), None);

        let mut load = Load::every(Duration::from_millis(50));
        for (home, name) in [(&friend, "pal"), (&admin, "a.research")] {
            let (mut client, path) = (gateway(home), format!("/@{name}/web/work"));
            until("the service answers", || client.get(&path));
            load.add(name, move |id| client.post(&path, id));
        }
        for round in 0..=5 {
            let key = if round == 0 {
                a.until_ok(&vault.protect(&[]))
            } else {
                a.json(&vault.key(&["issue", "--renew"]))
            };
            assert!(key["restart_needed"] == true && health(&a, "key_not_in_use").is_some());
            assert!(a.run(&["key", "confirm"]).stderr.contains("still uses the old key"));
            a.json(&["restart"]);
            let restarted = Instant::now();
            until("both callers go on", || load.each_has(|call| call.began > restarted));
            friend.until_json(&["resolve", "pal"], |found| {
                found["certificate"] == key["certificate"]
            });
            ping(&a, "mate");
            ping(&a, "admin.research");
        }
        let calls = load.finish();
        let failed: Vec<_> = calls.iter().filter(|call| call.outcome.is_err()).collect();
        assert!(failed.is_empty(), "{failed:#?}");
        assert_eq!(server.processed().len(), calls.len());
        println!(
            "{} calls; the slowest took {:?}",
            calls.len(),
            calls.iter().map(|it| it.ended - it.began).max().unwrap()
        );

        assert!(!a.json(&["status"])["health"].to_string().contains("\"key_"));
        assert_eq!(a.json(&["resolve", "latest"])["value"], "/v0");
        a.json(&["publish", "latest", "/v1"]);
        admin.until_json(&["resolve", "a.research/latest"], |found| {
            found["value"] == "/v1" && found["ipns"] == ipns
        });
        friend.json(&["publish", "latest", "/v2", "--delegation", &delegation]);
        a.json(&["audit", "verify"]);
        let history = a.json(&["audit", "history"]);
        assert!(history["gaps"][0].is_null() && history["problems"][0].is_null(), "{history}");
        assert!(history["places"].as_array().unwrap().iter().all(|place| place["log"] == log));

        a.json(&["support-bundle", "--to", &file(&friend, "bundle")]);
        let bundle = std::fs::read_to_string(friend.path("bundle")).unwrap();
        let key: Value =
            serde_json::from_slice(&std::fs::read(a.path("identity.json")).unwrap()).unwrap();
        for secret in [
            &key["secret_key"],
            &key["working"]["derived_secret"],
            &key["working"]["reference_secret"],
        ] {
            assert!(bundle.contains("working_key") && !bundle.contains(&text(secret)));
        }
    }
}

#[test]
fn a_theft_has_one_remedy_for_a_fleet_key_and_another_for_a_delegate() {
    let (mut agent, vault) = protected();
    agent.start(&["--listen", "127.0.0.1:0"]);
    agent.json(&["fleet", "create", "own"]);
    let owner = Home::new();
    let file = owner.path("ci.json").display().to_string();
    owner.json(&["fleet", "create", "other", "--no-join"]);
    owner.json(&["fleet", "delegate", "ci", "--to", &file]);
    agent.json(&["fleet", "import", &file]);
    agent.kill();
    std::fs::rename(owner.path("fleets/other"), agent.path("fleets/other (copy)")).unwrap();

    let exposed = agent.json(&vault.key(&["issue", "--stolen"]))["exposed"].to_string();
    assert!(exposed.contains("fleet rotate own"), "{exposed}");
    assert!(exposed.contains("fleet revoke ci --fleet other"), "{exposed}");
    assert!(exposed.contains("other (copy)"), "{exposed}");
    assert!(!exposed.contains("fleet rotate other"), "{exposed}");
}
