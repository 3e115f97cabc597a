//! Tests daemons that stop with the programs that use them.

use std::process::Command;

use homing_testing::until;
use serde_json::Value;

use crate::support::{Home, Running};

const UP: [&str; 3] = ["up", "--listen", "127.0.0.1:0"];

/// Starts a program that does nothing, and returns it with its process ID.
fn program() -> (Running, String) {
    let child = Command::new("sleep").arg("600").spawn().unwrap();
    let pid = child.id().to_string();
    (Running(child), pid)
}

fn up(home: &Home, flags: &[&str]) -> Value {
    home.json(&[&UP, flags].concat())
}

fn until_stopped(home: &Home) {
    home.until_json(&["daemon", "status"], |status| status["running"] == false);
}

#[test]
fn a_daemon_outlives_a_restart_and_all_but_its_last_owner() {
    let home = Home::new();
    let ((first, first_pid), (mut second, second_pid)) = (program(), program());
    up(&home, &["--stop-with", &first_pid, "--temporary"]);
    assert_eq!(up(&home, &["--stop-with", &second_pid, "--temporary"])["changed"], false);
    let key = home.node_id();
    let info = home.run(&["info"]).stdout;
    assert!(info.contains("(temporary)") && !info.contains("backup"), "{info}");
    home.json(&["restart"]);
    drop(first);
    home.json(&["restart"]);
    assert_eq!(home.json(&["info"])["node_id"], key);

    // Nobody waits for it, so it stays a zombie.
    second.0.kill().unwrap();
    until("the home is deleted", || (!home.dir().exists()).then_some(()).ok_or("it is there"));
}

#[test]
fn a_lasting_home_keeps_its_files_and_forgets_its_owner() {
    let home = Home::new();
    let (owner, pid) = program();
    let key = up(&home, &["--stop-with", &pid])["info"]["node_id"].take();
    drop(owner);
    until_stopped(&home);
    assert_eq!(home.failure(&["up", "--stop-with", &pid])["code"], "not_found");

    let (_owner, pid) = program();
    assert_eq!(home.failure(&["up", "--stop-with", &pid, "--temporary"])["code"], "already_exists");
    assert_eq!(up(&home, &[])["info"]["node_id"], key);
    let error = home.failure(&["up", "--stop-with", &pid]);
    assert_eq!(error["message"], "the daemon is running with different settings", "{error}");
    assert!(!error["hint"].as_str().unwrap().contains("restart --stop-with"), "{error}");
    let install = ["service", "install", "--print", "--stop-with", &pid];
    assert_eq!(home.failure(&install)["code"], "usage");
}

#[test]
fn a_temporary_home_is_deleted_after_a_failed_start_and_spares_the_key() {
    let (home, keys) = (Home::new(), Home::new());
    let (_owner, pid) = program();
    let flags = ["--stop-with", &pid, "--temporary"];
    home.failure(&[&UP[..], &flags, &["--join", "garbage"]].concat());
    assert!(!home.dir().exists());

    keys.json(&["key", "init"]);
    let key = keys.path("identity.json").display().to_string();
    let started = up(&home, &[&flags[..], &["--identity", &key]].concat());
    home.json(&["down"]);
    until("the home is deleted", || (!home.dir().exists()).then_some(()).ok_or("it is there"));
    assert_eq!(started["info"]["node_id"], keys.node_id());
}
