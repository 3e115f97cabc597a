//! Cases in which the sockets of macOS differ. `xtask` repeats them under that system's rules.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixListener;
use std::thread;
use std::time::Duration;

use homing_api::unix_socket;
use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketType};

use crate::flow::forward::{noise, pair};
use crate::flow::transfers::{Side, open, routes};
use crate::support::{Home, listening};

/// More than a socket receives unread, and less than the daemons hold for a paused reader.
const REPLY_BYTES: usize = 400_000;

#[test]
fn a_short_call_gets_its_reply_whichever_side_shuts_first() {
    let (a, b, _relay, _) = pair();
    let _server = listening(&b, &["echo", "--exec", "cat"]);
    for _ in 0..10 {
        let mut client = Side::command(&a, &["connect", "agent-b", "echo"]);
        client.input.take().unwrap().write_all(b"hello").unwrap();
        assert_eq!(client.exit_code(), Some(0));
        assert_eq!(std::io::read_to_string(client.output).unwrap(), "hello");
    }
}

#[test]
fn a_slow_reader_that_has_half_closed_gets_the_tail() {
    let (a, b, _relay, _) = pair();
    let reply = noise(REPLY_BYTES);
    for (n, route) in routes().enumerate() {
        let (mut client, mut server) = open(&a, &b, route, &format!("case-{n}"));
        let (Some(near), Some(far)) = (client.socket.take(), server.socket.take()) else {
            continue;
        };
        near.shutdown(Shutdown::Write).unwrap();
        server.output.read_to_end(&mut Vec::new()).unwrap();
        server.write(&reply).unwrap();
        far.shutdown(Shutdown::Write).unwrap();
        // This gives a reset a chance to overtake.
        thread::sleep(Duration::from_millis(300));
        let mut read = Vec::new();
        let ended = client.output.read_to_end(&mut read);
        assert!(ended.is_ok() && read == reply, "{route:?}: {ended:?} after {}", read.len());
    }
}

#[tokio::test]
async fn a_refusal_means_busy_while_the_socket_has_an_owner() {
    let home = Home::new();
    let path = home.path("busy.sock");
    // Until it listens, this socket refuses as one with a full backlog does on macOS.
    let socket = net::socket(AddressFamily::UNIX, SocketType::STREAM, None).unwrap();
    net::bind(&socket, &SocketAddrUnix::new(&path).unwrap()).unwrap();
    let make_room = async {
        tokio::task::yield_now().await;
        net::listen(&socket, 1).unwrap();
    };
    tokio::join!(unix_socket::connect(&path), make_room).0.unwrap();

    let abandoned = home.path("abandoned.sock");
    drop(UnixListener::bind(&abandoned).unwrap());
    homing_testing::until("nobody has it", || unix_socket::is_bound(&abandoned) == Some(false));
    let refusal = unix_socket::connect(&abandoned).await.unwrap_err();
    assert_eq!(refusal.kind(), std::io::ErrorKind::ConnectionRefused);
}
