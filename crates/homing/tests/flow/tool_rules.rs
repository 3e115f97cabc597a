//! Tests rules for MCP tools on every route, and the records of tool calls and A2A tasks.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use homing_testing::WAIT_LIMIT;
use serde_json::{Value, json};

use crate::flow::mcp::pair;
use crate::flow::python::{self, Program, python, script};
use crate::support::{Home, Running, converse_with, finished};

const VERSIONS: [&str; 4] = ["2024-11-05", "2025-03-26", "2025-06-18", "2025-11-25"];

/// Limits what `caller` may do at `owner`.
pub(super) fn approve(owner: &Home, caller: &Home, services: &[&str], rule: &[&str]) {
    let id = caller.node_id();
    let mut args = vec!["approve", id.as_str()];
    args.extend(services.iter().flat_map(|service| ["--service", *service]));
    owner.json(&[&args[..], rule].concat());
}

/// Exposes `mcp_fixture.py` as `mcp`. It lists only `state`, and `leave` ends it.
fn expose_fixture(home: &Home) -> Option<()> {
    let (python, server) = (python()?, script("mcp_fixture.py"));
    let command = [python.to_str().unwrap(), "-IS", server.to_str().unwrap()];
    let done = home.run(&[&["mcp", "expose", "--"], &command[..]].concat());
    assert_eq!(done.code, 0, "{done:?}");
    Some(())
}

pub(super) fn url(home: &Home, service: &str) -> String {
    home.json(&["url", "agent-b", service])["url"].as_str().unwrap().to_owned()
}

pub(super) fn request(id: u32, method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}

pub(super) fn call(id: u32, tool: &str) -> Value {
    request(id, "tools/call", json!({ "name": tool }))
}

pub(super) fn refusal(response: &Value) -> &Value {
    &response["error"]["data"]["homing"]
}

/// Waits until the log has `count` records in which `key` is `value`, and returns them.
pub(super) fn records(
    home: &Home,
    filter: &[&str],
    key: &str,
    value: &str,
    count: usize,
) -> Vec<Value> {
    let matching = |list: &Value| -> Vec<Value> {
        list["calls"].as_array().unwrap().iter().filter(|c| c[key] == value).cloned().collect()
    };
    let args = [&["calls", "--limit", "1000"], filter].concat();
    matching(&home.until_json(&args, |list| matching(list).len() >= count))
}

/// Sends a request through the gateway.
pub(super) fn begin(url: &str, method: &str, headers: &str, body: &str) -> TcpStream {
    let (host, path) = url["http://".len()..].split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    let head = format!("{method} /{path} HTTP/1.0\r\nhost: {host}\r\n{headers}");
    let has_type = headers.contains("content-type:");
    let kind = if has_type { "" } else { "content-type: application/json\r\n" };
    let fields = format!("{kind}content-length: {}", body.len());
    stream.write_all(format!("{head}{fields}\r\n\r\n{body}").as_bytes()).unwrap();
    stream
}

