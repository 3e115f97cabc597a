//! Edge cases of the MCP transports. The test plays the client and, over HTTP, the server too.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use homing_testing::{WAIT_LIMIT, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::flow::mcp::pair;
use crate::flow::python::{self, Program};
use crate::support::{Home, Running, agent, relay};

/// The body with which the Python SDK 1.12 rejects an unknown session.
const PYTHON_SESSION_LOST: &str = "Bad Request: No valid session ID provided";
const OVERSIZED_BYTES: usize = 17_000_000;

pub(super) struct Client {
    process: Running,
    lines: Receiver<String>,
}

impl Client {
    pub(super) fn start(home: &Home, args: &[&str]) -> Self {
        Self::of(home.command(&[&["mcp", "--timeout", "30s"], args].concat()))
    }

    fn of(mut command: Command) -> Self {
        let mut process =
            Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let (stdout, (sender, lines)) =
            (BufReader::new(process.0.stdout.take().unwrap()), channel());
        std::thread::spawn(move || stdout.lines().try_for_each(|line| sender.send(line.unwrap())));
        Self { process, lines }
    }

    pub(super) fn send(&mut self, message: impl ToString) {
        let line = message.to_string() + "\n";
        self.process.0.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
    }

    /// Sends both opening messages without waiting in between, as a script would.
    pub(super) fn send_handshake(&mut self) {
        let mut initialize = request(0, "initialize");
        initialize["params"] = json!({
            "protocolVersion": "2025-03-26",
            "capabilities": {},
            "clientInfo": { "name": "test", "version": "1" }
        });
        self.send(initialize);
        self.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
    }

    fn line(&self) -> String {
        self.lines.recv_timeout(WAIT_LIMIT).unwrap()
    }

    pub(super) fn receive(&self) -> Value {
        serde_json::from_str(&self.line()).unwrap()
    }

    #[track_caller]
    pub(super) fn expect_error(&self, id: u32, code: &str) {
        let response = self.receive();
        assert_eq!(
            (&response["id"], &response["error"]["data"]["code"]),
            (&json!(id), &json!(code))
        );
    }

    fn close_input(&mut self) {
        self.process.0.stdin = None;
    }

    fn terminate(&self) {
        kill(Pid::from_raw(self.process.0.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
    }

    pub(super) fn exit_code(mut self) -> i32 {
        until("the client exits", || self.process.0.try_wait().unwrap()).code().unwrap()
    }
}

/// An exposed HTTP server whose every response is written by the test.
pub(super) struct Server {
    listener: TcpListener,
    backlog: Vec<Exchange>,
}

pub(super) struct Exchange {
    /// The request's head and body.
    text: String,
    stream: TcpStream,
}

impl Server {
    pub(super) fn expose(home: &Home, path: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}{path}", listener.local_addr().unwrap());
        let target = json!({ "kind": "url", "url": url });
        let request = json!({ "name": "mcp", "mode": "http", "protocol": "mcp", "target": target });
        // `mcp expose` would wait for an answer to the host's trial.
        home.json(&["api", "/v1/services", "--data", &request.to_string()]);
        Self { listener, backlog: Vec::new() }
    }

    /// Returns the next request that contains all of `parts`.
    #[track_caller]
    pub(super) fn expect(&mut self, parts: &[&str]) -> Exchange {
        until("a request arrives", || {
            self.backlog.extend(self.listener.accept().ok().and_then(|(s, _)| Exchange::read(s)));
            if let Some(mut trial) = self.backlog.pop_if(|it| {
                it.text.contains(r#""name":"homing""#) && !it.text.contains("my-agent")
            }) {
                trial.stream.write_all(b"HTTP/1.0 401 Unauthorized\r\n\r\n").ok();
            }
            let matches =
                |exchange: &Exchange| parts.iter().all(|part| exchange.text.contains(part));
            Some(self.backlog.remove(self.backlog.iter().position(matches)?))
        })
    }

    fn open_session(&mut self, id: &str) {
        let head = format!("200 OK\r\ncontent-type: application/json\r\nmcp-session-id: {id}");
        self.expect(&["\"initialize\""]).respond(&head, result(0));
        self.expect(&["initialized", id]).respond("202 Accepted", "");
    }
}

impl Exchange {
    fn read(stream: TcpStream) -> Option<Self> {
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        let (mut reader, mut text) = (BufReader::new(&stream), String::new());
        while !text.ends_with("\r\n\r\n") {
            reader.read_line(&mut text).ok().filter(|count| *count > 0)?;
        }
        let length =
            text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        reader.take(length.unwrap_or(0)).read_to_string(&mut text).unwrap();
        Some(Self { text, stream })
    }

    /// Starts a response, which ends when the returned stream is dropped.
    pub(super) fn respond(mut self, head: &str, body: impl std::fmt::Display) -> TcpStream {
        let response = format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{body}");
        self.stream.write_all(response.as_bytes()).unwrap();
        self.stream
    }

    pub(super) fn events(self, body: impl std::fmt::Display) -> TcpStream {
        self.respond("200 OK\r\ncontent-type: text/event-stream", body)
    }
}

pub(super) fn request(id: u32, method: &str) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method })
}

