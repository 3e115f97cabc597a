//! Behaviour on a terminal: line width and Ctrl-C.

use std::io::{BufRead, BufReader, Read};

use homing_testing::until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Home, Running, agent, converse_with, establish_trust, finished, relay};

#[test]
fn results_and_errors_fit_80_columns() {
    let (_relay, url) = relay();
    let (a, b) = (agent("a-planner-with-a-rather-long-name", &url), Home::new());
    b.json(&["up", "--hostname", "worker", "--listen", "127.0.0.1:0", "--relay", &url]);
    a.until_ok(&["handshake", "worker", "--reason", &"nightly reports ".repeat(9)]);
    b.until_ok(&["trust", "show", &a.node_id()]);
    let commands = "up,info,status,pending,trust list,config list,audit log,doctor,netcheck,key \
        show,dht stats,dht peers,gossip stats,schema errors,schema operations,schema commands,ping \
        nobody,config set dht.mode ring";
    for command in commands.split(',') {
        let words: Vec<_> = command.split(' ').collect();
        let done = finished(b.command(&words).env("COLUMNS", "80").output().unwrap());
        let text = done.stdout + &done.stderr;
        assert!(
            !text.is_empty() && text.lines().all(|line| line.chars().count() <= 80),
            "{command}:\n{text}"
        );
    }
    let copied = b.command(&["config", "get", "relays"]).env("COLUMNS", "80").output().unwrap();
    assert_eq!(finished(copied).stdout.trim(), url);
}

#[test]
fn a_request_takes_one_row_and_handshake_prints_the_command_that_approves_it() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), agent("worker", &url));
    let advice = until("worker is found", || {
        let done = a.run(&["handshake", "worker", "--reason", "nightly reports"]);
        if done.code == 0 { Ok(done.stderr) } else { Err(done.stderr) }
    });
    b.until_json(&["pending"], |pending| pending["requests"][0].is_object());
    let list = finished(b.command(&["pending"]).env("COLUMNS", "80").output().unwrap()).stdout;
    assert_eq!(list.lines().count(), 2, "{list}");
    let (_, command) = advice.split_once("runs: homing ").expect(&advice);
    let words: Vec<_> = command.lines().next().unwrap().split(' ').collect();
    assert_eq!(b.json(&words)["state"], "mutual");
}

#[test]
fn an_interrupted_ping_prints_its_summary() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), agent("worker", &url));
    establish_trust(&a, &b, "worker");
    a.until_ok(&["ping", "worker", "-c", "1"]);
    let mut ping =
        Running(converse_with(&mut a.command(&["ping", "worker", "-i", "1m", "--timeout", "30s"])));
    let (mut stdout, mut text) = (BufReader::new(ping.0.stdout.take().unwrap()), String::new());
    stdout.read_line(&mut text).unwrap();
    kill(Pid::from_raw(ping.0.id().try_into().unwrap()), Signal::SIGINT).unwrap();
    stdout.read_to_string(&mut text).unwrap();
    assert!(text.contains("1 sent, 1 received"), "{text}");
    assert_eq!(ping.0.wait().unwrap().code(), Some(130));
}