/// Sends a request, and returns the response's head and body.
pub(super) fn send(url: &str, method: &str, headers: &str, body: &str) -> (String, String) {
    let mut response = String::new();
    begin(url, method, headers, body).read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// Opens a session at the bridge, and returns the header that names it.
fn open_session(url: &str, version: &str) -> String {
    let initialize = request(0, "initialize", json!({ "protocolVersion": version }));
    let (head, _) = send(url, "POST", "", &initialize.to_string());
    format!("{}\r\n", head.lines().find(|line| line.starts_with("mcp-session-id")).unwrap())
}

/// Exposes the official server on every transport. Each call of a tool goes into the file `called`.
fn expose_official(python: &Path, b: &Home) -> [Program; 3] {
    let log = b.path("called");
    let program = script("mcp_rules.py");
    let serve = ["serve", log.to_str().unwrap()];
    let expose = ["mcp", "expose", "--", python.to_str().unwrap(), program.to_str().unwrap()];
    assert_eq!(b.run(&[&expose[..], &serve[..]].concat()).code, 0);
    [("events", "mcp"), ("json", "mcp"), ("sse", "sse")].map(|(kind, path)| {
        let server = Program::with_port("mcp_rules.py", &b.path(kind), &serve, Some(kind));
        let url = format!("http://127.0.0.1:{}/{path}", server.port);
        b.json(&["mcp", "expose", "--name", kind, "--url", &url]);
        server
    })
}

fn words(home: &Home, args: &[&str]) -> Value {
    let command = home.command(args);
    let all = [command.get_program()].into_iter().chain(command.get_args());
    all.map(|word| word.to_str().unwrap()).collect()
}

/// Lists the ways to those servers, each with the protocol generation that the client uses.
fn routes(a: &Home) -> Vec<Value> {
    let connect = |target| words(a, &["mcp", "connect", target, "--timeout", "30s"]);
    let mut routes = vec![json!(["legacy", connect("agent-b/sse")])];
    for mode in ["legacy", "2026-07-28"] {
        routes.extend(["agent-b", "agent-b/events"].map(|target| json!([mode, connect(target)])));
        routes.extend(["mcp", "events", "json"].map(|service| json!([mode, url(a, service)])));
    }
    routes
}

/// Runs the official client, and returns what it prints for each route.
fn run_official(python: &Path, a: &Home, args: &[&str]) -> Vec<Value> {
    let homing = a.command(&[]);
    let mut client = Command::new(python);
    client.arg(script("mcp_rules.py")).args(args).env("no_proxy", "*");
    for (name, value) in homing.get_envs() {
        match value {
            Some(value) => client.env(name, value),
            None => client.env_remove(name),
        };
    }
    let done = finished(client.output().unwrap());
    assert_eq!(done.code, 0, "{done:?}");
    done.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn the_official_client_hears_of_new_rules_and_gets_its_whole_rate_on_every_route() {
    let Some(python) = python() else { return python::skip("changing rules for tools") };
    let (_relay, a, b, _) = pair();
    let _servers = expose_official(&python, &b);
    let routes = routes(&a);
    let approve =
        words(&b, &["--home", b.dir().to_str().unwrap(), "approve", &a.node_id()]).to_string();
    let lines = run_official(&python, &a, &["follow", &json!(routes).to_string(), &approve]);
    assert_eq!(lines, vec![json!([["search"], ["delete"], "rate_limited"]); routes.len()]);
}

#[test]
fn the_official_client_lists_and_calls_only_the_allowed_tool_on_every_route() {
    let Some(python) = python() else { return python::skip("rules for tools") };
    let (_relay, a, b, _) = pair();
    let _servers = expose_official(&python, &b);
    approve(&b, &a, &["mcp", "events", "json", "sse"], &["--tool", "search"]);
    let routes = routes(&a);
    let lines = run_official(&python, &a, &["use", &json!(routes).to_string()]);
    let expected = json!([["search"], "policy_denied", "search done"]);
    assert_eq!(lines, vec![expected; routes.len()]);
    assert_eq!(std::fs::read_to_string(b.path("called")).unwrap(), "search\n".repeat(routes.len()));

    let served = records(&b, &[], "tool", "search", routes.len());
    assert!(served.iter().all(|call| call["outcome"] == "ok" && call["sent_bytes"] != 0));
    assert!(!json!(served).to_string().contains("secret"));
    let refused = records(&b, &["--denied"], "tool", "delete", routes.len());
    assert!(refused[0]["rule"].is_string(), "{refused:?}");
    for call in records(&a, &["--denied"], "tool", "delete", routes.len()) {
        assert_eq!(call["rule"], refused[0]["rule"]);
    }
}

#[test]
fn over_http_a_batch_is_split_and_a_rule_for_tools_opens_nothing_else() {
    let (_relay, a, b, _) = pair();
    let Some(()) = expose_fixture(&b) else { return python::skip("batches under a rule") };
    approve(&b, &a, &["mcp"], &["--tool", "search"]);
    let url = url(&a, "mcp");
    let batch = json!([
        request(1, "tools/list", json!({})),
        call(2, "leave"),
        call(3, "search"),
        request(4, "resources/list", json!({})),
    ]);
    for version in VERSIONS {
        let (head, body) = send(&url, "POST", &open_session(&url, version), &batch.to_string());
        assert!(head.contains("cache-control: private, no-store"), "{head}");
        let mut responses: Vec<Value> = serde_json::from_str(&body).unwrap();
        responses.sort_by_key(|response| response["id"].as_u64());
        assert_eq!(responses[0]["result"]["tools"], json!([]), "{body}");
        assert!(responses[2]["result"]["content"].is_array(), "{body}");
        assert_eq!(refusal(&responses[1])["code"], "policy_denied");
        assert_eq!(responses[3]["result"], json!({ "resources": [] }));
    }

    let session = open_session(&url, VERSIONS[0]);
    let (search, root) = (call(1, "search").to_string(), url.trim_end_matches('/'));
    let twice = search.replace(r#""name":"search""#, r#""name":"search","name":"leave""#);
    for (method, path, header, body, status) in [
        ("GET", "/admin", "accept: text/event-stream\r\n", "", "403"),
        ("DELETE", "/users/1", "", "", "403"),
        ("POST", "/admin", "", search.as_str(), "403"),
        ("PUT", "/", "", search.as_str(), "403"),
        ("POST", "/", "", twice.as_str(), "400"),
        ("POST", "/", "mcp-name: leave\r\n", search.as_str(), "400"),
        ("POST", "/", "content-encoding: gzip\r\n", search.as_str(), "415"),
    ] {
        let (head, _) = send(&format!("{root}{path}"), method, &format!("{session}{header}"), body);
        assert!(&head[9..12] == status && head.contains("homing-rule: "), "{path} {body}: {head}");
    }
    assert_eq!(&send(&url, "DELETE", &session, "").0[9..12], "200");

    approve(&b, &a, &["mcp"], &["--tool", "state", "--rate", "1/h"]);
    let session = open_session(&url, VERSIONS[0]);
    let state = || send(&url, "POST", &session, &call(1, "state").to_string());
    assert!(state().1.contains("pid"));
    let (head, body) = state();
    assert!(head.contains("retry-after: ") && body.contains("retry_after_ms"), "{head} {body}");
}

#[test]
fn over_http_a_rate_without_tools_counts_each_call_of_a_batch() {
    let (_relay, a, b, _) = pair();
    let Some(()) = expose_fixture(&b) else { return python::skip("batches under a rate") };
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    b.json(&["expose", &format!("http://{}", server.local_addr().unwrap()), "--name", "echo"]);
    std::thread::spawn(move || server.incoming().take(100).flatten().for_each(echo_body));
    approve(&b, &a, &["mcp", "echo"], &["--rate", "4/h"]);
    let ping = request(1, "ping", json!({}));
    let batch = json!([ping, call(2, "state"), call(3, "state"), call(4, "state")]).to_string();
    let limited = |url: &str, headers: &str| {
        let (_, body) = send(url, "POST", headers, &batch);
        let all: Vec<Value> = serde_json::from_str(&body).unwrap();
        assert_eq!(all.len(), 4, "{body}");
        let limited = all.iter().filter(|response| refusal(response)["code"] == "rate_limited");
        limited.map(|response| response["id"].as_u64().unwrap()).collect::<Vec<_>>()
    };

    let bridge = url(&a, "mcp");
    let session = open_session(&bridge, VERSIONS[1]);
    let marked = send(&bridge, "POST", &session, &format!("\u{feff}{batch}")).0;
    assert!(&marked[9..12] == "400" && marked.contains("homing-rule: "), "{marked}");
    assert!(limited(&bridge, &session).is_empty());
    assert_eq!(limited(&bridge, &session), [3, 4]);
    assert_eq!(limited(&bridge, &open_session(&bridge, VERSIONS[1])), [2, 3, 4]);
    let explained = a.run(&["explain", "self", "agent-b", "mcp"]);
    assert!(explained.stdout.contains("has used up the 4/h"), "{explained:?}");

    // A web server gets any other JSON as it is, and that counts once.
    let web = format!("{}/api", url(&a, "echo").trim_end_matches('/'));
    let card = json!({ "method": "card", "note": "x".repeat(100_000) });
    for body in [json!([card, card]).to_string(), card.to_string()] {
        assert!(send(&web, "POST", "", &body).1 == body);
    }
    assert_eq!(limited(&web, ""), [4]);
}

/// Answers one request with its own body.
fn echo_body(stream: TcpStream) {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = |line: String| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let (length, mut body): (u64, _) = (lines.filter_map(length).max().unwrap_or(0), String::new());
    reader.take(length).read_to_string(&mut body).ok();
    let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
    write!(&stream, "{head}\r\ncontent-length: {length}\r\n\r\n{body}").ok();
}

#[test]
fn a_stdio_session_is_recorded_and_follows_changes_of_its_rule() {
    let (_relay, a, b, _) = pair();
    let Some(()) = expose_fixture(&b) else { return python::skip("a changing rule") };
    let mut client =
        Running(converse_with(&mut a.command(&["connect", "agent-b", "mcp", "--timeout", "30s"])));
    let mut output = BufReader::new(client.0.stdout.take().unwrap()).lines();
    let mut ask = |line: &dyn std::fmt::Display| -> Value {
        writeln!(client.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        serde_json::from_str(&output.next().unwrap().unwrap()).unwrap()
    };
    assert_eq!(ask(&call(1, "test_error_handling"))["result"]["isError"], true);
    let failed = &records(&b, &[], "tool", "test_error_handling", 1)[0];
    assert!(failed["outcome"] == "failed" && failed["error"] == "tool_error", "{failed}");
    assert!(b.run(&["calls", "--failed"]).stdout.contains("tool_error"));

    approve(&b, &a, &["mcp"], &["--tool", "search"]);
    assert_eq!(ask(&request(2, "tools/list", json!({})))["result"]["tools"], json!([]));
    assert_eq!(refusal(&ask(&json!([call(3, "leave")]))[0])["code"], "policy_denied");
    let unclear = ask(&format!("{} {}", call(4, "search"), json!({})));
    assert!(unclear["id"] == 4 && refusal(&unclear)["rule"].is_string(), "{unclear}");
    assert!(ask(&call(5, "search"))["result"].is_object());

    approve(&b, &a, &["mcp"], &["--rate", "1/h"]);
    assert!(ask(&call(6, "state"))["result"].is_object());
    assert!(refusal(&ask(&call(7, "state")))["retry_after_ms"].as_u64() > Some(0));
    assert_eq!(ask(&request(8, "ping", json!({})))["result"], json!({}));
}

#[test]
fn a2a_calls_are_recorded_as_tasks_in_both_bindings() {
    let (_relay, a, b, _) = pair();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    b.json(&["expose", &format!("http://{}", server.local_addr().unwrap()), "--name", "agent"]);
    let body = r#"{"id":1,"result":{"task":{"id":"t1"}}}"#;
    std::thread::spawn(move || {
        for stream in server.incoming().take(100) {
            let mut stream = BufReader::new(stream.unwrap());
            // Each request ends with the only tab in it.
            stream.read_until(b'\t', &mut Vec::new()).ok();
            let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
            write!(stream.get_mut(), "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).ok();
        }
    });
    let url = url(&a, "agent");
    let root = url.trim_end_matches('/');
    let message = concat!(r#"{"jsonrpc":"2.0","id":1,"method":"message/send","params":{}}"#, "\t");
    assert_eq!(send(&url, "POST", "", message).1, body);
    assert_eq!(send(&format!("{root}/tasks/t2:cancel"), "POST", "", "{}\t").1, body);
    let tasks = records(&b, &[], "kind", "task", 2);
    let seen: Vec<_> =
        tasks.iter().map(|c| json!([c["method"], c["task"], c["outcome"]])).collect();
    assert_eq!(seen, [json!(["message/send", "t1", "ok"]), json!(["CancelTask", "t2", "ok"])]);
}