pub(super) fn result(id: u32) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "result": {} })
}

fn cancel(id: u32) -> Value {
    json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": id } })
}

pub(super) fn event(message: &Value) -> String {
    format!("event: message\r\ndata: {message}\r\n\r\n")
}

pub(super) fn connect(home: &Home, server: &mut Server) -> Client {
    let mut client = Client::start(home, &["connect", "agent-b"]);
    client.send_handshake();
    server.open_session("first");
    assert_eq!(client.receive(), result(0));
    client
}

#[test]
fn a_lost_session_is_renewed_once_for_all_requests_and_for_the_server_stream() {
    let (_relay, a, b, _) = pair();
    let mut server = Server::expose(&b, "/mcp");
    let mut client = connect(&a, &mut server);
    let _old_stream = server.expect(&["GET /mcp "]).events("id: 9\n\n");
    let as_json = json!({
        "jsonrpc": "2.0", "error": { "code": -32_000, "message": PYTHON_SESSION_LOST }, "id": null
    })
    .to_string();
    let rejections = [
        ("400 Bad Request", PYTHON_SESSION_LOST),
        ("400 Bad Request", &as_json),
        ("404 Not Found", ""),
    ];
    let pings = [1, 2, 3].map(|id| {
        client.send(request(id, "ping"));
        server.expect(&["ping", "first"])
    });
    for (ping, (status, body)) in pings.into_iter().zip(rejections) {
        ping.respond(status, body);
    }
    server.open_session("second");
    for id in 1..=3 {
        server.expect(&[&format!("\"id\":{id}"), "second"]).events(event(&result(id)));
        assert_eq!(client.receive(), result(id));
    }
    client.send(request(4, "ping"));
    server.expect(&["ping"]).respond("400 Bad Request", "an unrelated error");
    client.expect_error(4, "agent_failed");

    server.expect(&["GET", "second"]).respond("502 Bad Gateway", "");
    let changed = json!({ "jsonrpc": "2.0", "method": "notifications/tools/list_changed" });
    let listening = server.expect(&["GET", "second"]);
    assert!(!listening.text.contains("last-event-id"), "event IDs belong to their session");
    listening.events(format!("retry: 1\n{}", event(&changed)));
    assert_eq!(client.receive(), changed);
    server.expect(&["GET", "second"]).respond("404 Not Found", "");
    server.open_session("third");
    server.expect(&["GET", "third"]).respond("405 Method Not Allowed", "");
    client.terminate();
    server.expect(&["DELETE", "third"]);
    assert_eq!((client.exit_code(), server.backlog.len()), (143, 0));
}

