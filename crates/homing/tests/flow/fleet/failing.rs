//! Calls to a tag of which one member's server fails or dies.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use homing_testing::web::{Client, Server};
use homing_testing::{ReservedPort, WAIT_LIMIT, until};
use serde_json::Value;

use super::{Fleet, invite, member, text};
use crate::support::{Home, Running};

const UNAVAILABLE: &str = "HTTP/1.1 503 -\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const PARTIAL: &str = "HTTP/1.1 200 -\r\ncontent-length: 9\r\n\r\npart";
const ONE_CHUNK: &str = "HTTP/1.1 200 -\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n";
/// Each faulty service's name, what it answers, and whether it then hangs instead of closing.
const FAULTS: [(&str, &str, bool); 7] = [
    ("loading", UNAVAILABLE, false),
    ("full", "HTTP/1.1 429 -\r\nconnection: close\r\n\r\n", false),
    ("rpc", "HTTP/1.1 200 -\r\ngrpc-status: 14\r\nconnection: close\r\n\r\n", false),
    ("closing", "", false),
    ("truncating", PARTIAL, false),
    ("silent", "", true),
    ("stalling", PARTIAL, true),
];
/// When the client of a hanging server gives up.
const PATIENCE: Duration = Duration::from_millis(600);

fn faulty_server(answer: &'static str, hangs: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut hanging = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let _end = BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = stream.write_all(answer.as_bytes());
            hanging.extend(hangs.then_some(stream));
        }
    });
    address
}

fn serve(name: &str, port: &ReservedPort) -> Server {
    Server::start(name, TcpListener::bind(port.address()).unwrap())
}

fn expose(home: &Home, service: &str, address: impl std::fmt::Display) {
    home.json(&["expose", &format!("http://{address}"), "--name", service]);
}

/// Returns the health of the members `bad` and `good`.
fn health(caller: &Home, service: &str) -> Vec<String> {
    let list = caller.json(&["services"]);
    let rows = list["services"].as_array().unwrap().iter().filter(|row| row["service"] == service);
    let replicas = rows.flat_map(|row| row["replicas"].as_array().unwrap());
    replicas.map(|replica| text(&replica["health"])).collect()
}

fn forward(caller: &Home, service: &str) -> (Running, SocketAddr) {
    let mut command = caller.command(&["forward", "0", &format!("tag:worker:{service}"), "--json"]);
    let mut forward = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(forward.0.stdout.take().unwrap()).lines();
    let first: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    std::thread::spawn(move || lines.map_while(Result::ok).count());
    (forward, text(&first["local"]).parse().unwrap())
}

/// Makes one request on a new connection, whatever comes of it.
fn request(address: SocketAddr, path: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let _ = stream.write_all(head.as_bytes());
    let _ = stream.read_to_end(&mut Vec::new());
}

#[test]
fn a_member_that_keeps_failing_in_any_way_is_paused_and_shown_so() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let gateway = text(&admin.json(&["info"])["gateway"]["listen"]).parse().unwrap();
    let [bad, good] = ["bad", "good"].map(|name| member(name, &token));
    let port = ReservedPort::any();
    let _server = serve("good", &port);
    for (service, answer, hangs) in FAULTS.into_iter().chain([("web", UNAVAILABLE, false)]) {
        expose(&good, service, port.address());
        expose(&bad, service, faulty_server(answer, hangs));
    }
    until("both offer all services", || health(admin, "web") == ["ready"; 2]);
    for (service, ..) in FAULTS {
        until(&format!("the {service} member is paused"), || {
            request(gateway, &format!("/@tag:worker/{service}/work"));
            health(admin, service) == ["paused", "ready"]
        });
    }
    let (_forward, local) = forward(admin, "web");
    until("the member behind forward is paused", || {
        request(local, "/work");
        health(admin, "web") == ["paused", "ready"]
    });
    let mut client = Client::of_gateway(local);
    until("a kept connection is served", || client.get("/work"));
    let explained = admin.json(&["explain", "self", "tag:worker", "web"]).to_string();
    assert!(explained.contains("paused after repeated failures: bad"), "{explained}");
}

#[test]
fn a_member_that_leaves_responses_unfinished_is_paused_behind_forward() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let [bad, good] = ["bad", "good"].map(|name| member(name, &token));
    let port = ReservedPort::any();
    let _server = serve("good", &port);
    let truncating = [("sized", PARTIAL, false), ("chunked", ONE_CHUNK, false)];
    let silent = cfg!(target_os = "linux").then_some(("silent", "", true));
    for (service, answer, hangs) in truncating.into_iter().chain(silent) {
        expose(&good, service, port.address());
        expose(&bad, service, faulty_server(answer, hangs));
        until("both offer the service", || health(admin, service) == ["ready"; 2]);
        let (_forward, local) = forward(admin, service);
        until(&format!("the {service} member is paused"), || {
            request(local, "/work");
            health(admin, service) == ["paused", "ready"]
        });
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_close_behind_forward_cancels_the_request_and_a_half_close_does_not() {
    let Fleet { admin, .. } = &Fleet::new();
    let worker = member("worker", &invite(admin, &["--tag", "worker"]));
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    expose(&worker, "web", server.local_addr().unwrap());
    until("the member offers it", || health(admin, "web") == ["ready"]);
    let (_forward, local) = forward(admin, "web");
    let begin_request = || {
        let mut client = TcpStream::connect(local).unwrap();
        client.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        let (accepted, _) = until("the request arrives", || server.accept().ok());
        accepted.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        assert!(BufReader::new(&accepted).lines().any(|line| line.unwrap().is_empty()));
        (client, accepted)
    };

    let (mut waiting, mut kept) = begin_request();
    waiting.shutdown(std::net::Shutdown::Write).unwrap();
    let (leaving, mut cancelled) = begin_request();
    drop(leaving);

    assert_eq!(cancelled.read(&mut [0]).unwrap(), 0);
    kept.write_all(b"HTTP/1.1 204 -\r\n\r\n").unwrap();
    let mut status = [0; 12];
    waiting.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 204");
}

/// Reads HTTP/2 frames up to one of this type.
fn skip_to_frame(stream: &mut TcpStream, kind: u8) {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        stream.read_exact(&mut vec![0; length as usize]).unwrap();
        if head[3] == kind {
            return;
        }
    }
}

#[test]
fn kept_connections_leave_a_member_whose_server_has_died() {
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let [bad, good] = ["bad", "good"].map(|name| member(name, &token));
    let ports = [ReservedPort::any(), ReservedPort::any()];
    let mut dying = serve("bad", &ports[0]);
    expose(&bad, "web", ports[0].address());
    until("one member offers it", || health(admin, "web") == ["ready"]);
    let (_forward, local) = forward(admin, "web");
    let mut client = Client::of_gateway(local);
    assert_eq!(client.get("/work").as_deref(), Ok("bad"));
    let mut channel = TcpStream::connect(local).unwrap();
    channel.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    channel.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    skip_to_frame(&mut channel, SETTINGS);

    let _server = serve("good", &ports[1]);
    expose(&good, "web", ports[1].address());
    dying.stop();
    until("the client reaches the other", || client.get("/work").as_deref() == Ok("good"));
    skip_to_frame(&mut channel, GOAWAY);
}
