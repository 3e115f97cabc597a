//! Tests that a daemon stays below 600 MB, whatever one request holds, and while its server hangs.
//!
//! Each large body has as many values as fit, since a parser's memory follows their number.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, Receiver, Sender};

use homing_testing::{WAIT_LIMIT, until};

use crate::flow::mcp::pair;
use crate::flow::tool_rules::{approve, begin, call, send, url};
use crate::support::Home;

const PEAK_BYTES_MAX: u64 = 600_000_000;
/// Leaves room for an envelope within the limit of 16 MiB.
const FILLING_BYTES: usize = (16 << 20) - 1_024;
/// Of 15 MiB each.
const UPLOADS: usize = 42;
const MCP: &str = "mcp-protocol-version: 2025-03-26\r\n";
const A2A: &str = "a2a-version: 1.0\r\n";
const RESULT: &str = r#"{"jsonrpc":"2.0","id":1,"result":{"content":[]}}"#;

#[test]
fn abandoned_uploads_to_a_hung_server_stay_below_the_cap() {
    let (_relay, caller, host, _) = pair();
    let hung = expose_server(&host, "a2a");
    let root = url(&caller, "a2a").trim_end_matches('/').to_owned();
    let file = format!(r#"{{"message":{{"parts":[{{"raw":"{}"}}]}}}}"#, "A".repeat(15 << 20));
    let upload = request("SendMessage", &file);

    // Together they are larger than the cap. The server keeps every connection, and reads no body.
    let mut connections = Vec::new();
    for _ in 0..2 * UPLOADS {
        let client = begin(&format!("{root}/hang"), "POST", A2A, &upload);
        client.set_nonblocking(true).unwrap();

        // On a busy machine, the caller may give up on a host that is reading such a body.
        until("the upload reaches the server, or fails", || {
            let before = connections.len();
            connections.extend(hung.try_iter());
            connections.len() > before || client.peek(&mut [0]).is_ok()
        });
        if connections.len() >= UPLOADS {
            break;
        }
    }
    assert!(connections.len() >= UPLOADS, "only {} uploads have arrived", connections.len());

    assert_eq!(send(&root, "POST", A2A, &upload).1, RESULT);
    assert_below_cap("abandoned uploads", &[&caller, &host]);
}

#[test]
fn no_request_to_a_web_server_exceeds_the_cap() {
    let (_relay, caller, host, _) = pair();
    expose_server(&host, "a2a");
    let url = url(&caller, "a2a");
    let metadata = format!(r#"{{"message":{{"metadata":{}}}}}"#, objects());

    for (what, headers, body, status) in [
        ("small objects", A2A, request("SendMessage", &metadata), "200"),
        ("many IDs", A2A, request("GetTask", &format!(r#"{{"id":{}}}"#, array("0"))), "400"),
        ("a batch of calls", MCP, array(&call(1, "search").to_string()), "400"),
    ] {
        assert_eq!(post(&url, headers, &body), status, "{what}");
        assert_below_cap(what, &[&caller, &host]);
    }
    assert_eq!(send(&url, "POST", A2A, &request("SendMessage", "{}")).1, RESULT);
}

#[test]
fn no_request_under_a_rule_for_tools_exceeds_the_cap() {
    let (_relay, caller, host, _) = pair();
    expose_server(&host, "mcp");
    approve(&host, &caller, &["mcp"], &["--tool", "search"]);
    let url = url(&caller, "mcp");
    let search = |rest: &str| request("tools/call", &format!(r#"{{"name":"search",{rest}}}"#));
    let nested = "[".repeat(FILLING_BYTES / 2) + &"]".repeat(FILLING_BYTES / 2);
    let filter = format!(r#"{{"notifications":{{"taskIds":{}}}}}"#, objects());

    for (what, body, status) in [
        ("a large ID", format!(r#"{{"id":{},"method":"ping"}}"#, objects()), "400"),
        ("a batch of numbers", array("0"), "403"),
        ("deep arguments", search(&format!(r#""arguments":{nested}"#)), "200"),
        ("many parameters", search(&members()), "400"),
        ("a large subscription", request("subscriptions/listen", &filter), "200"),
    ] {
        assert_eq!(post(&url, MCP, &body), status, "{what}");
        assert_below_cap(what, &[&caller, &host]);
    }
    assert_eq!(send(&url, "POST", MCP, &call(1, "search").to_string()).1, RESULT);
}

#[test]
fn no_batch_for_a_command_exceeds_the_cap() {
    let (_relay, caller, host, _) = pair();
    host.expose_mock("mcp", &["cat"]);
    let url = url(&caller, "mcp");

    let (head, body) = send(&url, "POST", MCP, &array("0"));
    assert_below_cap("a batch of numbers", &[&caller, &host]);
    assert!(head.contains(" 400 ") && body.contains("more than 1024 messages"), "{head}{body}");
    caller.json(&["ping", "agent-b"]);
}

#[test]
fn no_request_of_a_local_program_exceeds_the_cap() {
    let (_relay, caller, host, _) = pair();
    let objects = objects();

    let to_tool = r#""server":"agent-b","tool":"search""#;
    for (path, body, status) in [
        ("/v1/ping", format!(r#"{{"peer":{objects}}}"#), "400"),
        ("/v1/messages", format!(r#"{{"peer":"agent-b","json":{objects}}}"#), "400"),
        ("/v1/services", format!(r#"{{"target":{{"argv":{objects}}}}}"#), "400"),
        ("/v1/tools/call", format!(r#"{{{to_tool},"meta":{{"a":{objects}}}}}"#), "400"),
        ("/v1/tools/call", format!(r#"{{{to_tool},"arguments":{{"a":{objects}}}}}"#), "200"),
    ] {
        let answer = post_locally(&caller, path, &body);
        assert_below_cap(path, &[&caller, &host]);
        assert_eq!(&answer[9..12], status, "{path}: {answer}");
        assert_eq!(answer.contains("JSON values"), status == "400", "{path}: {answer}");
    }

    // The gateway's own MCP server reads its requests in the caller's daemon.
    let entry = format!("{}/mcp", url(&caller, "mcp").split_once("/@").unwrap().0);
    let greeting = request("initialize", &format!(r#"{{"capabilities":{{"a":{objects}}}}}"#));
    for (what, body, status) in [("a batch", array("0"), "400"), ("a greeting", greeting, "200")] {
        assert_eq!(post(&entry, "", &body), status, "{what}");
        assert_below_cap(what, &[&caller]);
    }
    caller.json(&["ping", "agent-b"]);
}

fn request(method: &str, params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#)
}

/// Returns the longest array of this item that fits into a request.
fn array(item: &str) -> String {
    let further = FILLING_BYTES / (item.len() + 1) - 1;
    format!("[{}{item}]", format!("{item},").repeat(further))
}

/// Returns such an array of objects, which cost the most for their length.
fn objects() -> String {
    array(r#"{"":0}"#)
}

/// Returns as many members with different keys as fit, without braces.
fn members() -> String {
    let all: Vec<_> = (0..FILLING_BYTES / 11).map(|key| format!(r#""{key:06x}":0"#)).collect();
    all.join(",")
}

/// Sends a request through the gateway, and returns the status.
fn post(url: &str, headers: &str, body: &str) -> String {
    send(url, "POST", headers, body).0[9..12].to_owned()
}

/// Sends a request to the local API, and returns the whole response.
fn post_locally(home: &Home, path: &str, body: &str) -> String {
    let mut socket = UnixStream::connect(home.path("homing.sock")).unwrap();
    socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    let fields = format!("content-type: application/json\r\ncontent-length: {}", body.len());
    write!(socket, "POST {path} HTTP/1.0\r\n{fields}\r\n\r\n{body}").unwrap();
    io::read_to_string(socket).unwrap()
}

#[track_caller]
fn assert_below_cap(what: &str, homes: &[&Home]) {
    for home in homes {
        let path = format!("/proc/{}/status", home.pid().unwrap());
        let status = std::fs::read_to_string(path).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
        let peak = line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1_024;

        println!("{what}: {} MB", peak / 1_000_000);
        assert!(peak < PEAK_BYTES_MAX, "after {what}, a daemon has taken {peak} bytes");
    }
}

/// Exposes a server that hangs at `/hang`, and returns the connections on which it does.
fn expose_server(home: &Home, name: &str) -> Receiver<TcpStream> {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", server.local_addr().unwrap());
    let (hang, hung) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in server.incoming().take(200).flatten() {
            serve(stream, &hang);
        }
    });
    home.json(&["expose", &url, "--name", name]);
    hung
}

fn serve(stream: TcpStream, hang: &Sender<TcpStream>) {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: Vec<_> = lines.map(|line| line.to_lowercase()).collect();
    if head.first().is_some_and(|line| line.starts_with("post /hang ")) {
        hang.send(stream).ok();
        return;
    }

    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink()).ok();
    let fields = "content-type: application/json\r\nconnection: close\r\ncontent-length";
    write!(&stream, "HTTP/1.1 200 OK\r\n{fields}: {}\r\n\r\n{RESULT}", RESULT.len()).ok();
}
