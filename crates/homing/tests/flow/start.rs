//! Starting and stopping one real daemon.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use homing_testing::until;

use crate::support::{Home, Running, converse_with};

#[test]
fn start_is_idempotent_and_stop_too() {
    let home = Home::new();
    let first =
        home.json(&["daemon", "start", "--hostname", "my-agent", "--listen", "127.0.0.1:0"]);
    assert_eq!((&first["changed"], &first["running"]), (&true.into(), &true.into()));
    let again = home.json(&["up", "--hostname", "my-agent"]);
    assert_eq!((&again["changed"], &again["pid"]), (&false.into(), &first["pid"]));
    assert!(home.run(&["daemon", "start"]).stdout.starts_with("unchanged: daemon running"));

    let info = home.json(&["info"]);
    assert_eq!(info["schema"], "homing.info/v1");
    assert_eq!((&info["name"], &info["pid"]), (&"my-agent".into(), &first["pid"]));
    assert_eq!(home.run(&["daemon", "status", "--check"]).code, 0);

    assert_eq!(home.json(&["down"])["changed"], true);
    assert_eq!(home.json(&["down"])["changed"], false);
    assert_eq!(home.run(&["daemon", "status", "--check"]).code, 4);
}

#[test]
fn a_dry_run_names_the_flags_that_differ_from_the_running_daemon() {
    let home = Home::new();
    home.json(&["up", "--hostname", "one", "--listen", "127.0.0.1:0"]);
    for (flag, reason) in [
        ("--hostname=two", "its name is one, not two"),
        ("--set=dht.enabled=false", "its dht.enabled is true, not false"),
        ("--listen=127.0.0.1:49999", "its listen is 127.0.0.1:0, not 127.0.0.1:49999"),
        ("--tun", "its tun.enabled is false, not true"),
    ] {
        let plan = home.json(&["up", flag, "--dry-run"]);
        assert_eq!(plan["changes"][0], format!("restart the daemon, because {reason}"));
    }
    for flag in ["--set=dht.k=20", "--listen=127.0.0.1:0"] {
        assert_eq!(home.json(&["up", flag])["changed"], false);
    }

    let error = home.failure(&["up", "--set", "dht.enbled=false"]);
    assert!(error["message"].as_str().unwrap().contains("did you mean dht.enabled?"), "{error}");
    assert_eq!(home.failure(&["daemon", "run"])["code"], "already_exists");
    assert_eq!(home.json(&["info"])["name"], "one");
}

#[test]
fn an_unresponsive_daemon_is_detected() {
    let home = Home::new();
    let pid = home.json(&["up", "--listen", "127.0.0.1:0"])["pid"].to_string();
    let signal = |name: &str| {
        let sent = std::process::Command::new("kill").args([name, &pid]).status();
        assert!(sent.unwrap().success(), "kill {name} {pid}");
    };
    signal("-STOP");
    let error = home.failure(&["status"]);
    signal("-CONT");
    assert_eq!((&error["code"], &error["exit"]), (&"timeout".into(), &6.into()), "{error}");
    assert_eq!(error["message"], "the daemon is not responding");
    assert!(error["hint"].as_str().unwrap().contains("daemon.pid"), "{error}");
    assert_eq!(home.run(&["status"]).code, 0, "what was only held up goes on");
}

#[test]
fn the_key_is_the_address_wherever_it_runs() {
    let first = Home::new();
    let here = first.json(&["up", "--listen", "127.0.0.1:0"])["info"].clone();
    first.json(&["down"]);
    let second = first.with_same_key();
    let there = second.json(&["up", "--listen", "127.0.0.1:0"])["info"].clone();
    assert_eq!((&here["address"], &here["node_id"]), (&there["address"], &there["node_id"]));
    assert_ne!(here["instance"], there["instance"]);
    assert!(here["address"].as_str().unwrap().starts_with("fd"));
}

#[test]
fn a_failed_start_tells_its_reason_at_once_and_leaves_nothing_running() {
    let home = Home::new();
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap().to_string();
    // The command must not wait for this timeout.
    let mut up = home.command(&["up", "--listen", &listen, "--timeout", "1h", "--json"]);
    let mut up = Running(converse_with(&mut up));
    assert_eq!(until("the command exits", || up.0.try_wait().unwrap()).code(), Some(10));
    let stderr = std::io::read_to_string(up.0.stderr.take().unwrap()).unwrap();
    let error: serde_json::Value = serde_json::from_str(stderr.lines().last().unwrap()).unwrap();
    assert_eq!((&error["code"], &error["exit"]), (&"port_in_use".into(), &10.into()));
    assert_eq!(home.json(&["daemon", "status"])["running"], false);
    home.json(&["up", "--listen", "127.0.0.1:0"]);
}

