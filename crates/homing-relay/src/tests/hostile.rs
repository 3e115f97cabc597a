//! Tests that one client cannot disconnect another, pose as it, or fill the relay's memory.

use std::path::Path;

use futures_util::FutureExt;
use homing_transport::SELF_MADE_NAME;
use iroh_relay::protos::relay::MAX_PACKET_SIZE;
use iroh_relay::quic::ALPN_QUIC_ADDR_DISC;
use noq::crypto::rustls::QuicClientConfig;
use rustls::pki_types::pem::PemObject;
use tokio_websockets::Message;

use super::*;

type WebSocket = tokio_websockets::WebSocketStream<TcpStream>;

/// Lets iroh's client authenticate through an HTTP proxy, then takes over its connection.
async fn hostile_client(relay: &RelayServer) -> WebSocket {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut socket = TcpStream::connect(relay.addr()).await.unwrap();
    let proxy_url = format!("http://{}/", proxy.local_addr().unwrap()).parse().unwrap();
    let url: url::Url = relay.reference.url.parse().unwrap();
    let client = ClientBuilder::new(url, SecretKey::generate(), DnsResolver::new())
        .tls_client_config(trusting(None))
        .proxy_url(proxy_url);

    let tunnel = async {
        let (mut near, _) = proxy.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(near.read_u8().await.unwrap());
        }
        near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        tokio::io::copy_bidirectional(&mut near, &mut socket).await
    };
    tokio::select! {
        client = client.connect() => drop(client.unwrap()),
        ended = tunnel => panic!("the handshake ended: {ended:?}"),
    }
    tokio_websockets::ClientBuilder::new().take_over(socket)
}

/// Encodes a frame from its type, its recipient and the bytes after the ECN byte.
fn frame(kind: &[u8], to: EndpointId, rest: &[u8]) -> Message {
    Message::binary([kind, to.as_bytes(), &[0], rest].concat())
}

#[tokio::test]
async fn the_recipient_of_an_empty_datagram_stays_connected() {
    let relay = start(RelayTls::None, Limits::DEFAULT).await;
    let ((mut victim, id), mut sender) = (client(&relay).await, hostile_client(&relay).await);
    // One datagram and a batch with its segment size, each with both encodings of the type.
    let empty: [(&[u8], &[u8]); 4] =
        [(&[4], &[]), (&[0x40, 4], &[]), (&[5], &[0, 9]), (&[0x80, 0, 0, 5], &[0, 0])];
    for (kind, rest) in empty {
        sender.send(frame(kind, id, rest)).await.unwrap();
        sender.send(frame(kind, id, &[rest, b"x"].concat())).await.unwrap();
        assert_eq!(next_datagram(&mut victim).await, b"");
        assert_eq!(next_datagram(&mut victim).await, b"x");
    }
}

#[tokio::test]
async fn an_oversized_datagram_disconnects_its_sender_and_not_its_recipient() {
    let relay = start(RelayTls::None, Limits::DEFAULT).await;
    let ((mut victim, id), mut sender) = (client(&relay).await, hostile_client(&relay).await);
    let largest = vec![7; MAX_PACKET_SIZE - 34];
    sender.send(frame(&[4], id, &largest)).await.unwrap();
    assert!(next_datagram(&mut victim).await == largest);
    // The relay may hang up before it has read everything.
    sender.send(frame(&[4], id, &[&largest[..], &[7]].concat())).await.ok();
    until_connected(&relay, 1).await;
    let (mut other, _) = client(&relay).await;
    other.send(datagram(id, b"x")).await.unwrap();
    assert_eq!(next_datagram(&mut victim).await, b"x");
}

#[tokio::test]
async fn websocket_pings_are_answered_until_the_client_stops_reading() {
    /// Far more than the sockets' buffers hold.
    const PINGS: usize = 1_000_000;
    let relay = start(RelayTls::None, Limits::DEFAULT).await;
    let mut socket = hostile_client(&relay).await;
    socket.send(Message::ping("x")).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().is_pong());
    let pings = (0..PINGS).map(|_| Ok(Message::ping(vec![0; 125])));
    let sent = socket.send_all(&mut futures_util::stream::iter(pings)).await;
    assert!(sent.is_err(), "the relay queued a pong for every ping");
    until_connected(&relay, 0).await;
}

