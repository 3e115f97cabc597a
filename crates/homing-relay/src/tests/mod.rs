//! Tests connection limits and certificate renewal with iroh's own relay client.

mod hostile;
mod overload;

use std::assert_matches;
use std::time::{Duration, Instant};

use futures_util::{SinkExt, StreamExt};
use homing_testing::{WAIT_LIMIT, until_async};
use iroh::dns::DnsResolver;
use iroh::{EndpointId, SecretKey};
use iroh_relay::client::{Client, ClientBuilder};
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg, Status};
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::*;

#[tokio::test]
async fn established_clients_count_towards_the_limit() {
    let relay =
        start(RelayTls::None, Limits { clients: 2, handshakes: 1, ..Limits::DEFAULT }).await;
    let first = connect(&relay, None).await.unwrap();
    let _second = connect(&relay, None).await.unwrap();
    let error = connect(&relay, None).await.unwrap_err();
    assert!(error.contains("too many clients"), "{error}");
    drop(first);
    until_connected(&relay, 1).await;
}

#[tokio::test]
async fn an_upgraded_connection_that_never_authenticates_is_closed() {
    let limits = Limits { handshake_timeout: Duration::from_secs(2), ..Limits::DEFAULT };
    let relay = start(RelayTls::None, limits).await;
    let mut socket = TcpStream::connect(relay.addr()).await.unwrap();
    let request = "GET /relay HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Protocol: iroh-relay-v3\r\n\r\n";
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    timeout(WAIT_LIMIT, socket.read_to_end(&mut response)).await.unwrap().unwrap();
    assert!(response.starts_with(b"HTTP/1.1 101"));
}

#[tokio::test]
async fn a_renewed_certificate_is_served_once_its_key_matches() {
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    let [old, new] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    std::fs::write(&certificate, old.cert.pem()).unwrap();
    std::fs::write(&key, old.signing_key.serialize_pem()).unwrap();
    let tls = RelayTls::Given { certificate: certificate.clone(), key: key.clone() };
    let relay = start(tls, Limits::DEFAULT).await;
    for (file, text, served) in
        [(&certificate, new.cert.pem(), &old), (&key, new.signing_key.serialize_pem(), &new)]
    {
        std::fs::write(file, text).unwrap();
        sleep(Duration::from_millis(1_100)).await;
        connect(&relay, Some(served.cert.der().clone())).await.unwrap();
    }
    assert!(connect(&relay, Some(old.cert.der().clone())).await.is_err());
}

#[tokio::test]
async fn a_client_over_its_rate_is_slowed_and_told_but_loses_nothing() {
    let rate = NonZeroU32::new(10_000);
    let config = RelayConfig { rate_limit_bytes_per_second: rate, ..config(RelayTls::None) };
    let relay = RelayServer::start(config).await.unwrap();
    let (mut sender, _) = client(&relay).await;
    let (mut receiver, id) = client(&relay).await;
    let began = Instant::now();
    for n in 0..40 {
        sender.send(datagram(id, &[n; 1_000])).await.unwrap();
    }
    for n in 0..40 {
        assert_eq!(next_datagram(&mut receiver).await, [n; 1_000]);
    }
    // The burst allowance covers half of it, and the last read is paid for afterwards.
    assert!(began.elapsed() > Duration::from_millis(1_000), "{:?}", began.elapsed());
    assert_eq!(next(&mut sender).await, RelayToClientMsg::Status(Status::RateLimited));
    assert!(relay.counts().bytes_limited > 0);
}

#[tokio::test]
async fn an_upgrade_is_answered_as_in_the_websocket_standard_or_refused_with_the_reason() {
    let relay = start(RelayTls::None, Limits::DEFAULT).await;
    // The key and its answer are the example of RFC 6455 §1.3.
    let valid = "GET /relay HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: WebSocket\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Protocol: iroh-relay-v1, iroh-relay-v2, iroh-relay-v3\r\n\r\n";
    for (old, new, status, text) in [
        ("", "", "101", "sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
        ("", "", "101", "sec-websocket-protocol: iroh-relay-v3"),
        (", iroh-relay-v3", "", "426", "sec-websocket-protocol: iroh-relay-v3"),
        (", iroh-relay-v3", "", "426", "upgrade the client"),
        ("Upgrade: WebSocket\r\n", "", "400", "a proxy may have removed it"),
        ("Version: 13", "Version: 8", "400", "sec-websocket-version: 13"),
        ("Sec-WebSocket-Key", "Key", "400", "no `Sec-WebSocket-Key`"),
        ("GET", "POST", "404", "Not Found"),
    ] {
        let mut socket = TcpStream::connect(relay.addr()).await.unwrap();
        socket.write_all(valid.replace(old, new).as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !String::from_utf8_lossy(&response).contains(text) {
            let read = timeout(WAIT_LIMIT, socket.read_buf(&mut response)).await;
            assert_matches!(read, Ok(Ok(1..)), "{text}: {}", String::from_utf8_lossy(&response));
        }
        assert!(response.starts_with(format!("HTTP/1.1 {status}").as_bytes()), "{text}");
    }
}

fn config(tls: RelayTls) -> RelayConfig {
    RelayConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        quic_port: 0,
        tls,
        access: RelayAccess::Open,
        rate_limit_bytes_per_second: None,
        well_known: watch::channel(Vec::new()).1,
    }
}

async fn start(tls: RelayTls, limits: Limits) -> RelayServer {
    RelayServer::start_with(config(tls), &Front::default(), limits).unwrap()
}

async fn until_connected(relay: &RelayServer, clients: usize) {
    until_async("the other clients are gone", || async { relay.counts().clients == clients }).await;
}

fn trusting(root: Option<CertificateDer<'static>>) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(root);
    rustls::ClientConfig::builder_with_provider(homing_http::tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
}

async fn connect(
    relay: &RelayServer,
    root: Option<CertificateDer<'static>>,
) -> Result<Client, String> {
    connect_as(SecretKey::generate(), &relay.relay_ref("127.0.0.1").url, root).await
}

async fn connect_as(
    key: SecretKey,
    url: &str,
    root: Option<CertificateDer<'static>>,
) -> Result<Client, String> {
    let client = ClientBuilder::new(url.parse::<url::Url>().unwrap(), key, DnsResolver::new());
    client.tls_client_config(trusting(root)).connect().await.map_err(|error| format!("{error:#}"))
}

/// Connects to a relay without TLS, and waits until the relay forwards to this client.
async fn client(relay: &RelayServer) -> (Client, EndpointId) {
    let key = SecretKey::generate();
    let id = key.public();
    let mut client = connect_as(key, &relay.relay_ref("127.0.0.1").url, None).await.unwrap();
    client.send(ClientToRelayMsg::Ping([0; 8])).await.unwrap();
    assert_eq!(next(&mut client).await, RelayToClientMsg::Pong([0; 8]));
    (client, id)
}

fn datagram(to: EndpointId, bytes: &[u8]) -> ClientToRelayMsg {
    ClientToRelayMsg::Datagrams { dst_endpoint_id: to, datagrams: bytes.into() }
}

async fn next(client: &mut Client) -> RelayToClientMsg {
    timeout(WAIT_LIMIT, client.next()).await.unwrap().expect("it is connected").unwrap()
}

async fn next_datagram(client: &mut Client) -> Vec<u8> {
    loop {
        if let RelayToClientMsg::Datagrams { datagrams, .. } = next(client).await {
            return datagrams.contents.into();
        }
    }
}
