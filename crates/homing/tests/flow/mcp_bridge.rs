//! Tests the URL of an MCP server on stdio, which the exposing daemon serves as Streamable HTTP.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use homing_testing::{WAIT_LIMIT, skip, until};
use serde_json::{Value, json};

use crate::flow::fleet::{invite, text};
use crate::flow::mcp::{expose_sample_server, pair};
use crate::flow::python::{self, python, script};
use crate::support::{Home, agent, establish_trust, finished, relay};

const STATELESS: &str = "2026-07-28";

/// A client that writes its own HTTP.
#[derive(Clone)]
pub(super) struct Client {
    url: String,
    headers: Vec<(&'static str, String)>,
}

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) session: Option<String>,
    body: BufReader<TcpStream>,
}

impl Client {
    fn of(home: &Home, service: &str) -> Self {
        Self::to(home, "agent-b", service)
    }

    pub(super) fn to(home: &Home, peer: &str, service: &str) -> Self {
        let url = home.json(&["url", peer, service])["url"].as_str().unwrap().to_owned();
        let accept = "application/json, text/event-stream";
        Self { url, headers: Vec::new() }
            .with("accept", accept)
            .with("content-type", "application/json")
    }

    pub(super) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.retain(|(other, _)| *other != name);
        client.headers.push((name, value.to_owned()));
        client
    }

    fn begin(&self, method: &str, body: &str) -> TcpStream {
        let (host, path) = self.url["http://".len()..].split_once('/').unwrap();
        let mut stream = TcpStream::connect(host).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        let fields: Vec<_> = self.headers.iter().map(|(k, v)| format!("{k}: {v}\r\n")).collect();
        let head = format!("{method} /{path} HTTP/1.0\r\nhost: {host}\r\n{}", fields.concat());
        let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }

    pub(super) fn send(&self, method: &str, body: &str) -> Response {
        let mut body = BufReader::new(self.begin(method, body));
        let head: Vec<_> =
            (&mut body).lines().map(Result::unwrap).take_while(|l| !l.is_empty()).collect();
        let session = head.iter().find_map(|line| line.strip_prefix("mcp-session-id: "));
        Response { status: head[0][9..12].parse().unwrap(), session: session.map(Into::into), body }
    }

    pub(super) fn post(&self, message: &Value) -> Response {
        self.send("POST", &message.to_string())
    }

    pub(super) fn initialize(&self) -> Response {
        self.post(&request(0, "initialize", json!({ "protocolVersion": "2025-06-18" })))
    }

    pub(super) fn open_session(&self) -> Self {
        self.with("mcp-session-id", &self.initialize().session.unwrap())
    }

    fn state(&self) -> Value {
        self.post(&call(9, "state")).next().unwrap()["result"].clone()
    }

    /// Returns a client with the headers that a stateless call of `tool` needs, and the call.
    fn stateless(&self, tool: &str) -> (Self, Value) {
        let mut call = call(1, tool);
        call["params"]["_meta"] =
            json!({ "io.modelcontextprotocol/protocolVersion": STATELESS, "progressToken": "t" });
        let client = self.with("mcp-protocol-version", STATELESS).with("mcp-method", "tools/call");
        (client.with("mcp-name", tool), call)
    }
}

impl Iterator for Response {
    type Item = Value;

    /// Returns the JSON body, or the next event.
    fn next(&mut self) -> Option<Value> {
        let mut lines = (&mut self.body).lines().map_while(Result::ok);
        lines.find_map(|line| serde_json::from_str(line.trim_start_matches("data: ")).ok())
    }
}

pub(super) fn request(id: u32, method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}

pub(super) fn call(id: u32, tool: &str) -> Value {
    request(id, "tools/call", json!({ "name": tool }))
}

/// Exposes `mcp_fixture.py` as `service`.
fn expose_fixture(home: &Home, python: &Path, service: &str) {
    let (python, server) = (python.to_str().unwrap(), script("mcp_fixture.py"));
    let command = ["--", python, "-IS", server.to_str().unwrap()];
    let done = home.run(&[&["mcp", "expose", "--name", service], &command[..]].concat());
    assert_eq!(done.code, 0, "{done:?}");
}

fn until_exit(state: &Value) {
    until("the server exits", || !Path::new(&format!("/proc/{}", state["pid"])).exists());
}

