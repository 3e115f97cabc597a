//! Tests every way to find a socket's owner against real sockets.

use std::net::{SocketAddr, TcpListener, TcpStream};

use super::table::{self, Source, Table};
use super::{Owners, lsof};

/// Returns this system's own way, and the others that work here.
fn every_way(listener: &TcpListener) -> Vec<Owners> {
    let address = listener.local_addr().unwrap();
    let mut ways = vec![Owners::new(address)];
    if cfg!(target_os = "linux") {
        ways.push(Owners::Table(Table::new(Source::Proc)));
    }
    match std::process::Command::new(lsof::PROGRAM).arg("-v").output() {
        Ok(_) => ways.push(Owners::Table(Table::new(Source::Lsof { port: address.port() }))),
        Err(_) => homing_testing::skip("owners by lsof", "lsof is not installed"),
    }
    ways
}

#[tokio::test]
async fn an_open_socket_is_found_with_its_user_in_every_family() {
    let ways = [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")];
    for (listen, dial) in ways {
        let Ok(listener) = TcpListener::bind((listen, 0)) else { continue };
        let server = listener.local_addr().unwrap();
        for owners in every_way(&listener) {
            let Ok(client) = TcpStream::connect((dial, server.port())) else { continue };
            let (_accepted, from) = listener.accept().unwrap();
            let own = nix::unistd::geteuid().as_raw();
            assert_eq!(owners.user(from, server).await, Some(own), "{dial}");
            drop(client);
            assert_eq!(owners.user(from, server).await, None, "a closed socket is nobody's");
        }
    }
}

#[tokio::test]
async fn a_listener_on_the_clients_port_is_not_taken_for_the_client() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server: SocketAddr = "127.0.0.1:7420".parse().unwrap();
    for owners in every_way(&listener) {
        assert_eq!(owners.user(listener.local_addr().unwrap(), server).await, None);
    }
}

#[tokio::test]
async fn a_client_that_left_the_listen_queue_is_not_called_another_user() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = listener.local_addr().unwrap();
    drop(TcpStream::connect(server).unwrap());
    let (_accepted, from) = listener.accept().unwrap();
    for owners in every_way(&listener) {
        let error = owners.check(from, server).await.unwrap_err();
        assert_eq!(error.message, "this gateway cannot tell which user has connected");
    }
}

#[test]
fn an_orphaned_socket_is_not_roots() {
    let user = |uid: u32, inode: u32| {
        let line = format!("  3: A:1 B:2 01 0:0 00:0 00000000 {uid:5}        0 {inode} 1 x");
        table::row(&line).map(|(_, user)| user)
    };
    assert_eq!([user(0, 0), user(0, 7), user(1000, 7)], [None, Some(0), Some(1000)]);
    assert_eq!(["  sl  local_address rem_address", "", "torn"].map(table::row), [None, None, None]);
}

#[test]
fn a_socket_listed_by_lsof_never_gets_the_user_of_another_process() {
    let text = "p1\nu0\nf3\nn*:7420\nf4\nn[::1]:1->[::1]:7420\n\
                p2\nf3\nn127.0.0.1:2->127.0.0.1:7420\n\
                p3\nu501\nf3\nn127.0.0.1:3->127.0.0.1:7420\n\nntorn->";
    let found = lsof::parse(text).into_iter().map(|([local, _], user)| (local.port(), user));
    assert_eq!(Vec::from_iter(found), [(1, 0), (3, 501)]);
}

#[tokio::test]
async fn a_datagram_is_admitted_while_its_socket_is_open() {
    for bound in ["127.0.0.1:0", "0.0.0.0:0"] {
        let client = std::net::UdpSocket::bind(bound).unwrap();
        let from = SocketAddr::from(([127, 0, 0, 1], client.local_addr().unwrap().port()));
        assert_eq!(super::check_sender(from).await, Ok(()));
    }
}
