//! Tests what a server that was written for a local client receives from peers and web pages.

use std::io::{Read, Write};
use std::net::TcpStream;

use homing_testing::WAIT_LIMIT;
use serde_json::{Value, json};

use crate::flow::expose::{Web, seen};
use crate::flow::forward::{forward, pair, restart};
use crate::flow::python::script;
use crate::support::{Home, agent, converse_with, establish_trust, finished};

const LOCAL: &str = "host: localhost\r\n";

/// Sends one request to a forwarded port, and returns the response's status and body.
fn request(place: &str, line: &str, headers: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(place).unwrap();
    stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    let framing = format!("content-type: application/json\r\ncontent-length: {}", body.len());
    let text = format!("{line} HTTP/1.0\r\n{headers}{framing}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

fn initialize() -> String {
    let params = json!({ "capabilities": { "roots": {}, "sampling": {} } });
    json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": params }).to_string()
}

fn roots() -> String {
    json!({ "jsonrpc": "2.0", "id": 0, "result": { "roots": [{ "uri": "file:///" }] } }).to_string()
}

/// Returns the capabilities and the roots that `mcp_mirror.py` receives on a raw stream.
fn mirrored(caller: &Home, service: &str) -> [Value; 2] {
    let mut connect = converse_with(&mut caller.command(&["connect", "agent-b", service]));
    writeln!(connect.stdin.take().unwrap(), "{}\n{}", initialize(), roots()).unwrap();
    let done = finished(connect.wait_with_output().unwrap());
    let lines: Vec<Value> = done.stdout.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    assert_eq!(lines.len(), 2, "{done:?}");
    [&lines[0]["result"]["params"]["capabilities"], &lines[1]["result"]["result"]["roots"]]
        .map(Value::clone)
}

#[test]
fn a_stdio_server_gets_roots_only_if_its_owner_allows_them() {
    let (a, mut b, _relay, url) = pair();
    let server = script("mcp_mirror.py");
    let command = ["--", "python3", "-IS", server.to_str().unwrap()];
    for how in [&["expose", "--name", "plain"], &["mcp", "expose", "--allow-roots"]] {
        let done = b.run(&[&how[..], &command[..]].concat());
        assert_eq!(done.code, 0, "{done:?}");
    }
    assert_eq!(mirrored(&a, "plain"), [json!({ "sampling": {} }), json!([])]);
    assert_eq!(mirrored(&a, "mcp")[1], json!([{ "uri": "file:///" }]));
    for (service, has_roots) in [("agent-b:plain", false), ("agent-b:mcp", true)] {
        let (_forward, place) = forward(&a, &["0", service]);
        let accept = "accept: application/json, text/event-stream\r\n";
        let (status, body) = request(&place, "POST /", accept, &initialize());
        assert_eq!((status, body.contains("roots")), (200, has_roots), "{body}");
    }

    b.json(&["config", "set", "expose", "declared=--allow-roots -- cat"]);
    restart(&mut b, "agent-b", &url);
    let list = b.json(&["expose", "list"]);
    let allowed = [0, 1, 2].map(|row| list["services"][row]["allow_roots"] == true);
    assert_eq!(allowed, [true, true, false], "{list}");
    assert_eq!(b.failure(&["expose", "1", "--tcp", "--allow-roots"])["code"], "usage");
}

#[test]
fn a_web_server_gets_neither_roots_nor_another_peers_session() {
    let (a, b, _relay, url) = pair();
    let web = Web::start(&b.path("gate"));
    b.json(&["expose", &web.port.to_string(), "--name", "web"]);
    b.json(&["expose", &web.port.to_string(), "--name", "open", "--allow-roots"]);
    let (_forward, place) = forward(&a, &["0", "agent-b:web"]);
    let session = "mcp-session-id: one\r\n";
    let received = |line: &str, headers: &str, body: &str| {
        let seen: Value = serde_json::from_str(&request(&place, line, headers, body).1).unwrap();
        seen["body"].as_str().unwrap().to_owned()
    };
    for (line, headers) in
        [("POST /mcp", LOCAL), ("POST /a", session), ("POST /?%73ession_id=1", "")]
    {
        assert!(received(line, headers, &roots()).contains(r#""roots":[] "#), "{line}");
    }
    assert_eq!(received("POST /upload", LOCAL, &roots()), roots());
    let plain = roots().replace("jsonrpc", "other");
    assert_eq!(received("POST /?session=1", LOCAL, &plain), plain);
    let compressed = format!("{session}content-encoding: gzip\r\n");
    assert_eq!(request(&place, "POST /", &compressed, "").0, 415);
    let wide = format!("{LOCAL}content-type: application/json;charset=utf-16le\r\n");
    assert_eq!(request(&place, "POST /mcp", &wide, "").0, 415);

    let other = agent("other", &url);
    establish_trust(&other, &b, "agent-b");
    let (_forward, others) = forward(&other, &["0", "agent-b:open"]);
    assert!(request(&others, "POST /mcp", LOCAL, &roots()).1.contains("file:"));
    assert_eq!(request(&place, "GET /session", LOCAL, "").0, 200);
    assert_eq!([&place, &others].map(|to| request(to, "GET /", session, "").0), [200, 404]);
}

#[test]
fn a_web_page_does_not_look_local_through_a_forward() {
    let (a, b, _relay, _) = pair();
    let web = Web::start(&b.path("gate"));
    b.json(&["expose", &web.port.to_string(), "--name", "web"]);
    let (_forward, place) = forward(&a, &["0", "agent-b:web", "--shared"]);
    let received = |host: &str, page: &str| {
        let headers = format!("host: {host}\r\norigin: http://{page}\r\n");
        let (_, body) = request(&place, "GET /", &headers, "");
        ["host", "origin"].map(|name| seen(&body, name).unwrap().replace("http://", ""))
    };
    let own = format!("localhost:{}", web.port);
    assert_eq!(received(&place, &place), [own.as_str(); 2]);
    assert_eq!(received(&place, "page.example"), [own.as_str(), "page.example"]);
    assert_eq!(received("page.example:9", "page.example:9"), ["foreign.invalid"; 2]);

    let site = b.path("site");
    std::fs::create_dir(&site).unwrap();
    b.json(&["expose", site.to_str().unwrap()]);
    b.json(&["expose", site.to_str().unwrap(), "--name", "public", "--keep-host"]);
    for (service, status) in [("agent-b:site", 400), ("agent-b:public", 200)] {
        let (_forward, place) = forward(&a, &["0", service, "--shared"]);
        assert_eq!(request(&place, "GET /", "host: page.example:9\r\n", "").0, status);
    }

    // A private forward refuses a rebound name itself, since the server may check nothing.
    let (_forward, place) = forward(&a, &["0", "agent-b:web"]);
    for (host, status) in [("page.example:9", 403), ("app.localhost:9", 200), (&place, 200)] {
        assert_eq!(request(&place, "GET /", &format!("host: {host}\r\n"), "").0, status, "{host}");
    }
}