#[test]
fn the_sdk_clients_use_a_stdio_server_by_its_url() {
    let Some(python) = python() else { return python::skip("MCP clients by URL") };
    let (_relay, a, b, _) = pair();
    expose_sample_server(&b);
    let mut client = Command::new(python);
    client
        .arg(script("mcp_url_client.py"))
        .args([&Client::of(&a, "mcp").url, "agent://agent-b/mcp"]);
    client.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/python/src"));
    client.env("HOMING_HOME", a.dir()).env_remove("HOMING_SOCKET").env("no_proxy", "*");
    let done = finished(client.output().unwrap());
    let lines: Vec<Value> = done.stdout.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    let expected = [STATELESS, "2025-11-25", STATELESS];
    assert_eq!(lines, expected.map(|v| json!([v, [10, 11, 12], ["step 1", "step 2"]])), "{done:?}");
}

#[test]
fn the_conformance_suite_passes() {
    let Some((python, suite)) = conformance_tools() else { return };
    let (_relay, a, b, _) = pair();
    expose_fixture(&b, &python, "mcp");
    check_conformance(&suite, &a, &Client::of(&a, "mcp").url);
}

#[test]
fn the_conformance_suite_passes_through_a_tag() {
    let Some((python, suite)) = conformance_tools() else { return };
    let (_relay, url) = relay();
    let caller = agent("laptop", &url);
    caller.json(&["fleet", "create", "research"]);
    let token = invite(&caller, &["--tag", "worker"]);
    let _workers = ["worker-1", "worker-2", "worker-3"].map(|name| {
        let mut worker = Home::new();
        worker.start(&["--hostname", name, "--join", &token, "--listen", "127.0.0.1:0"]);
        expose_fixture(&worker, &python, "mcp");
        worker
    });
    caller.until_json(&["services"], |list| list["services"][0]["ready"] == 3);
    check_conformance(&suite, &caller, &text(&caller.json(&["url", "tag:worker", "mcp"])["url"]));
}

/// Returns the interpreter and the suite's script, or reports the test as skipped.
fn conformance_tools() -> Option<(PathBuf, PathBuf)> {
    let suite = std::env::var_os("HOMING_MCP_TOOLS").map(PathBuf::from);
    let suite =
        suite.map(|s| s.join("node_modules/@modelcontextprotocol/conformance/dist/index.js"));
    let tools = python().zip(suite.filter(|suite| suite.is_file()));
    if tools.is_none() {
        skip("MCP conformance", "HOMING_MCP_TOOLS or HOMING_AGENT_TOOLS is not installed");
    }
    tools
}

/// Leaves out the scenario on DNS rebinding, which names a foreign host; the gateway has its own.
fn check_conformance(suite: &Path, caller: &Home, url: &str) {
    for (selection, summary) in [
        (["--spec-version", "2025-06-18"], "Total: 26 passed, 0 failed"),
        (["--scenario", "elicitation-sep1034-defaults"], "Passed: 5/5"),
        (["--scenario", "elicitation-sep1330-enums"], "Passed: 5/5"),
        (["--scenario", "server-sse-multiple-streams"], "Passed: 2/2"),
    ] {
        let mut node = Command::new("node");
        node.arg(suite).args(["server", "--url", url]).args(selection).current_dir(caller.dir());
        let done = finished(node.env("no_proxy", "*").output().unwrap());
        assert!(done.code == 0 && done.stdout.contains(summary), "{}{}", done.stdout, done.stderr);
    }
}

#[test]
fn a_session_has_its_own_process_and_belongs_to_one_peer() {
    let Some(python) = python() else { return python::skip("MCP sessions") };
    let (_relay, a, b, relay) = pair();
    expose_fixture(&b, &python, "docs");
    let client = Client::of(&a, "docs");
    let (first, second) = (client.open_session(), client.open_session());
    let (state, other) = (first.state(), second.state());
    assert!(state["peer"] == a.node_id() && state["pid"] != other["pid"], "{state} {other}");

    let stranger = agent("stranger", &relay);
    establish_trust(&stranger, &b, "agent-b");
    let thief = Client { url: Client::of(&stranger, "docs").url, ..first.clone() };
    assert_eq!([thief.post(&call(1, "state")).status, thief.send("DELETE", "").status], [404, 404]);
    let strangers = thief.open_session().state();
    b.json(&["trust", "revoke", "stranger", "--yes"]);

    check_streams(&first);
    check_rejections(&client, &first);
    let mut events = first.send("GET", "");
    assert_eq!(first.send("DELETE", "").status, 200);
    assert_eq!((events.next(), first.post(&call(1, "state")).status), (None, 404));
    until_exit(&state);

    let error = second.post(&call(2, "leave")).next().unwrap();
    assert_eq!(
        (&error["id"], &error["error"]["data"]["code"]),
        (&json!(2), &json!("stream_broken"))
    );
    assert_ne!(second.state()["pid"].as_u64().unwrap(), other["pid"], "a new process goes on");
    until_exit(&strangers);
    let last = client.open_session().state();
    b.json(&["expose", "rm", "docs"]);
    until_exit(&last);
}