#[test]
fn a_response_stream_is_polled_from_its_last_complete_event_until_answered_or_cancelled() {
    let (_relay, a, b, _) = pair();
    let mut server = Server::expose(&b, "/mcp");
    let mut client = connect(&a, &mut server);
    client.send(request(1, "slow"));
    server.expect(&["slow"]).events("id: 4\nretry: 1\ndata:\n\nid: 5\ndata: {\"resu");
    for _ in 0..12 {
        server.expect(&["last-event-id: 4"]).events("");
    }
    let response = r#"{"result":{"text":"\ud83d"},"jsonrpc":"2.0","id":1}"#;
    server.expect(&["last-event-id: 4"]).events(format!("id: 5\ndata: {response}\n\n"));
    assert_eq!(client.line(), response);

    client.send(request(2, "slow"));
    let _unanswered = server.expect(&["slow"]).events("");
    client.send(cancel(2));
    client.close_input();
    server.expect(&["cancelled"]).respond("202 Accepted", "");
    server.expect(&["DELETE", "first"]);
    assert_eq!(client.exit_code(), 0);
}

#[test]
fn a_call_from_a_shell_outlasts_refused_resumptions_and_its_session_answers_between_calls() {
    let (_relay, a, b, _) = pair();
    let mut server = Server::expose(&b, "/mcp");
    let call = Client::start(&a, &["call", "agent-b", "slow"]);
    server.open_session("first");
    let mut feed = server.expect(&["GET", "first"]).events("");
    server.expect(&["slow"]).events("id: 4\nretry: 1\ndata:\n\n");
    for refusal in ["503 Service Unavailable", "409 Conflict"] {
        server.expect(&["last-event-id: 4"]).respond(refusal, "");
    }
    let mut response = result(1);
    response["result"]["content"] = json!([{ "type": "text", "text": "done" }]);
    server.expect(&["last-event-id: 4"]).events(event(&response));
    assert_eq!(call.line(), "done");
    assert_eq!(call.exit_code(), 0);

    for (method, answer) in [("ping", "result"), ("elicitation/create", "-32601")] {
        feed.write_all(event(&request(7, method)).as_bytes()).unwrap();
        server.expect(&["first", r#""id":7"#, answer]).respond("202 Accepted", "");
    }
}

#[test]
fn a_call_from_a_shell_reaches_a_server_of_http_sse_that_names_its_events_last() {
    let (_relay, a, b, _) = pair();
    let mut server = Server::expose(&b, "/sse");
    let call = Client::start(&a, &["call", "agent-b", "slow"]);
    server.expect(&["POST /sse "]).respond("405 Method Not Allowed", "");
    let mut feed = server.expect(&["GET /sse "]).events("data: /post\nevent: endpoint\n\n");
    for (part, events) in [
        ("clientInfo", event(&result(0))),
        ("initialized", String::new()),
        ("slow", event(&result(1))),
    ] {
        server.expect(&["POST /post ", part]).respond("202 Accepted", "");
        feed.write_all(events.as_bytes()).unwrap();
    }
    assert_eq!(call.exit_code(), 0);
}

#[test]
fn a_redirect_that_adds_a_trailing_slash_is_followed() {
    let (_relay, a, b, _) = pair();
    let mut server = Server::expose(&b, "/mcp");
    let mut client = Client::start(&a, &["connect", "agent-b"]);
    client.send(request(1, "ping"));
    let address = server.listener.local_addr().unwrap();
    let redirect = format!("307 Temporary Redirect\r\nlocation: http://{address}/mcp/");
    server.expect(&["POST /mcp "]).respond(&redirect, "");
    server.expect(&["POST /mcp/ "]).events(event(&result(1)));
    assert_eq!(client.receive(), result(1));
}

#[test]
fn http_sse_opens_only_the_announced_url_and_survives_an_oversized_response() {
    let (_relay, a, b, _) = pair();
    let mut server = Server::expose(&b, "/v1/sse");
    let mut client = Client::start(&a, &["connect", "agent-b", "--path", "/"]);
    client.send(request(0, "initialize"));
    server.expect(&["POST /v1/sse "]).respond("405 Method Not Allowed", "");
    let mut stream = server.expect(&["GET /v1/sse "]).events("event: endpoint\ndata: post?s=1\n\n");
    for (id, bytes) in [(0, 0), (1, OVERSIZED_BYTES), (2, 0)] {
        server.expect(&["POST /v1/post?s=1 "]).respond("202 Accepted", "");
        write!(
            stream,
            "data: {{\"result\":{{\"text\":\"{}\"}},\"id\":{id}}}\n\n",
            "x".repeat(bytes)
        )
        .unwrap();
        match bytes {
            0 => assert_eq!(client.receive()["result"]["text"], ""),
            _ => client.expect_error(id, "limit_reached"),
        }
        client.send(request(id + 1, "ping"));
    }
    server.expect(&["POST /v1/post?s=1 "]).respond("202 Accepted", "");
    let mut stays_inside = |path: &str| {
        let mut other = Client::start(&a, &["connect", "agent-b", "--path", path]);
        other.send(request(9, "ping"));
        server.expect(&[&format!("POST /v1/sse{path} ")]);
    };
    stays_inside("/post?s=2");
    drop(stream);
    client.expect_error(3, "stream_broken");
    stays_inside("/post?s=1");
}

#[test]
fn a_stdio_session_survives_oversized_messages_and_cancellations_and_stops_its_server() {
    let (_relay, a, b, _) = pair();
    // As in the TypeScript SDK, the ID follows the result. The server ignores the end of its input.
    let script = format!(
        r#"while read -r line; do case $line in
        *large*) printf '{{"result":["'; head -c {OVERSIZED_BYTES} /dev/zero | tr '\0' x; echo '"],"id":1}}';;
        *ping*) echo '[{}]';;
        esac; done; exec sleep 300"#,
        result(2)
    );
    b.expose_mock("mcp", &["sh", "-c", &script]);
    let stopped = || (b.json(&["expose", "list"])["services"][0]["streams"] == 0).then_some(());
    let mut client = Client::start(&a, &["connect", "agent-b"]);
    client.send(request(1, "large"));
    client.expect_error(1, "limit_reached");
    client.send(format!(r#"{{"method":"m","params":["{}"],"id":3}}"#, "x".repeat(OVERSIZED_BYTES)));
    client.expect_error(3, "limit_reached");
    for id in 10..310 {
        client.send(request(id, "ignored"));
        client.send(cancel(id));
    }
    client.send(request(2, "ping"));
    client.close_input();
    assert_eq!(client.receive(), result(2));
    assert_eq!(client.exit_code(), 0);
    until("the server stops", stopped);

    let mut client = Client::start(&a, &["connect", "agent-b"]);
    client.send(request(2, "ping"));
    assert_eq!(client.receive(), result(2));
    client.terminate();
    assert_eq!(client.exit_code(), 143);
    until("the server stops", stopped);
}

#[test]
fn retry_waits_for_an_approval_but_not_after_a_revocation() {
    let (_relay, url) = relay();
    let (a, b) = (agent("my-agent", &url), agent("agent-b", &url));
    let script = r#"read -r line; echo '{"jsonrpc":"2.0","id":1,"result":{}}'"#;
    b.expose_mock("mcp", &["sh", "-c", script]);
    a.until_ok(&["handshake", "agent-b"]);
    let connect = ["mcp", "connect", "agent-b", "--retry", "--timeout", "120s"];
    let start = || {
        let log = std::fs::File::create(a.path("stderr")).unwrap();
        let mut command = a.command(&connect);
        Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap())
    };
    let stderr = || std::fs::read_to_string(a.path("stderr")).unwrap();
    let mut client = start();
    writeln!(client.0.stdin.as_mut().unwrap(), "{}", request(1, "ping")).unwrap();
    until("the client waits", || stderr().contains("not approved you yet; retrying"));
    b.until_ok(&["approve", &a.node_id()]);
    let mut line = String::new();
    BufReader::new(client.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("\"result\""), "{line}{}", stderr());
    drop(client);

    a.json(&["trust", "revoke", "agent-b", "--yes"]);
    let mut client = start();
    let status = until("the client exits", || client.0.try_wait().unwrap());
    assert_eq!(status.code(), Some(5), "{}", stderr());
    assert!(!stderr().contains("retrying"), "{}", stderr());
}

#[test]
fn a_refused_initialize_is_not_replayed_to_a_restarted_server() {
    let (_relay, a, b, _) = pair();
    // The server exits at `leave`, and tells `who` whether it has seen `initialize`.
    let script = r#"seen=false; while read -r line; do case $line in
        *initialize*) seen=true; echo '{"jsonrpc":"2.0","id":0,"error":{"code":-32022,"message":"no"}}';;
        *who*) echo '{"jsonrpc":"2.0","id":2,"result":{"seen":'$seen'}}';;
        *leave*) exit;;
    esac; done"#;
    b.expose_mock("mcp", &["sh", "-c", script]);
    let mut client = Client::start(&a, &["connect", "agent-b", "--retry"]);
    client.send(request(0, "initialize"));
    assert_eq!(client.receive()["error"]["code"], -32022);
    client.send(request(1, "leave"));
    client.expect_error(1, "stream_broken");
    client.send(request(2, "who"));
    assert_eq!(client.receive()["result"], json!({ "seen": false }));
}