#[test]
fn an_unknown_peer_is_not_found_and_a_raw_request_answers_as_the_command() {
    let home = Home::new();
    home.json(&["up", "--listen", "127.0.0.1:0"]);
    let error = home.failure(&["ping", "nobody"]);
    assert_eq!((&error["code"], &error["exit"]), (&"not_found".into(), &3.into()));
    let raw = home.run(&["api", "GET", "/v1/version"]);
    assert!(raw.stdout.contains("homing.version/v1"), "{raw:?}");
    assert_eq!(home.failure(&["api", "/v1/nonsense"])["code"], "usage");
}

#[test]
fn a_setting_takes_effect_with_the_next_up() {
    let home = Home::new();
    home.json(&["up", "--listen", "127.0.0.1:0"]);
    assert!(!home.run(&["up"]).stderr.contains("note:"));
    home.json(&["config", "set", "dns.listen", "127.0.0.1:55399"]);
    // The resolver files are printed with a note that the server is not running yet.
    let setup = home.run(&["dns", "setup", "--print"]);
    assert!(
        setup.code == 0 && setup.stderr.contains("nothing is listening on 127.0.0.1:55399 yet")
    );

    home.json(&["config", "set", "dns.listen", "127.0.0.1:0"]);
    let again = home.run(&["up"]);
    assert!(again.stderr.contains("because the setting dns.listen has changed"), "{again:?}");
}

#[test]
fn a_relay_warns_if_it_has_found_only_a_private_address() {
    for (host, warns) in [(&[][..], true), (&["--hostname", "127.0.0.1"], false)] {
        let home = Home::new();
        let place = ["relay", "serve", "--listen", "127.0.0.1:0", "--quic-port", "0"];
        let mut command = home.command(&[&place, host].concat());
        let mut relay =
            Running(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        let lines = BufReader::new(relay.0.stderr.take().unwrap()).lines().map_while(Result::ok);
        let said: Vec<_> = lines.take_while(|line| !line.contains("agents use it with")).collect();
        assert_eq!(said.iter().any(|line| line.contains("add --hostname")), warns, "{said:?}");
    }
}

#[test]
fn a_relay_applies_its_flags() {
    let mut home = Home::new();
    let place = ["relay", "serve", "--listen", "127.0.0.1:0", "--quic-port", "0"];
    let (host, id) = (["--hostname", "127.0.0.1"], "5".repeat(64));
    let nowhere = home.path("no.pem").to_str().unwrap().to_owned();
    let cert = ["--cert", &nowhere, "--key", &nowhere];
    let error = home.failure(&[place.as_slice(), &host, &cert].concat());
    assert!(error.to_string().contains("no.pem"), "{error}");
    assert_eq!(home.failure(&[place.as_slice(), &["--cert", &nowhere]].concat())["code"], "usage");

    let limits = ["--allow", id.as_str(), "--rate", "100000"];
    home.spawn(&[place.as_slice(), &host, &limits].concat());
    home.until_ok(&["info"]);
    let config: serde_json::Value =
        serde_json::from_str(&home.run(&["api", "/v1/config"]).stdout).unwrap();
    let value = |key: &str| {
        let all = config["values"].as_array().unwrap();
        all.iter().find(|v| v["key"] == key).unwrap()["value"].to_string()
    };
    assert_eq!(value("relay.access"), "\"allow\"");
    assert!(value("relay.allow").contains(&id));
    assert!(value("relay.rate_limit_bytes_per_second").contains("100000"));
    // The relay refuses agents that are not on its list.
    let url = home.json(&["info"])["serving_relay"]["relay"].as_str().unwrap().to_owned();
    let mut stranger = Home::new();
    stranger.spawn(&["daemon", "run", "--listen", "127.0.0.1:0", "--relay", &url]);
    stranger.until_ok(&["info"]);
    stranger.until_json(&["netcheck"], |check| {
        assert_ne!(check["relays"][0]["connected"], true, "{check}");
        check["relays"][0]["error"].is_string()
    });
}
