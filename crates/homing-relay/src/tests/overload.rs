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