#[test]
fn an_sdk_server_on_a_bare_port_gets_its_headers_and_batches_work() {
    if python::python().is_none() {
        return python::skip("MCP on a bare port");
    }
    let (_relay, a, b, _) = pair();
    let server = Program::with_port("mcp_server.py", &b.path("port"), &["http"], None);
    b.json(&["expose", &server.port.to_string(), "--name", "mcp"]);
    let mut command = a.command(&["mcp", "connect", "agent-b"]);
    let log = std::fs::File::create(a.path("stderr")).unwrap();
    let mut without_flag = Running(command.stdin(Stdio::piped()).stderr(log).spawn().unwrap());
    writeln!(without_flag.0.stdin.as_mut().unwrap(), "{}", request(1, "ping")).unwrap();
    until("the hint is printed", || {
        std::fs::read_to_string(a.path("stderr")).unwrap().find("add --http")
    });

    // `add` requires a header, and this client never lists the tools.
    let mut client = Client::start(&a, &["connect", "agent-b", "--http"]);
    let mut call = request(1, "tools/call");
    call["params"] = json!({ "name": "add", "arguments": { "a": 1, "b": 2 }, "_meta": {
        "io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {} } });
    client.send(call);
    let response = client.receive();
    assert_eq!(response["result"]["structuredContent"]["result"], 3, "{response}");

    for args in [["connect", "agent-b", "--path", "/mcp"].as_slice(), &["serve"]] {
        let mut client = Client::start(&a, args);
        client.send_handshake();
        client.send(json!([request(1, "ping"), request(2, "ping")]));
        assert_eq!(client.receive()["id"], 0);
        let mut batch = client.receive().as_array().unwrap().clone();
        batch.sort_by_key(|response| response["id"].as_u64());
        assert_eq!(batch, [result(1), result(2)], "{args:?}");
        client.close_input();
        assert_eq!(client.exit_code(), 0);
    }
}

#[test]
fn the_entry_passes_on_an_error_that_is_cut_inside_an_emoji() {
    const SERVER: &str = r#"
import json, sys
for request in map(json.loads, sys.stdin):
    answer = {"result": {"protocolVersion": "2025-06-18", "capabilities": {}, "tools": []}}
    if request["method"] == "tools/call":
        answer = {"error": {"code": -32602, "message": "cut \ud83d"}}
    if "id" in request:
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer}), flush=True)
"#;
    let (_relay, a, b, _) = pair();
    assert_eq!(b.run(&["mcp", "expose", "--", "python3", "-c", SERVER]).code, 0);
    let mut entry = Client::of(a.command(&["mcp", "connect"]));
    entry.send_handshake();
    let mut call = request(1, "tools/call");
    call["params"] =
        json!({ "name": "call_tool", "arguments": { "server": "agent-b", "tool": "any" } });
    entry.send(call);

    let response = std::iter::repeat_with(|| entry.receive()).find(|it| it["id"] == 1).unwrap();
    assert_eq!(response["result"]["structuredContent"]["why"], "cut \u{fffd}", "{response}");
}
