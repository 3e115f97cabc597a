//! `homing service` as on a Mac, with `python/launchctl.py` in the place of launchd.

use std::net::UdpSocket;

use homing_testing::until;
use serde_json::Value;

use crate::support::{Finished, Home, finished};

/// Runs a command for the agent in `home`, as the user whose directory is `user`.
fn on_mac(home: &Home, user: &Home, args: &[&str]) -> Finished {
    let launchctl = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/launchctl.py");
    let mut command = home.command(args);
    command.env("HOME", user.dir()).env("HOMING_TEST_LAUNCHCTL", launchctl);
    finished(command.output().unwrap())
}

#[test]
fn a_job_follows_install_down_up_and_remove() {
    let (home, user) = (Home::new(), Home::new());
    let json = |args: &[&str]| -> Value {
        let ended = on_mac(&home, &user, &[args, &["--json"]].concat());
        serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{}", ended.stderr))
    };
    let exited_with = |status: &str| {
        until(status, || std::fs::read_to_string(user.path("status")).is_ok_and(|is| is == status));
    };
    let file = user.path("Library/LaunchAgents/homing@a.plist");
    let install = ["service", "install", "--user", "--instance", "a", "--listen", "127.0.0.1:0"];
    let installed = json(&install);
    assert_eq!(installed["file"], file.to_str().unwrap());
    assert_eq!(installed["pid"], home.json(&["info"])["pid"]);
    assert_eq!(json(&install)["changed"], false);

    json(&["down"]);
    exited_with("0");
    assert_eq!(json(&["service", "status"])["state"], "inactive");
    json(&["up"]);
    assert_eq!(json(&["service", "status"])["pid"], home.json(&["info"])["pid"]);

    assert_eq!(json(&["service", "remove"])["changed"], true);
    exited_with("75");
    assert!(!file.exists());
}

#[test]
fn a_job_that_cannot_start_says_why_and_is_removed() {
    let (home, user) = (Home::new(), Home::new());
    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let failed = on_mac(&home, &user, &["service", "install", "--user", "--listen", &address]);
    assert!(failed.stderr.contains("failed to start"), "{}", failed.stderr);
    assert!(failed.stderr.contains(&address), "{}", failed.stderr);
    assert_eq!(user.path("Library/LaunchAgents").read_dir().unwrap().count(), 0);
}

#[test]
fn paths_are_escaped_and_what_launchd_lacks_is_refused() {
    let (home, user) = (Home::new(), Home::new());
    let dir = home.path("a &amp; <b>");
    let service = |args: &[&str]| {
        on_mac(&home, &user, &[&["--home", dir.to_str().unwrap(), "service"], args].concat())
    };
    let printed = service(&["install", "--system", "--print"]).stdout;
    assert!(printed.starts_with("<?xml") && printed.contains("<key>UserName</key>"), "{printed}");
    assert!(printed.contains("/a &amp;amp; &lt;b&gt;</string>"), "{printed}");
    for flag in ["--tun", "--writable=/", "--credential=join=file", "--template"] {
        assert_eq!(service(&["install", "--user", "--print", flag]).code, 2, "{flag}");
    }
    assert_eq!(service(&["install", "--user", "--no-start"]).code, 0);
    assert!(service(&["remove"]).stdout.starts_with("✓ removed"));
}
