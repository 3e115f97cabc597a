//! What a program wrote before it failed arrives before the error, on every route.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;

use crate::flow::forward::{forward, noise, pair};
use crate::flow::transfers::{Side, open, routes, with_each_process_server};

/// More than a socket receives unread, and less than the daemons hold for a paused reader.
const LAST_BYTES: usize = 400_000;
/// Enough for a stream to ask for a lane.
const BUSY_BYTES: usize = 1_000_000;

/// Resets a socket as soon as the daemon has what was written to it.
fn reset(side: &mut Side) {
    side.input = None;
    side.output = Box::new(io::empty());
    let socket = side.socket.take().unwrap();
    set_socket_linger(&socket, Some(Duration::ZERO)).unwrap();
    socket.set_nonblocking(true).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        homing_os::linger::deliver(&mut tokio::net::TcpStream::from_std(socket).unwrap()).await;
    });
}

/// Sends `first` bytes, and then the last ones and a reset while the reader pauses.
fn check(mut writer: Side, mut reader: Side, first: usize) {
    thread::scope(|scope| {
        scope.spawn(|| writer.write(&vec![0; first]).unwrap());
        reader.output.read_exact(&mut vec![0; first]).unwrap();
    });
    let last = noise(LAST_BYTES);
    writer.write(&last).unwrap();
    reset(&mut writer);
    // This gives the reset a chance to overtake.
    thread::sleep(Duration::from_millis(200));
    let mut read = vec![0; LAST_BYTES];
    reader.output.read_exact(&mut read).unwrap();
    assert!(read == last);
    reader.assert_fails();
}

fn read_head(socket: &mut TcpStream) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
}

/// Accepts the next client that sends something. The daemon's health checks do not.
fn accept(target: &TcpListener) -> TcpStream {
    let mut callers = target.incoming().map(Result::unwrap);
    callers.find(|caller| matches!(caller.peek(&mut [0]), Ok(1))).unwrap()
}

#[test]
fn a_refusal_arrives_although_the_request_is_left_unread() {
    let (a, b, _relay, _) = pair();
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    b.json(&["expose", &target.local_addr().unwrap().to_string(), "--name", "full", "--tcp"]);
    let (_forward, address) = forward(&a, &["0", "agent-b:full"]);
    for _ in 0..10 {
        let mut client = Side::socket(TcpStream::connect(&address).unwrap(), None);
        client.write(b"PING\r\n").unwrap();
        accept(&target).write_all(b"too many clients").unwrap();
        client.output.read_exact(&mut [0; 16]).unwrap();
        client.assert_fails();
    }
}

#[test]
fn a_paused_reader_gets_everything_and_then_the_reset() {
    let (a, b, _relay, _) = pair();
    let variants = [(true, 1), (false, 1), (true, BUSY_BYTES), (false, BUSY_BYTES)];
    let cases = routes().flat_map(|route| variants.map(|variant| (route, variant)));
    for (n, (route, (is_upload, first))) in cases.enumerate() {
        println!("{route:?}, upload {is_upload}, after {first} bytes");
        let (client, server) = open(&a, &b, route, &format!("case-{n}"));
        let (writer, reader) = if is_upload { (client, server) } else { (server, client) };
        if writer.socket.is_some() {
            check(writer, reader, first);
        }
    }
}

#[test]
fn the_gateways_tunnels_deliver_everything_and_then_the_reset() {
    let (a, b, _relay, _) = pair();
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = target.local_addr().unwrap().port();
    b.json(&["expose", &format!("127.0.0.1:{port}"), "--name", "7000"]);
    let info = a.json(&["info"]);
    let ask = |request: &str| {
        let mut client = TcpStream::connect(info["gateway"]["listen"].as_str().unwrap()).unwrap();
        client.write_all(request.as_bytes()).unwrap();
        client
    };
    let side = |socket| Side::socket(socket, None);
    let host = format!("agent-b.{}:7000", homing_gateway::ZONE.trim_start_matches('.'));
    for is_upload in [true, false] {
        let mut client = ask(&format!("CONNECT {host} HTTP/1.1\r\nHost: {host}\r\n\r\n\0"));
        read_head(&mut client);
        let mut server = accept(&target);
        server.read_exact(&mut [0]).unwrap();
        let (writer, reader) = if is_upload { (client, server) } else { (server, client) };
        check(side(writer), side(reader), 1);
    }
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut client = ask(&format!("GET http://{host}/ HTTP/1.1\r\nHost: {host}\r\n{upgrade}"));
    let mut server = accept(&target);
    read_head(&mut server);
    write!(server, "HTTP/1.1 101 Switching Protocols\r\n{upgrade}").unwrap();
    read_head(&mut client);
    check(side(server), side(client), 1);
}

#[test]
fn a_killed_process_leaves_its_output() {
    let (a, b, _relay, _) = pair();
    with_each_process_server(&b, "echo dying; kill -9 $$", |args| {
        let mut client = Side::command(&a, args);
        assert_eq!(client.exit_code(), Some(7));
        assert_eq!(io::read_to_string(client.output).unwrap(), "dying\n");
    });
}
