//! Commands that are given a tag in place of a peer.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use homing_testing::{WAIT_LIMIT, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, text};
use crate::flow::dns::address_of;
use crate::flow::stream_failures::{expose_echo, signal};
use crate::support::{Home, Running};

const NAMES: [&str; 2] = ["one", "two"];
const CARD: &str = r#"{"name":"worker","url":"http://localhost/","protocolVersion":"0.3.0"}"#;

#[test]
fn a_tag_stands_for_a_member_in_every_command_that_calls_one() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "worker"]);
    let workers = NAMES.map(|name| worker(name, &token));
    let mut caller = Home::new();
    let place = ["--hostname", "caller", "--join", &invite(&fleet.admin, &[])];
    caller.start(&[&place[..], &LOOPBACK, &["--set", "dns.listen=127.0.0.1:0"]].concat());
    for name in NAMES {
        caller.until_ok(&["card", "get", &format!("{name}.research")]);
        caller.until_ok(&["a2a", "call", &format!("{name}.research"), "hello"]);
    }
    caller.until_json(&["status", "tag:worker"], |s| s["peers"].as_array().unwrap().len() == 2);

    check_lookups(&caller, &workers);
    check_refusals(&caller);
    check_forward(&caller);

    let answer = caller.json(&["a2a", "call", "tag:worker", "hello"]);
    assert_eq!(answer["text"], answer["member"]["name"], "{answer}");
    assert_eq!(answer["peer"], "tag:worker");

    check_mcp_session(&caller, &workers);
}

#[test]
fn a_stream_waits_for_a_silent_member_unless_another_can_stand_in() {
    let fleet = Fleet::new();
    let caller = &fleet.admin;
    let token = invite(caller, &["--tag", "worker"]);
    let first = member("one", &token);
    expose_echo(&first);
    until("the tag answers", || caller.run(&["connect", "tag:worker", "echo"]).code == 0);
    let mut command = caller.command(&["connect", "tag:worker", "echo"]);
    let mut call = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut echoes = || {
        let written = call.0.stdin.as_mut().unwrap().write_all(b"x");
        written.and_then(|()| call.0.stdout.as_mut().unwrap().read_exact(&mut [0])).is_ok()
    };
    assert!(echoes());

    signal(&first, Signal::SIGSTOP);
    caller.until_json(&["status", "one.research"], |it| it["peers"][0]["presence"] == "offline");
    assert_ne!(caller.run(&["ping", "one.research"]).code, 0);
    signal(&first, Signal::SIGCONT);
    assert!(echoes());

    let second = member("two", &token);
    expose_echo(&second);
    signal(&first, Signal::SIGSTOP);
    until("the call ends", || call.0.try_wait().unwrap());
    signal(&first, Signal::SIGCONT);
}

fn check_lookups(caller: &Home, workers: &[Home]) {
    let ids: Vec<_> = workers.iter().map(Home::node_id).collect();
    for (command, pointer) in [
        (&["wait", "online", "tag:worker"][..], "/member/node_id"),
        (&["ping", "TAG:Worker.research", "-c", "1"], "/attempts/0/member/node_id"),
        (&["resolve", "tag:worker"], "/node_id"),
        (&["netcheck", "tag:worker"], "/peer/peer/node_id"),
    ] {
        let output = caller.until_ok(command);
        assert!(ids.contains(&text(output.pointer(pointer).unwrap_or(&output))), "{output}");
    }
    let table = caller.run(&["status", "tag:worker", "-o", "table"]).stdout;
    for name in NAMES {
        assert!(table.lines().any(|row| row.starts_with(name)), "{table}");
    }
    let card = caller.run(&["card", "get", "tag:worker"]);
    assert_eq!(card.stdout, CARD, "{card:?}");
    assert!(card.stderr.contains("tag:worker: using "), "{card:?}");
    let urls = caller.json(&["url", "tag:worker", "mcp"]);
    assert_eq!(urls["proxied_url"], "http://mcp.worker.tag.agent.internal/");
    let dns = text(&caller.json(&["info"])["dns"]).parse().unwrap();
    let found = address_of(dns, "mcp.worker.research.tag.agent.internal").to_string();
    assert!(workers.iter().any(|worker| worker.json(&["info"])["address"] == found), "{found}");
}

