//! The ways to pass a token, its limits, and relays that admit by fleet.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use homing_testing::until;
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, ping, text, until_health, until_state, write};
use crate::support::{Home, Running, finished};

#[test]
fn a_token_works_from_every_source_and_leaves_no_trace() {
    let mut admin = Home::new();
    let created = admin.run(&["fleet", "create", "research"]);
    assert!(created.code == 0 && created.stderr.contains("Start this agent"), "{created:?}");
    admin.start(&[&["--hostname", "laptop"], &LOOPBACK[..]].concat());
    let token = invite(&admin, &["--tag", "worker"]);
    let file = write(&admin, "join", &format!("\u{feff}{token}\r\n"));
    let credentials = admin.dir().to_str().unwrap();
    let chat = format!(
        "Here it is:\n> ```text\n> “{}\n> {}”\n> ```\nhave fun",
        &token[..70],
        &token[70..]
    );
    let sources: [(&[&str], _); 5] = [
        (&["--join", &chat], None),
        (&["--join", &token], None),
        (&["--join", &file], None),
        (&[], Some(("HOMING_JOIN", token.as_str()))),
        (&[], Some(("CREDENTIALS_DIRECTORY", credentials))),
    ];
    for (flags, variable) in sources {
        let home = Home::new();
        let start = |verb| {
            let mut command = home.command(&[&[verb, "--json"], flags, &LOOPBACK].concat());
            let done = finished(command.envs(variable).output().unwrap());
            serde_json::from_str::<Value>(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"))
        };
        let (first, second) = (start("up"), start("restart"));
        let log = std::fs::read_to_string(home.path("daemon.log")).unwrap();
        assert_eq!(log.matches("joining a fleet").count(), 2, "one join per start: {log}");
        assert_eq!(first["fleet"]["membership"]["tags"], json!(["worker"]));
        for field in ["invitation", "since", "tags"] {
            assert_eq!(first["fleet"]["membership"][field], second["fleet"]["membership"][field]);
        }
        ping(&home, "laptop.research");
        let mut grep = Command::new("grep");
        grep.args(["-rl", &token[..60], &format!("/proc/{}/cmdline", second["pid"])]);
        assert_eq!(finished(grep.arg(home.dir()).output().unwrap()).stdout, "");
        if variable.is_some() {
            home.json(&["fleet", "leave"]);
            start("restart");
            assert_eq!(home.json(&["fleet", "list"])["fleets"], json!([]));
        }
    }

    let two = format!("{token}\n{}", invite(&admin, &[]));
    for damaged in [&token[..token.len() - 9], &token[3..], two.as_str()] {
        let error = Home::new().failure(&["up", "--join", damaged]);
        assert!(error["code"] == "usage" && !error.to_string().contains(&token[20..60]), "{error}");
    }
}

#[test]
fn of_two_tokens_the_one_issued_later_is_newer_even_if_it_expires_first() {
    let mut admin = Home::new();
    admin.json(&["fleet", "create", "research"]);
    admin.start(&[&["--hostname", "laptop"], &LOOPBACK[..]].concat());
    let old = invite(&admin, &["--tag", "old"]);
    let (worker, new) = (Home::new(), invite(&admin, &["--tag", "new", "--expires", "1d"]));
    worker.json(&[&["up", "--join", &new], &LOOPBACK[..]].concat());
    let tags = || worker.json(&["fleet", "list"])["fleets"][0]["membership"]["tags"].clone();
    let routes = || std::fs::read_to_string(worker.path("fleet-routes.json")).unwrap();
    let before = routes();
    let commands: [&[&str]; 5] = [
        &["up"],
        &["restart"],
        &["up", "--join", &old],
        &["restart", "--join", &old],
        &["fleet", "join", &old],
    ];
    for args in commands {
        let done = finished(worker.command(args).env("HOMING_JOIN", &old).output().unwrap());
        assert!(done.code == 0 && done.stderr.contains("the token was ignored"), "{done:?}");
        assert_eq!((tags(), &routes()), (json!(["new"]), &before));
    }
}

#[test]
fn a_token_can_be_used_up_and_revoked_with_its_members() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--uses", "1"]);
    let mut first = member("first", &token);
    ping(&first, "laptop.research");
    let second = Home::new();
    let refused = second
        .until_error(&[&["up", "--join", &token], &LOOPBACK[..]].concat(), "invitation_invalid");
    assert!(text(&refused["why"]).contains("use limit"), "{refused}");
    assert_eq!(admin.json(&["fleet", "show"])["invitations"][1]["used"], 1);

    assert_eq!(admin.json(&["fleet", "revoke", &token])["removed"], json!([first.node_id()]));
    until_state(&first, "removed");
    first.kill();
    first.start(&[&["--hostname", "first", "--join", &token], &LOOPBACK[..]].concat());
    until_health(&first, "fleet_membership_ended");
    first.until_error(&["ping", "laptop.research", "-c", "1"], "invitation_invalid");
    first.json(&["fleet", "join", &invite(admin, &[])]);
    ping(admin, "first.research");
}

#[test]
fn a_relay_admits_only_current_members_of_its_fleet() {
    let (relay, mut admin, mut stranger) = (Home::new(), Home::new(), Home::new());
    let id = text(&admin.json(&["fleet", "create", "research"])["id"]);
    let mut command =
        relay.command(&["relay", "serve", "--json", "--fleet", &id, "--quic-port", "0"]);
    command.args(LOOPBACK).env("HOMING_LISTEN", LOOPBACK[1]).stdout(Stdio::piped());
    let mut server = Running(command.spawn().unwrap());
    let line = BufReader::new(server.0.stdout.as_mut().unwrap()).lines().next().unwrap();
    let ready: Value = serde_json::from_str(&line.unwrap()).unwrap();
    assert_eq!((&ready["access"], &ready["fleets"]), (&json!("fleet"), &json!([id])));
    let url = text(&ready["relay"]);

    stranger.spawn(&[&["daemon", "run", "--relay", &url], &LOOPBACK[..]].concat());
    admin.start(&[&["--relay", &url], &LOOPBACK[..]].concat());
    let worker = member("worker", &invite(&admin, &[]));
    ping(&admin, "worker.research");
    admin.json(&["fleet", "remove", "worker"]);
    until_health(&stranger, "admits only members of fleet");
    until_health(&worker, "admits only members of fleet");
    let token = invite(&admin, &[]);
    admin.until_ok(&["fleet", "close", &token]);
    let refused = until("a join reports the relay's refusal", || {
        let late = Home::new();
        let start = late.run(&[&["up", "--join", &token], &LOOPBACK[..]].concat());
        (start.code == 5).then_some(start.stderr)
    });
    assert!(refused.contains("closed to new members"), "{refused}");
}

#[test]
fn a_token_is_read_from_standard_input_that_is_a_socket() {
    let fleet = Fleet::new();
    let (mut ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
    ours.write_all(invite(&fleet.admin, &[]).as_bytes()).unwrap();
    drop(ours);
    let host = Home::new();
    let mut up = host.command(&["up", "--join", "-", "--listen", "127.0.0.1:0"]);
    let output = up.stdin(std::os::fd::OwnedFd::from(theirs)).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    until_state(&host, "member");
}
