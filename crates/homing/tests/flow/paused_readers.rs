//! A reader that pauses slows its writer down. It loses nothing and breaks no other stream.
//!
//! QUIC keeps each unread small write as a fragment, and `noq` 1.4 closed the whole connection when
//! a stream had more than 2,048 of them.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use homing_testing::until;
use nix::sys::socket::{setsockopt, sockopt};
use rustix::net;

use crate::flow::forward::{noise, pair};
use crate::flow::stream_failures::{echo, echo_client, expose_echo};
use crate::flow::transfers::{Client, Route, Side, open_with, routes, with_each_process_server};
use crate::support::Home;

/// The size and number of the small writes: enough for 2,048 to remain once the pipes and sockets
/// on the way are full.
const SMALL: (usize, usize) = (300, 3_500);
/// The size and number of the large writes, which overflow the stream's window of 1.25 MB.
const LARGE: (usize, usize) = (256 * 1_024, 6);
const BYTES: usize = SMALL.0 * SMALL.1 + LARGE.0 * LARGE.1;
/// Keeps each small write in a packet of its own.
const PACE: Duration = Duration::from_millis(1);
/// How long the writers must make no progress before the readers continue.
const STALL: Duration = Duration::from_millis(500);

/// Writes to each side while nobody reads, and then reads everything from each.
fn pause_readers(sides: &mut [Side], bystander: &mut Side) {
    let (data, writes) = (&noise(BYTES), &AtomicUsize::new(0));
    thread::scope(|scope| {
        let mut outputs = Vec::new();
        for Side { input, output, .. } in sides {
            outputs.push(output);
            scope.spawn(move || {
                let (small, large) = data.split_at(SMALL.0 * SMALL.1);
                for piece in small.chunks(SMALL.0).chain(large.chunks(LARGE.0)) {
                    input.as_mut().unwrap().write_all(piece).unwrap();
                    writes.fetch_add(1, Ordering::Relaxed);
                    thread::sleep(PACE);
                }
            });
        }
        until("the writers are blocked or done", || {
            let before = writes.load(Ordering::Relaxed);
            thread::sleep(STALL);
            writes.load(Ordering::Relaxed) == before
        });
        // This runs in a thread, so that the readers release the writers even if it fails.
        let during_pause = scope.spawn(|| echo(bystander)).join();
        for output in outputs {
            scope.spawn(move || {
                let mut received = vec![0; BYTES];
                output.read_exact(&mut received).unwrap();
                assert!(received == *data, "the data differs");
            });
        }
        during_pause.unwrap();
    });
    echo(bystander);
}

/// Keeps the kernel's buffers small. On loopback they would hold megabytes and hide the pause.
fn narrow(socket: &impl AsFd) {
    setsockopt(socket, sockopt::RcvBuf, &(32 * 1_024)).unwrap();
    // The sender sizes its buffer from the segment size.
    setsockopt(socket, sockopt::TcpMaxSeg, &1_024).unwrap();
    setsockopt(socket, sockopt::TcpNoDelay, &true).unwrap();
}

fn narrow_listener() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    narrow(&listener);
    listener
}

fn narrow_stream(address: &str) -> TcpStream {
    let socket = homing_testing::tcp_socket();
    narrow(&socket);
    net::connect(&socket, &address.parse::<SocketAddr>().unwrap()).unwrap();
    socket.into()
}

/// Runs `test` with two agents and a stream between them that must stay open.
fn with_bystander(test: impl FnOnce(&Home, &Home, &mut Side)) {
    let (a, b, _relay, _) = pair();
    expose_echo(&b);
    test(&a, &b, &mut echo_client(&a));
}

fn pause_on(routes: impl Iterator<Item = Route>) {
    with_bystander(|a, b, bystander| {
        for (n, route) in routes.enumerate() {
            println!("{route:?}");
            let name = format!("case-{n}");
            let sides = open_with(a, b, route, &name, &narrow_listener(), narrow_stream);
            pause_readers(&mut <[Side; 2]>::from(sides), bystander);
        }
    });
}

#[test]
fn through_connect() {
    pause_on(routes().filter(|route| matches!(route.0, Client::Connect)));
}

