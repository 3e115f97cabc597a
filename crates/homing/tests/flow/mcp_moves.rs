//! `mcp connect` and `a2a call` while their host drains, restarts or is replaced.

use std::collections::BTreeSet;
use std::process::Stdio;

use homing_testing::until;
use serde_json::{Value, json};

use crate::flow::mcp::pair;
use crate::flow::mcp_transports::{Client, Server, connect, event, request, result};
use crate::flow::python::script;
use crate::support::{Home, finished};

/// The daemon serves a command over HTTP too, so one server covers both transports.
const TRANSPORTS: [&[&str]; 2] = [&["--retry"], &["--retry", "--http"]];
const JSON: &str = "200 OK\r\ncontent-type: application/json";

fn expose_worker(host: &Home, flags: &[&str]) {
    let worker = script("mcp_worker.py");
    let command = ["--", "python3", worker.to_str().unwrap()];
    assert_eq!(host.run(&[&["mcp", "expose"], flags, &command].concat()).code, 0);
}

fn open_session(caller: &Home, flags: &[&str]) -> Client {
    let mut client = Client::start(caller, &[&["connect", "agent-b"], flags].concat());
    client.send_handshake();
    assert!(client.receive()["result"].is_object());
    client
}

fn call(id: u32, tool: &str) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": tool } })
}

fn exchange(client: &mut Client, message: Value) -> Value {
    client.send(message);
    let received = client.receive();
    assert!(received["error"].is_null() && received["result"]["isError"].is_null(), "{received}");
    received
}

/// Returns what continues the work that a server's message announces.
fn continuation(received: &Value) -> Option<Value> {
    let result = &received["result"];
    let mut next = json!({ "jsonrpc": "2.0", "id": received["id"] });
    if received["method"].is_string() {
        next["result"] = json!({ "action": "accept" });
    } else if result["status"] == "working" {
        next["method"] = "tasks/get".into();
        next["params"] = json!({ "taskId": result["taskId"] });
    } else {
        next["method"] = "tools/call".into();
        next["params"] = json!({ "name": "rounds", "requestState": result.get("requestState")? });
    }
    Some(next)
}

fn begin_work(client: &mut Client, first_id: u32) -> Vec<Value> {
    let calls = (first_id..).zip(["ask", "rounds", "task"]);
    calls.map(|(id, tool)| exchange(client, call(id, tool))).collect()
}

fn finish_work(client: &mut Client, begun: &[Value], pid: &Value) {
    for work in begun {
        assert_eq!(exchange(client, continuation(work).unwrap())["result"]["pid"], *pid, "{work}");
    }
}

fn pid(client: &mut Client) -> Value {
    exchange(client, call(99, "plain"))["result"]["pid"].take()
}

#[test]
fn new_calls_go_to_the_successor_while_work_finishes_at_the_old_host() {
    let (_relay, caller, host, url) = pair();
    expose_worker(&host, &[]);
    let sessions = TRANSPORTS.map(|flags| {
        let mut client = open_session(&caller, flags);
        let old = pid(&mut client);
        let begun = begin_work(&mut client, 1);
        (client, old, begun)
    });
    let mut next = host.with_same_key();
    let service = format!("mcp=-- python3 '{}'", script("mcp_worker.py").display());
    let place = ["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url];
    next.start(&[&["--takeover", "--expose", &service], &place[..]].concat());
    for (mut client, old, begun) in sessions {
        let new = until("the successor answers", || Some(pid(&mut client)).filter(|it| *it != old));
        let later = begin_work(&mut client, 4);
        finish_work(&mut client, &begun, &old);
        finish_work(&mut client, &later, &new);
    }
    assert_eq!(host.json(&["down"])["cut"], 0);
}

#[test]
fn overlapping_work_without_pause_neither_fails_nor_holds_up_a_restart() {
    let (_relay, caller, host, _) = pair();
    expose_worker(&host, &[]);
    for flags in TRANSPORTS {
        let mut client = open_session(&caller, flags);
        let mut calls = (1..).zip(["plain", "ask", "rounds", "task"].into_iter().cycle());
        let mut next_call = || calls.next().map(|(id, tool)| call(id, tool)).unwrap();
        for _ in 0..8 {
            client.send(next_call());
        }
        std::thread::scope(|scope| {
            let restart = scope.spawn(|| host.json(&["restart", "--grace", "10m"]));
            let mut pids = BTreeSet::new();
            let mut next = next_call();
            until("the restart ends and a new server answers", || {
                for _ in 0..100 {
                    let received = exchange(&mut client, next.take());
                    pids.extend(received["result"]["pid"].as_u64());
                    next = continuation(&received).unwrap_or_else(&mut next_call);
                }
                restart.is_finished() && pids.len() > 1
            });
        });
        drop(client);
        host.json(&["restart", "--grace", "0"]);
    }
}

#[test]
fn a_session_outlives_the_callers_daemon() {
    let (_relay, caller, host, _) = pair();
    expose_worker(&host, &[]);
    let mut client = open_session(&caller, &["--retry"]);
    let old = pid(&mut client);
    caller.json(&["restart", "--grace", "0"]);
    assert_ne!(pid(&mut client), old);
}

#[test]
fn a_session_that_cannot_move_finishes_its_work_and_then_ends() {
    let sticky: &[&str] = &["--sticky"];
    for (options, flags) in [(&[][..], &[][..]), (sticky, TRANSPORTS[0]), (sticky, TRANSPORTS[1])] {
        let (_relay, caller, host, _) = pair();
        expose_worker(&host, options);
        let mut client = open_session(&caller, flags);
        let old = pid(&mut client);
        let begun = begin_work(&mut client, 1);
        // A request counts until its response has ended, which can be after the client has the result.
        host.until_json(&["drain", "--grace", "0"], |status| status["running"] == 3);
        finish_work(&mut client, &begun, &old);
        host.json(&["restart"]);
        if flags.contains(&"--http") {
            client.send(call(9, "plain"));
            client.expect_error(9, "stream_broken");
        } else {
            assert_eq!(client.exit_code(), 7);
        }
    }
}

#[test]
fn a_session_continues_at_a_server_that_outlives_the_drain() {
    let (_relay, caller, host, _) = pair();
    let mut server = Server::expose(&host, "/mcp");
    let mut client = connect(&caller, &mut server);
    server.expect(&["GET /mcp "]).respond("405 Method Not Allowed", "");
    host.json(&["drain"]);
    client.send(request(1, "ping"));
    host.json(&["restart"]);
    server.expect(&["ping", "first"]).events(event(&result(1)));
    assert_eq!(client.receive(), result(1));
}

#[test]
fn a2a_call_polls_its_task_at_a_draining_host() {
    let (_relay, caller, host, _) = pair();
    let mut server = Server::expose(&host, "");
    let mut command = caller.command(&["a2a", "call", "agent-b", "hello", "--service", "mcp"]);
    let call = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let card = json!({ "name": "b", "url": "http://localhost/", "protocolVersion": "0.3.0" });
    let task = |state: &str| {
        let task = json!({ "kind": "task", "id": "t", "status": { "state": state } });
        json!({ "jsonrpc": "2.0", "id": 1, "result": task })
    };
    server.expect(&["agent-card.json"]).respond(JSON, card);
    server.expect(&["message/send"]).respond(JSON, task("working"));
    host.json(&["drain", "--grace", "0"]);
    for state in ["working", "completed"] {
        server.expect(&["tasks/get"]).respond(JSON, task(state));
    }
    let done = finished(call.wait_with_output().unwrap());
    assert_eq!(done.code, 0, "{done:?}");
}
