//! Tests whom a relay serves when it cannot serve everyone.

use super::*;

#[tokio::test]
async fn an_overloaded_relay_serves_its_clients_and_its_own_node_and_then_recovers() {
    let mut relay = start(RelayTls::None, Limits { clients: 3, ..Limits::DEFAULT }).await;
    let local = relay.listen_locally().unwrap();
    let ((mut sender, _), (mut receiver, id)) = (client(&relay).await, client(&relay).await);
    let sample = |lag| {
        for _ in 0..10 {
            relay.load.on_sample(lag);
        }
    };
    sample(Duration::from_secs(1));
    while relay.load.admits() {}

    let refused = relay.load.report().refused;
    assert!(connect(&relay, None).await.is_err());
    assert!(relay.load.report().refused > refused);
    sender.send(datagram(id, b"x")).await.unwrap();
    assert_eq!(next_datagram(&mut receiver).await, b"x");
    // The second door exceeds the limit on clients too.
    let front = connect_as(SecretKey::generate(), &local.url, None).await.unwrap();
    let main = connect_as(SecretKey::generate(), &local.url, None).await.unwrap();

    drop((front, main));
    until_connected(&relay, 2).await;
    sample(Duration::ZERO);
    connect(&relay, None).await.unwrap();
}

#[tokio::test]
async fn silent_connections_from_the_same_address_delay_nobody() {
    let relay = start(RelayTls::None, Limits::DEFAULT).await;
    let mut silent = Vec::new();
    for _ in 0..32 {
        let mut socket = TcpStream::connect(relay.addr()).await.unwrap();
        socket.write_all(b"G").await.unwrap();
        silent.push(socket);
    }
    client(&relay).await;
    assert_eq!(relay.load.report().refused, 0);
}

#[tokio::test]
async fn a_client_that_has_given_up_gets_no_handshake() {
    let dir = tempfile::tempdir().unwrap();
    let relay = start(RelayTls::SelfMade { dir: dir.path().to_owned() }, Limits::DEFAULT).await;
    let name = "127.0.0.1".try_into().unwrap();
    let mut client = rustls::ClientConnection::new(trusting(None).into(), name).unwrap();
    // The relay shares this thread, so it finds both the greeting and the end in its queue.
    let mut socket = std::net::TcpStream::connect(relay.addr()).unwrap();
    client.write_tls(&mut socket).unwrap();
    socket.shutdown(std::net::Shutdown::Write).unwrap();
    socket.set_nonblocking(true).unwrap();
    let answer = TcpStream::from_std(socket).unwrap().read(&mut [0; 1]).await;
    assert!(!matches!(answer, Ok(1)));
}
