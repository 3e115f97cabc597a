//! Tests both ways to find a socket's owner against real sockets.

use std::net::{SocketAddr, TcpListener, TcpStream};

use super::{Owners, table};

fn both(listener: &TcpListener) -> [Owners; 2] {
    [Owners::new(listener.local_addr().unwrap()), Owners::Table(table::Table::default())]
}

#[tokio::test]
async fn an_open_socket_is_found_with_its_user_in_every_family() {
    let ways = [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")];
    for (listen, dial) in ways {
        let Ok(listener) = TcpListener::bind((listen, 0)) else { continue };
        let server = listener.local_addr().unwrap();
        for owners in both(&listener) {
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
    for owners in both(&listener) {
        assert_eq!(owners.user(listener.local_addr().unwrap(), server).await, None);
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