/// Checks the GET stream, cancellation and batches.
fn check_streams(session: &Client) {
    let mut events = session.send("GET", "");
    assert_eq!(session.post(&call(1, "change")).count(), 1);
    assert_eq!(events.next().unwrap()["method"], "notifications/tools/list_changed");

    let mut waiting = session.post(&call(2, "wait"));
    assert_eq!(session.state()["waiting"], 1);
    let cancel = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 2 } });
    assert_eq!(session.post(&cancel).status, 202);
    assert_eq!((waiting.next(), &session.state()["waiting"]), (None, &json!(0)));

    let batch = json!([call(3, "change"), call(4, "state")]);
    assert_eq!(session.post(&batch).map(|reply| reply["id"].clone()).collect::<Vec<_>>(), [3, 4]);
    let plain = session.with("accept", "*/*").post(&batch).next().unwrap();
    assert_eq!([&plain[0]["id"], &plain[1]["id"]], [3, 4]);
}

fn check_rejections(client: &Client, session: &Client) {
    let valid = call(1, "state").to_string();
    let elsewhere = Client { url: client.url.clone() + "sse", ..session.clone() };
    for (client, method, body, status) in [
        (client, "POST", valid.as_str(), 400),
        (client, "GET", "", 405),
        (session, "PUT", "", 405),
        (session, "POST", "{", 400),
        (session, "POST", "[]", 400),
        (session, "POST", r#"{"id":1}"#, 400),
        (&session.with("mcp-protocol-version", "1999-01-01"), "POST", &valid, 400),
        (&session.with("content-type", "text/plain"), "POST", &valid, 415),
        (&session.with("accept", "text/html"), "POST", &valid, 406),
        (&elsewhere, "POST", &valid, 404),
    ] {
        let mut response = client.send(method, body);
        assert_eq!(response.status, status, "{method} {body} {:?}", client.headers);
        assert!(response.next().unwrap()["error"]["message"].is_string());
    }
}

#[test]
fn stateless_requests_share_a_process_and_idle_sessions_make_room() {
    let Some(python) = python() else { return python::skip("stateless MCP") };
    let (_relay, url) = relay();
    let a = agent("my-agent", &url);
    let mut b = Home::new();
    b.json(&["config", "set", "processes.max_per_peer", "17"]);
    b.start(&["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url]);
    establish_trust(&a, &b, "agent-b");
    expose_fixture(&b, &python, "mcp");
    let client = Client::of(&a, "mcp");
    let post = |tool| {
        let (client, call) = client.stateless(tool);
        client.post(&call)
    };
    let state = || post("state").next().unwrap()["result"].clone();
    let shared = state();
    let (waiter, wait) = client.stateless("wait");
    let waiting = waiter.begin("POST", &wait.to_string());
    until("the call arrives", || state()["waiting"] == 1);
    let messages: Vec<_> = post("test_tool_with_progress").collect();
    assert_eq!(
        (&messages[2]["params"]["progressToken"], &messages[3]["id"]),
        (&json!("t"), &json!(1))
    );
    drop(waiting);
    until("closing the response cancels the call", || state() == shared);

    let mut mismatch = waiter.with("mcp-name", "other").post(&wait);
    assert_eq!(
        (mismatch.status, &mismatch.next().unwrap()["error"]["code"]),
        (400, &json!(-32020))
    );
    let unknown = request(1, "unknown", wait["params"].clone());
    assert_eq!(waiter.with("mcp-method", "unknown").post(&unknown).status, 404);

    let sessions: Vec<_> = (0..17).map(|_| client.open_session()).collect();
    until_exit(&shared);
    let _busy: Vec<_> = sessions.iter().map(|session| session.send("GET", "")).collect();
    assert_eq!(client.initialize().status, 429);
}

#[test]
fn other_commands_still_get_http_as_bytes() {
    let (_relay, a, b, _) = pair();
    for (service, flags) in [("plain", &[][..]), ("mcp", &["--tcp"])] {
        let done = b.run(&[&["expose", "--name", service], flags, &["--", "cat"]].concat());
        assert_eq!(done.code, 0, "{done:?}");
        let mut connect =
            crate::support::converse_with(&mut a.command(&["connect", "agent-b", service]));
        let request = "POST / HTTP/1.1\r\naccept: application/json\r\n\r\n";
        connect.stdin.take().unwrap().write_all(request.as_bytes()).unwrap();
        let mut echo = String::new();
        connect.stdout.take().unwrap().read_to_string(&mut echo).unwrap();
        assert_eq!((echo.as_str(), connect.wait().unwrap().code()), (request, Some(0)));
    }
}