fn check_refusals(caller: &Home) {
    for command in [
        &["handshake", "tag:worker"][..],
        &["name", "alias", "any", "tag:worker"],
        &["untrust", "tag:worker.research", "--yes"],
        &["attest", "tag:worker"],
    ] {
        let error = caller.failure(command);
        assert!(text(&error["message"]).ends_with("is a tag"), "{error}");
        assert!(text(&error["hint"]).ends_with("--tag worker"), "{error}");
    }
    assert_eq!(caller.failure(&["a2a", "call", "tag:worker", "--task", "t"])["code"], "usage");
    assert_eq!(caller.failure(&["ping", "tag:a_b"])["code"], "usage");
    assert_eq!(caller.failure(&["status", "tag:nobody"])["code"], "not_found");
}

fn check_forward(caller: &Home) {
    let mut command = caller.command(&["forward", "0", "tag:worker:mcp", "--json"]);
    let mut forward = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(forward.0.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    let (local, mut seen) = (text(&next()["local"]), BTreeSet::new());
    until("each member has had a connection", || {
        let mut stream = TcpStream::connect(&local).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        drop(stream);
        assert_eq!(next()["schema"], "homing.forward_connection/v1");
        let name = text(&next()["member"]["name"]);
        assert!(response.contains(&format!("\"text\":\"{name}\"")), "{name}: {response}");
        seen.insert(name);
        seen.len() == NAMES.len()
    });
}

fn check_mcp_session(caller: &Home, workers: &[Home]) {
    let mut command = caller.command(&["mcp", "connect", "tag:worker", "--retry"]);
    let mut bridge = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(bridge.0.stdout.take().unwrap()).lines();
    let mut ask = |id: u32, method: &str| {
        let request = json!({ "jsonrpc": "2.0", "id": id, "method": method });
        writeln!(bridge.0.stdin.as_mut().unwrap(), "{request}").unwrap();
        let response: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        text(response.pointer("/result/parts/0/text").unwrap_or(&response))
    };
    let first = ask(0, "initialize");
    for id in 1..6 {
        assert_eq!(ask(id, "tools/list"), first);
    }
    let holder = NAMES.iter().position(|name| *name == first).unwrap();
    workers[holder].json(&["drain"]);
    assert_eq!(ask(6, "tools/list"), NAMES[1 - holder]);
}

/// Starts a member whose services `mcp` and `a2a` answer with its name.
fn worker(name: &'static str, token: &str) -> Home {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || respond(&stream, name));
        }
    });
    let home = member(name, token);
    for service in ["mcp", "a2a"] {
        home.json(&["expose", &url, "--name", service]);
    }
    home.json(&["api", "/v1/card", "--data", &json!({ "text": CARD }).to_string()]);
    home
}

/// Answers one JSON-RPC request with an A2A message, or with 404 in another member's session.
fn respond(mut stream: &TcpStream, name: &str) -> std::io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let head = head.to_ascii_lowercase();
    let header = |key: &str| head.lines().find_map(|line| line.strip_prefix(key));
    let mut body = vec![0; header("content-length: ").map_or(0, |text| text.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let request: Value = serde_json::from_slice(&body).unwrap_or_default();
    let parts = json!([{ "kind": "text", "text": name }]);
    let message = json!({ "kind": "message", "role": "agent", "messageId": "m", "parts": parts });
    let answer = json!({ "jsonrpc": "2.0", "id": request["id"], "result": message });
    let (status, body) = if header("mcp-session-id: ").is_some_and(|session| session != name) {
        ("404 Not Found", json!({ "jsonrpc": "2.0", "error": { "code": -32001 } }))
    } else {
        ("200 OK", answer)
    };
    let body = body.to_string();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nMcp-Session-Id: {name}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}