#[tokio::test]
async fn the_fragments_of_an_unfinished_message_count_towards_the_rate() {
    let rate = NonZeroU32::new(1_000);
    let config = RelayConfig { rate_limit_bytes_per_second: rate, ..config(RelayTls::None) };
    let relay = RelayServer::start(config).await.unwrap();
    let mut socket = hostile_client(&relay).await;
    // The start of a binary message, then empty continuations; all are masked with zeros.
    let fragments =
        [&[0x02, 0x81, 0, 0, 0, 0, 4][..], &[0, 0x80, 0, 0, 0, 0].repeat(1_000)].concat();
    socket.get_mut().write_all(&fragments).await.unwrap();
    until_async("the client is throttled", || async { relay.counts().bytes_limited > 0 }).await;
}

#[tokio::test]
async fn a_text_message_ends_the_connection() {
    let relay = start(RelayTls::None, Limits::DEFAULT).await;
    let mut socket = hostile_client(&relay).await;
    socket.send(Message::text("hello")).await.unwrap();
    let next = timeout(WAIT_LIMIT, socket.next()).await.unwrap();
    assert!(!matches!(next, Some(Ok(_))), "{next:?}");
    until_connected(&relay, 0).await;
}

#[tokio::test]
async fn address_discovery_takes_neither_datagrams_nor_streams() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let relay = start(RelayTls::Given { certificate, key }, Limits::DEFAULT).await;
    let mut tls = trusting(Some(made.cert.der().clone()));
    tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.to_vec()];
    let config = noq::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let endpoint = noq::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let first = relay.discovery.port().unwrap();
    for port in [first, first + 1] {
        let server = SocketAddr::new(relay.addr().ip(), port);
        let connecting = endpoint.connect_with(config.clone(), server, "localhost");
        let connection = connecting.unwrap().await.unwrap();
        assert_eq!(connection.max_datagram_size(), None);
        assert!(connection.open_uni().now_or_never().is_none());
        assert!(connection.open_bi().now_or_never().is_none());
    }
}

/// Connects to `relay` through `middle`, which ends TLS and passes the challenge on.
async fn connect_through(
    middle: TcpListener,
    relay: &RelayServer,
    dir: &Path,
) -> Result<Client, String> {
    let far = TcpStream::connect(relay.addr()).await.unwrap();
    let mut far: Box<dyn homing_http::Stream> = if relay.listener.has_tls {
        let pem = std::fs::read(dir.join(certificate::CERTIFICATE_FILE)).unwrap();
        let tls = Arc::new(trusting(Some(CertificateDer::from_pem_slice(&pem).unwrap())));
        Box::new(homing_http::tls::connect(tls, SELF_MADE_NAME, far).await.unwrap())
    } else {
        Box::new(far)
    };

    let url = format!("http://{}/", middle.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut near, _) = middle.accept().await.unwrap();
        tokio::io::copy_bidirectional(&mut near, &mut far).await.ok();
    });
    connect_as(SecretKey::generate(), &url, None).await
}

#[tokio::test]
async fn only_the_proxy_at_the_public_url_can_pass_a_challenge_on() {
    for is_plain_http in [false, true] {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let public_url = format!("http://{}/", proxy.local_addr().unwrap()).parse().ok();
        let front = Front { public_url, is_plain_http, ..Front::default() };
        let dir = tempfile::tempdir().unwrap();
        let config = config(RelayTls::SelfMade { dir: dir.path().to_owned() });
        let relay = RelayServer::start_with(config, &front, Limits::DEFAULT).unwrap();

        connect_through(proxy, &relay, dir.path()).await.unwrap();

        let other_relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let error = connect_through(other_relay, &relay, dir.path()).await.unwrap_err();
        assert!(error.contains("the relay has another URL"), "{error}");
    }
}

#[tokio::test]
async fn a_relay_whose_url_has_its_pin_accepts_no_challenge() {
    let impostor = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", impostor.local_addr().unwrap());
    let public_url = Some(RelayRef { url, pin: Some([0; 32]), quic_port: None });
    let front = Front { public_url, ..Front::default() };
    let dir = tempfile::tempdir().unwrap();
    let config = config(RelayTls::SelfMade { dir: dir.path().to_owned() });
    let relay = RelayServer::start_with(config, &front, Limits::DEFAULT).unwrap();

    let error = connect_through(impostor, &relay, dir.path()).await.unwrap_err();
    assert!(error.contains("has not signed this TLS session"), "{error}");
}