#[test]
fn through_forward() {
    pause_on(routes().filter(|route| matches!(route.0, Client::Forward)));
}

#[test]
fn through_a_served_process() {
    with_bystander(|a, b, bystander| {
        // The process stops reading when its own output is not read.
        with_each_process_server(b, "cat", |args| {
            pause_readers(&mut [Side::command(a, args)], bystander);
        });
    });
}

#[test]
fn seventy_stalled_downloads_do_not_block_another_stream() {
    with_bystander(|a, b, bystander| {
        let target = narrow_listener();
        b.json(&["expose", &target.local_addr().unwrap().to_string(), "--name", "raw", "--tcp"]);
        let gateway = a.json(&["info"])["gateway"]["listen"].as_str().unwrap().to_owned();
        let host = "raw.agent-b.agent.internal";
        let window = vec![0; 1_250_000];
        let mut stalled = Vec::new();
        for _ in 0..70 {
            let mut client = narrow_stream(&gateway);
            write!(client, "CONNECT {host}:80 HTTP/1.1\r\nHost: {host}\r\n\r\n").unwrap();
            expect_head(&mut client, "HTTP/1.1 200");
            client.write_all(b"!").unwrap();
            // The daemon's health checks connect too, and send nothing.
            let mut callers = target.incoming().map(Result::unwrap);
            let mut server = callers.find(|mut it| it.read_exact(&mut [0]).is_ok()).unwrap();
            server.set_write_timeout(Some(homing_testing::WAIT_LIMIT)).unwrap();
            server.write_all(&window).unwrap();
            stalled.push((client, server));
        }
        echo(bystander);
    });
}

#[test]
fn through_the_gateway() {
    with_bystander(|a, b, bystander| {
        let target = narrow_listener();
        let address = target.local_addr().unwrap().to_string();
        b.json(&["expose", &address, "--name", "raw", "--tcp"]);
        b.json(&["expose", &address, "--name", "web", "--http"]);
        let gateway = a.json(&["info"])["gateway"]["listen"].as_str().unwrap().to_owned();
        let send = |request: &[u8]| {
            let mut client = narrow_stream(&gateway);
            client.write_all(request).unwrap();
            client
        };
        let accept = || target.accept().unwrap().0;
        let mut pause = |sockets: [TcpStream; 2]| {
            pause_readers(&mut sockets.map(|socket| Side::socket(socket, None)), bystander);
        };

        let host = "raw.agent-b.agent.internal";
        let mut client =
            send(format!("CONNECT {host}:80 HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
        expect_head(&mut client, "HTTP/1.1 200");
        pause([client, accept()]);

        // SOCKS5 without authentication: the greeting, then a request for a host name and port 80.
        let mut client = send(&[5, 1, 0]);
        client.read_exact(&mut [0; 2]).unwrap();
        client
            .write_all(&[&[5, 1, 0, 3, host.len() as u8], host.as_bytes(), &[0, 80]].concat())
            .unwrap();
        client.read_exact(&mut [0; 10]).unwrap();
        pause([client, accept()]);

        let body = format!("Content-Length: {BYTES}");
        let upgrade = "Connection: upgrade\r\nUpgrade: websocket";
        for (method, status, headers) in [("GET", 101, upgrade), ("POST", 200, &body)] {
            let line = format!("{method} /@agent-b/web/ HTTP/1.1");
            let mut client =
                send(format!("{line}\r\nHost: {gateway}\r\n{headers}\r\n\r\n").as_bytes());
            let mut server = accept();
            expect_head(&mut server, method);
            write!(server, "HTTP/1.1 {status} OK\r\n{headers}\r\n\r\n").unwrap();
            expect_head(&mut client, &format!("HTTP/1.1 {status}"));
            pause([client, server]);
        }
    });
}

/// Reads the head of an HTTP message, and nothing after it.
fn expect_head(socket: &mut TcpStream, start: &str) {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        socket.read_exact(&mut byte).unwrap();
        head.push(byte[0].into());
    }
    assert!(head.starts_with(start), "{head}");
}
