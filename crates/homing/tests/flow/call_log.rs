//! `homing calls` and proofs of calls, with real daemons on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::Command;

use homing_testing::until;
use serde_json::{Value, json};

use crate::support::{Home, Running, agent, converse_with, establish_trust, relay};

const UNCLEAN: &str = "the previous run ended without a clean stop";

#[test]
fn a_served_call_is_listed_followed_and_provable_even_after_a_crash() {
    let (_relay, url) = relay();
    let (a, mut b) = (agent("agent-a", &url), agent("agent-b", &url));
    establish_trust(&a, &b, "agent-b");
    assert_eq!(b.run(&["expose", "--name", "payroll", "--", "echo", "hello"]).code, 0);
    let call = || {
        assert_eq!(a.run(&["connect", "agent-b", "payroll", "--timeout", "30s"]).stdout, "hello\n");
    };
    call();
    let first = served(&b, 1).remove(0);
    assert_eq!((&first["peer"], &first["direction"]), (&json!(a.node_id()), &json!("in")));
    assert_eq!(served(&a, 1)[0]["direction"], "out");
    let of_peer = b.json(&["calls", "--peer", "agent-a", "--service", "payroll"]);
    assert_eq!(of_peer["calls"], json!([first]));
    assert_eq!(b.json(&["calls", "--peer", "nobody"])["calls"], json!([]));

    let follow = ["calls", "-f", "--service", "payroll", "--timeout", "120s"];
    let mut follower = Running(converse_with(&mut b.command(&follow)));
    let mut rows = BufReader::new(follower.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(rows.next().unwrap().starts_with("ID "));
    let mut ids = rows.map(|row| row.split(' ').next().unwrap().to_owned());
    assert_eq!(ids.next(), Some(first["id"].to_string()));
    let file = a.path("proof.json").to_str().unwrap().to_owned();
    let proven = b.json(&["calls", "prove", &first["id"].to_string(), "--to", &file]);
    assert_eq!(proven["witnesses"], 1);
    assert_eq!(a.json(&["verify", &file])["call"], first);
    let shown = a.run(&["verify", &file]).stdout;
    assert!(shown.contains("in the batch of audit entry") && !shown.contains("key:"), "{shown}");
    call();
    let second = served(&b, 2).remove(1);
    assert_eq!(ids.next(), Some(second["id"].to_string()));

    assert!(!log(&b).contains(UNCLEAN));
    b.kill();
    let mut notes = BufReader::new(follower.0.stderr.take().unwrap()).lines();
    assert!(notes.next().unwrap().unwrap().contains("waiting for it"));
    // The follower must find the next call in the log.
    let signal = |name: &str| {
        let pid = follower.0.id().to_string();
        assert!(
            Command::new("sh").args(["-c", "kill $0 $1", name, &pid]).status().unwrap().success()
        );
    };
    signal("-STOP");
    let mut narrow = b.command(&["calls", "--service", "payroll"]);
    let narrow = String::from_utf8(narrow.env("COLUMNS", "80").output().unwrap().stdout).unwrap();
    assert_eq!(narrow.lines().count(), 3, "a heading and one row each: {narrow}");
    let mut blocks = b.command(&["calls", "--service", "payroll"]);
    let blocks = String::from_utf8(blocks.env("COLUMNS", "40").output().unwrap().stdout).unwrap();
    assert!(!blocks.contains('…'), "a block has room for whole texts: {blocks}");
    b.start(&["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url]);
    assert!(log(&b).lines().any(|line| line.contains(UNCLEAN) && line.contains("WARN")));
    a.until_ok(&["ping", "agent-b", "--count", "1"]);
    call();
    let third = served(&b, 3).remove(2);
    signal("-CONT");
    assert_eq!(ids.next(), Some(third["id"].to_string()));
    call();
    assert_eq!(ids.next(), Some(served(&b, 4)[3]["id"].to_string()));

    b.until_ok(&["calls", "prove", &second["id"].to_string(), "--to", &file]);
    let verified = a.json(&["verify", &file]);
    assert_eq!((&verified["call"], &verified["owner"]), (&second, &json!(b.node_id())));
    let proof = std::fs::read_to_string(&file).unwrap();
    for (from, to) in [("payroll", "weather"), ("\"salt\"", "\"call\": 1, \"salt\"")] {
        std::fs::write(&file, proof.replace(from, to)).unwrap();
        assert_eq!(a.failure(&["verify", &file])["code"], "audit_chain_broken", "{to}");
    }
    assert_eq!(b.failure(&["calls", "prove", "999999999"])["code"], "not_found");
    b.json(&["audit", "verify"]);

    b.json(&["down"]);
    b.kill();
    b.start(&["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url]);
    assert!(!log(&b).contains(UNCLEAN));
}

/// `mcp connect` closes a response at the event that has its result.
#[test]
fn a_client_that_closes_before_the_end_of_an_answered_response_has_not_failed() {
    let (_relay, url) = relay();
    let a = agent("agent-a", &url);
    let b = agent("agent-b", &url);
    establish_trust(&a, &b, "agent-b");
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    b.json(&["expose", &server.local_addr().unwrap().to_string(), "--name", "payroll", "--http"]);
    let read_until = |stream: &mut dyn BufRead, wanted: &str| {
        assert!(stream.lines().any(|line| line.unwrap() == wanted), "no line {wanted:?}");
    };

    let mut client = UnixStream::connect(a.path("homing.sock")).unwrap();
    let upgrade = "POST /v1/connect?peer=agent-b&service=payroll HTTP/1.1\r\nHost: homing\r\n\
                   Connection: Upgrade\r\nUpgrade: homing-stream\r\n\r\n";
    client.write_all(upgrade.as_bytes()).unwrap();
    read_until(&mut BufReader::new(&client), "");
    client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    // `expose` probes its target with an empty connection.
    let has_request = |stream: &TcpStream| BufReader::new(stream).lines().next().is_some();
    let mut response = server.incoming().map(Result::unwrap).find(has_request).unwrap();
    let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n7\r\nresult\n\r\n";
    response.write_all(head.as_bytes()).unwrap();
    read_until(&mut BufReader::new(&client), "result");
    // This makes the daemon's next write fail, whichever end it hears from first.
    client.shutdown(Shutdown::Read).unwrap();
    response.write_all(b"0\r\n\r\n").unwrap();
    a.until_json(&["calls"], |list| list["calls"].to_string().contains("\"http\""));
    drop(client);

    let outcomes: Vec<_> = served(&a, 2).iter().map(|call| call["outcome"].clone()).collect();
    assert_eq!(outcomes, ["ok", "ok"]);
}

fn log(home: &Home) -> String {
    std::fs::read_to_string(home.path("run.log")).unwrap()
}

/// Waits until an agent has recorded `count` calls of the service.
fn served(home: &Home, count: usize) -> Vec<Value> {
    until("the calls are recorded", || {
        let list = home.json(&["calls", "--service", "payroll"]);
        let calls = list["calls"].as_array().unwrap().clone();
        if calls.len() == count { Ok(calls) } else { Err(list) }
    })
}
