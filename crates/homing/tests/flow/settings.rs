//! Saved flags, restarts and moves, with every hint followed to its result.

use std::process::Command;

use homing_testing::until;
use serde_json::Value;

use crate::support::{Home, agent, establish_trust, finished, relay};

fn up(home: &Home, flags: &[&str]) -> Value {
    home.json(&[&["up", "--listen", "127.0.0.1:0"], flags].concat())
}

fn setting(home: &Home, key: &str) -> Value {
    home.json(&["config", "get", key])
}

#[test]
fn an_agent_keeps_its_settings_through_a_crash_and_a_move() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), Home::new());
    let pid = up(&b, &["--hostname", "Worker.Example.COM", "--relay", &url])["pid"].to_string();
    establish_trust(&a, &b, "worker");
    assert_eq!(b.run(&["expose", "--name", "greet", "--", "echo", "hello"]).code, 0);
    assert!(Command::new("kill").args(["-9", &pid]).status().unwrap().success());
    // A request that reaches the daemon while it dies gets another error, with another hint.
    b.follow_hint(&until("nothing listens", || {
        let done = b.run(&["status", "--json"]);
        done.stderr.contains("the daemon is not running").then(|| done.error())
    }));
    let info = b.json(&["info"]);
    assert!(info["name"] == "worker" && info["relays"][0]["relay"] == url, "{info}");
    assert_eq!(setting(&b, "relays")["origin"], "up");

    b.json(&["down"]);
    let moved = Home::new();
    assert!(
        Command::new("cp").arg("-a").arg(b.path(".")).arg(moved.dir()).status().unwrap().success()
    );
    assert!(!moved.run(&["up"]).stderr.contains("left behind"));
    a.until_ok(&["ping", "worker", "-c", "1"]);
    assert_eq!(a.run(&["connect", "worker", "greet", "--retry"]).stdout, "hello\n");

    let key_only = b.with_same_key().run(&["up", "--listen", "127.0.0.1:0"]).stderr;
    assert!(
        ["left behind", "services.json", "--relay"].iter().all(|text| key_only.contains(text)),
        "{key_only}"
    );
}

#[test]
fn saved_flags_can_be_changed_and_undone() {
    let home = Home::new();
    home.json(&["config", "set", "name", "from-file"]);
    up(&home, &["--hostname", "one", "--set", "dht.enabled=false", "--set", "dht.k=7"]);
    assert!(home.run(&["up"]).stderr.contains("overrides name in config.toml"));
    home.json(&["up", "--hostname", "two"]);
    home.follow_hint(&home.failure(&["dht", "stats"]));
    home.json(&["dht", "stats"]);
    assert_eq!(home.failure(&["restart", "--set", "dht.k=1"])["code"], "config_invalid");
    assert_eq!(home.json(&["info"])["name"], "two", "a bad flag stops nothing");
    assert_eq!(setting(&home, "dht.k")["value"], 7);
    home.json(&["config", "set", "dht.k", "--unset"]);
    assert_eq!(setting(&home, "dht.k")["origin"], "default");
    assert_eq!(
        home.json(&["restart", "--reset", "--listen", "127.0.0.1:0"])["info"]["name"],
        "from-file"
    );
}

#[test]
fn peers_accumulate_and_tickets_may_be_folded() {
    let (home, first, second) = (Home::new(), Home::new(), Home::new());
    let mut tickets = Vec::new();
    for (peer, name) in [(&first, "first"), (&second, "second")] {
        up(peer, &["--hostname", name]);
        peer.json(&["wait", "online"]);
        let ticket = peer.json(&["info"])["ticket"].as_str().unwrap().to_owned();
        up(&home, &["--peer", &format!("> {}\r\n> {}", &ticket[..70], &ticket[70..])]);
        home.until_ok(&["resolve", name]);
        tickets.push(ticket);
    }
    assert_eq!(setting(&home, "peers")["value"], Value::from(tickets));
}

#[test]
fn restart_keeps_variables_and_unsaved_flags() {
    let home = Home::new();
    let mut start = home.command(&["up", "--listen", "127.0.0.1:0"]);
    assert!(start.env("HOMING_NAME", "from-env\r").output().unwrap().status.success());
    assert_eq!(home.json(&["restart"])["info"]["name"], "from-env");

    // This is how `up` spawned the daemon before it saved flags.
    let mut older = Home::new();
    older.start(&["--detached", "--hostname", "older", "--listen", "127.0.0.1:0"]);
    assert_eq!(older.json(&["restart"])["info"]["name"], "older");
    assert_eq!(setting(&older, "name")["origin"], "up");
}

#[test]
fn a_foreground_daemon_restarts_in_place() {
    let mut home = Home::new();
    home.start(&["--listen", "127.0.0.1:0"]);
    let pid = home.json(&["info"])["pid"].clone();
    home.json(&["config", "set", "name", "renamed"]);
    let state = home.json(&["restart"]);
    assert!(state["pid"] == pid && state["info"]["name"] == "renamed", "{state}");
    assert_eq!(setting(&home, "listen")["origin"], "default");
}

#[test]
fn a_failed_start_saves_nothing_and_its_hint_helps() {
    let home = Home::new();
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    home.json(&["config", "set", "listen", &taken.local_addr().unwrap().to_string()]);
    home.follow_hint(&home.failure(&["up", "--hostname", "lost"]));
    assert!(
        setting(&home, "name")["value"].is_null() && setting(&home, "listen")["value"].is_null()
    );

    std::fs::write(home.path("config.toml"), "[dht]\nenabled = \"maybe\"\n").unwrap();
    home.follow_hint(&home.failure(&["up"]));
    home.json(&["config", "validate"]);
}

#[test]
fn misspelt_variables_get_a_warning() {
    let home = Home::new();
    let warning = |name: &str| {
        finished(home.command(&["config", "path"]).env(name, "x").output().unwrap()).stderr
    };
    for (typo, intended) in
        [("RELAY", "RELAYS"), ("HOSTNAME", "NAME"), ("HOEM", "HOME"), ("DHT_ENABLE", "DHT_ENABLED")]
    {
        assert!(
            warning(&format!("HOMING_{typo}")).ends_with(&format!("mean HOMING_{intended}?\n")),
            "{typo}"
        );
    }
    for name in
        ["HOMING_NAME", "HOMING_SERVICE", "HOMING_PORT", "HOMING_SERVICE_HOST", "HOMING_RELAY_PORT"]
    {
        assert_eq!(warning(name), "", "{name}");
    }
}

/// On a busy machine, the daemon can start before `up` first looks.
mod timed {
    use super::*;

    #[test]
    fn a_start_outlives_the_timeout_of_up() {
        let home = Home::new();
        home.json(&["config", "set", "listen", "127.0.0.1:0"]);
        let error = home.failure(&["up", "--hostname", "slow", "--timeout", "1ms"]);
        assert_eq!(error["code"], "timeout");
        home.follow_hint(&error);
        assert_eq!(home.json(&["restart"])["info"]["name"], "slow");
    }
}
