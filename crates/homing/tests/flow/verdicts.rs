//! Tests that a call has one record on each side, with the outcome that its protocol reports.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use homing_mcp::methods::{Method, Protocol};
use serde_json::{Value, json};

use crate::flow::mcp::pair;
use crate::flow::python::{self, python, script};
use crate::flow::tool_rules::{approve, begin, records, request, send, url};
use crate::support::{Home, finished};

const SESSION: &str = "mcp-session-id: s\r\n";

/// Answers a request with one event for each of its `x-event` headers.
fn mirror(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(&*stream);
    let mut events = String::new();
    let mut length = 0;
    let mut status = "200".to_owned();
    for line in reader.by_ref().lines() {
        match line?.split_once(' ') {
            Some(("x-event:", data)) => events += &format!("data: {data}\n\n"),
            Some(("content-length:", bytes)) => length = bytes.parse().unwrap(),
            Some(("x-status:", code)) => status = code.to_owned(),
            Some(_) => {}
            None => break,
        }
    }
    reader.read_exact(&mut vec![0; length])?;
    let head = "content-type: text/event-stream\r\nconnection: close";
    write!(stream, "HTTP/1.1 {status} \r\n{head}\r\n\r\n{events}")
}

fn expose_mirror(host: &Home) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", server.local_addr().unwrap());
    std::thread::spawn(move || {
        server.incoming().flatten().take(100).for_each(|mut stream| drop(mirror(&mut stream)));
    });
    host.json(&["expose", &url, "--name", "mcp"]);
}

fn event(id: u32, result: &Value) -> String {
    format!("x-event: {}\r\n", json!({ "jsonrpc": "2.0", "id": id, "result": result }))
}

/// Waits for `count` records of MCP and A2A calls, and returns what each names and how it ended.
fn rows(home: &Home, count: usize) -> Vec<String> {
    let row = |call: &Value| {
        let keys = ["tool", "resource", "task", "outcome", "error"];
        keys.iter().filter_map(|key| call[key].as_str()).collect::<Vec<_>>().join(" ")
    };
    let all = |list: &Value| -> Vec<String> {
        let calls = list["calls"].as_array().unwrap().iter();
        calls.filter(|call| call["request_id"].is_string()).map(row).collect()
    };
    let mut rows = all(&home.until_json(&["calls"], |list| all(list).len() >= count));
    rows.sort();
    rows
}

#[test]
fn the_table_folds_requests_of_mcp_but_no_others_to_their_endpoint() {
    let (_relay, caller, host, _) = pair();
    expose_mirror(&host);
    let url = url(&caller, "mcp");
    for method in ["initialize", "tools/list", "tools/call"] {
        let body = request(1, method, json!({ "name": "add" })).to_string();
        send(&url, "POST", &event(1, &json!({})), &body);
    }
    send(&url, "DELETE", SESSION, "");
    send(&url, "PUT", "", "{}");
    let count = |list: &Value, key: &str| {
        list["calls"].as_array().unwrap().iter().filter(|call| !call[key].is_null()).count()
    };
    for home in [&caller, &host] {
        let args = ["calls", "--service", "mcp"];
        let list = home.until_json(&args, |list| count(list, "method") == 5);
        assert_eq!(count(&list, "mcp"), 3, "{list}");
        let table = home.run(&args).stdout;
        assert!(table.contains("tool add") && table.contains("PUT"), "{table}");
        assert!(!table.contains("POST") && !table.contains("DELETE"), "{table}");
    }
}

