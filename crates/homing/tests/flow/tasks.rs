//! Tests that a caller sees only its own A2A and MCP tasks.

use std::process::Command;

use homing_testing::until;
use serde_json::{Value, json};

use crate::flow::forward::{forward, restart};
use crate::flow::mcp::pair;
use crate::flow::python::{Program, python, script, skip};
use crate::flow::tool_rules::{approve, request, send};
use crate::flow::tool_use::{ask, expose_server, root};
use crate::support::{Home, agent, establish_trust, finished};

fn start_task(caller: &Home) {
    ask(&root(caller), "tools/call", json!({ "name": "report" }));
}

/// Returns whether a caller's poll reaches the task `own`, and how many tasks it can then list.
fn sight(caller: &Home) -> (bool, usize) {
    let root = root(caller);
    let answer = |method, params: Value| {
        until("the host answers", || ask(&root, method, params.clone()).get("result").cloned())
    };
    let is_reached = answer("tasks/get", json!({ "taskId": "own" }))["taskId"] == "own";
    (is_reached, answer("tasks/list", json!({}))["tasks"].as_array().unwrap().len())
}

#[test]
fn a_task_stays_its_callers_through_a_restart_until_the_owner_shares_it() {
    let (_relay, caller, mut host, url) = pair();
    let guest = agent("guest", &url);
    establish_trust(&guest, &host, "agent-b");
    let server = expose_server(&host);
    approve(&host, &caller, &["lab"], &["--tool", "report"]);
    start_task(&caller);
    assert_eq!([sight(&guest), sight(&caller)], [(false, 0), (true, 1)]);
    let (head, body) = send(&format!("{}/mcp", root(&guest)), "POST", "", r#"{"id":NaN}"#);
    assert!(head.contains(" 400 ") && body.contains("--shared-tasks"), "{head}{body}");

    until("the owner is saved", || host.path("tasks.jsonl").exists());
    host.json(&["down", "--grace", "0"]);
    restart(&mut host, "agent-b", &url);
    assert_eq!([sight(&guest), sight(&caller)], [(false, 0), (true, 1)]);

    host.json(&["expose", &server, "--name", "lab", "--shared-tasks", "--replace"]);
    assert_eq!(sight(&guest), (true, 2));
    assert_eq!(host.failure(&["expose", "1", "--tcp", "--shared-tasks"])["code"], "usage");
}

#[test]
fn a_servers_first_task_has_an_owner_although_its_request_was_not_read() {
    let (_relay, caller, host, url) = pair();
    let guest = agent("guest", &url);
    establish_trust(&guest, &host, "agent-b");
    expose_server(&host);
    let call = request(1, "tools/call", json!({ "name": "report" })).to_string();
    send(&format!("{}/mcp", root(&caller)), "POST", "expect: 100-continue\r\n", &call);
    assert_eq!([sight(&guest), sight(&caller)], [(false, 0), (true, 1)]);
}

#[test]
fn a_host_that_has_lost_the_owners_lists_nothing_and_learns_them_again() {
    let (_relay, caller, mut host, url) = pair();
    let guest = agent("guest", &url);
    establish_trust(&guest, &host, "agent-b");
    expose_server(&host);
    start_task(&caller);
    until("the owner is saved", || host.path("tasks.jsonl").exists());
    std::fs::write(host.path("tasks.jsonl"), "{\"id\":").unwrap();
    restart(&mut host, "agent-b", &url);
    let list = || ask(&root(&guest), "tasks/list", json!({})).get("result").cloned();
    assert_eq!(until("the host answers", list)["tasks"], json!([]));
    assert_eq!([sight(&caller), sight(&guest)], [(true, 1), (false, 0)]);
}

#[test]
fn callers_of_the_official_sdk_are_kept_apart_in_every_binding_and_version() {
    let Some(python) = python() else { return skip("A2A tasks by caller") };
    let (_relay, caller, host, url) = pair();
    let guest = agent("guest", &url);
    establish_trust(&guest, &host, "agent-b");
    let server = Program::with_port("a2a_callers.py", &host.path("port"), &[], None);
    host.json(&["expose", &server.port.to_string(), "--name", "web"]);
    host.json(&["expose", &std::fs::read_to_string(host.path("port")).unwrap(), "--name", "rpc"]);
    let forwards = [&caller, &guest]
        .map(|home| ["agent-b:web", "agent-b:rpc"].map(|service| forward(home, &["0", service])));
    let mut check = Command::new(python);
    check.arg(script("a2a_callers.py")).args(forwards.iter().flatten().map(|(_, address)| address));
    let done = finished(check.output().unwrap());
    assert_eq!(done.code, 0, "{done:?}");
}

#[test]
fn an_attachment_passes_whoever_else_has_called() {
    let Some(python) = python() else { return skip("A2A attachments") };
    let (_relay, caller, host, url) = pair();
    let guest = agent("guest", &url);
    establish_trust(&guest, &host, "agent-b");
    let server = Program::with_port("a2a_callers.py", &host.path("port"), &[], None);
    host.json(&["expose", &server.port.to_string(), "--name", "web"]);
    let forwards = [&caller, &guest].map(|home| forward(home, &["0", "agent-b:web"]));
    let mut check = Command::new(python);
    check.arg(script("a2a_callers.py")).args(forwards.iter().map(|(_, address)| address));
    let done = finished(check.output().unwrap());
    assert_eq!(done.code, 0, "{done:?}");
}

#[test]
fn what_cannot_be_screened_is_refused_to_the_first_caller_too() {
    let (_relay, caller, host, _) = pair();
    expose_server(&host);
    let post = |headers, body: &str| send(&format!("{}/mcp", root(&caller)), "POST", headers, body);
    let invalid = r#"{"method":NaN}"#;
    assert!(post("", invalid).0.contains(" 405 "), "a server that is no agent answers for itself");

    let numbers = format!("[{}0]", "0,".repeat(8 << 20));
    let long = "-".repeat(16 << 20);
    let padded = format!(r#"{{"method":"tasks/get","params":{{"taskId":"{long}own"}}}}"#);
    for (body, status) in [(invalid, " 400 "), (&numbers, " 413 "), (&padded, " 400 ")] {
        let (head, body) = post("mcp-protocol-version: 2025-06-18\r\n", body);
        assert!(head.contains(status) && body.contains("--shared-tasks"), "{head}{body}");
    }
}

#[test]
fn an_agent_takes_uploads_unless_they_could_name_a_task() {
    let (_relay, caller, host, _) = pair();
    let server = expose_server(&host);
    host.json(&["expose", &server, "--name", "lab", "--protocol", "a2a", "--replace"]);
    let statuses = || {
        let uploads = [
            ("application/x-www-form-urlencoded; charset=ISO-8859-1", "code=1"),
            ("application/x-ndjson", "{}\n{}\n"),
            ("text/plain; charset=cp037", "code=1"),
        ];
        uploads.map(|(kind, body)| {
            let url = format!("{}/upload", root(&caller));
            send(&url, "POST", &format!("content-type: {kind}\r\n"), body).0[9..12].to_owned()
        })
    };
    assert_eq!(statuses(), ["200", "200", "200"]);
    start_task(&caller);
    assert_eq!(statuses(), ["200", "400", "415"]);
}