#[test]
fn a_call_of_several_requests_has_one_record_with_its_last_outcome() {
    let (_relay, caller, host, _) = pair();
    expose_mirror(&host);
    let url = url(&caller, "mcp");
    let ask = |method: &str, params: Value, results: &[Value]| {
        let events: String = results.iter().map(|result| event(1, result)).collect();
        send(&url, "POST", &events, &request(1, method, params).to_string());
    };
    let tool = |name: &str| json!({ "name": name });
    let failure = || json!({ "isError": true });

    ask(
        "tools/call",
        tool("asks"),
        &[json!({ "resultType": "input_required", "requestState": "q" })],
    );
    ask("tools/call", json!({ "name": "hides", "requestState": "q" }), &[json!({})]);
    ask("tools/call", json!({ "name": "asks", "requestState": "q" }), &[failure()]);

    let task = |id: &str, status: &str| json!({ "taskId": id, "status": status });
    for (id, end) in [("t1", "failed"), ("t2", "completed"), ("t3", "completed")] {
        ask("tools/call", tool("job"), &[json!({ "task": task(id, "working") })]);
        ask("tasks/get", json!({ "taskId": id }), &[task(id, "working")]);
        ask("tasks/get", json!({ "taskId": id }), &[task(id, end)]);
    }
    ask("tasks/result", json!({ "taskId": "t3" }), &[failure()]);

    ask("resources/read", json!({ "uri": "notes://me:1@payroll?key=1" }), &[json!({})]);
    let update =
        |state| json!({ "statusUpdate": { "taskId": "t4", "status": { "state": state } } });
    ask(
        "SendStreamingMessage",
        json!({}),
        &["TASK_STATE_WORKING", "TASK_STATE_FAILED"].map(update),
    );

    ask("SendStreamingMessage", json!({}), &[update("TASK_STATE_WORKING")]);

    let begin =
        |id, name| send(&url, "POST", SESSION, &request(id, "tools/call", tool(name)).to_string());
    begin(2, "dropped");
    let cancel = json!({ "method": "notifications/cancelled", "params": { "requestId": 2 } });
    send(&url, "POST", SESSION, &cancel.to_string());
    begin(3, "resumed");
    send(&url, "GET", &format!("{SESSION}last-event-id: 1\r\n{}", event(3, &json!({}))), "");
    begin(4, "lost");
    let unknown = format!("{SESSION}x-status: 404\r\n");
    send(&url, "POST", &unknown, &request(5, "tools/call", tool("unread")).to_string());

    let question = json!({ "resultType": "input_required", "requestState": "r" });
    ask("tools/call", tool("banned"), &[question]);
    host.json(&["approve", &caller.node_id(), "--service", "mcp", "--tool", "job"]);
    ask("tools/call", json!({ "name": "banned", "requestState": "r" }), &[]);
    let drain = host.json(&["drain", "--grace", "0"]);
    assert!(drain["work"].as_array().unwrap().iter().all(|it| it["kind"] != "question"), "{drain}");

    let expected = [
        "asks failed tool_error",
        "banned denied policy_denied",
        "dropped failed cancelled",
        "hides ok",
        "job t1 failed task_failed",
        "job t2 ok",
        "job t3 failed tool_error",
        "lost failed unanswered",
        "notes://payroll ok",
        "resumed ok",
        "t4 failed task_failed",
        "t4 failed unanswered",
    ];
    assert_eq!(rows(&host, expected.len()), expected);
    assert_eq!(rows(&caller, expected.len()), expected);
}

#[test]
fn a_response_that_a_new_rule_cuts_has_failed_on_both_sides() {
    let (_relay, caller, host, _) = pair();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    host.json(&["expose", &server.local_addr().unwrap().to_string(), "--name", "web", "--http"]);
    let mut client = begin(&url(&caller, "web"), "GET", "", "");
    // `expose` probes its target with an empty connection.
    let has_request = |stream: &TcpStream| BufReader::new(stream).lines().next().is_some();
    let mut response = server.incoming().map(Result::unwrap).find(has_request).unwrap();
    response.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000\r\n\r\n.").unwrap();
    client.read_exact(&mut [0]).unwrap();

    approve(&host, &caller, &["web"], &["--method", "POST"]);
    homing_testing::until("the response is cut", || response.write_all(b".").is_err());
    for (home, error) in [(&host, "policy_denied"), (&caller, "stream_broken")] {
        let call = records(home, &[], "method", "GET", 1).remove(0);
        assert!(call["outcome"] == "failed" && call["error"] == error, "{call}");
    }
}

#[test]
fn the_table_has_every_method_of_the_official_sdks() {
    let Some(python) = python() else { return python::skip("the table of methods") };
    let listed = finished(Command::new(python).arg(script("sdk_methods.py")).output().unwrap());
    for known in ["mcp tools/call", "mcp server/discover", "a2a message/send", "a2a GetTask"] {
        assert!(listed.stdout.contains(known), "{listed:?}");
    }
    for (protocol, name) in listed.stdout.lines().filter_map(|line| line.split_once(' ')) {
        let protocol = if protocol == "mcp" { Protocol::Mcp } else { Protocol::A2a };
        assert!(Method::of(protocol, name).is_some(), "the table lacks {name} of {protocol:?}");
    }
}
