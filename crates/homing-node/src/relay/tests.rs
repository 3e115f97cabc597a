//! Tests connection limits and certificate renewal with iroh's own relay client.

use std::time::Duration;

use iroh_relay::client::{Client, ClientBuilder};
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn established_clients_count_towards_the_limit() {
    let relay =
        start(RelayTls::None, Limits { clients: 2, handshakes: 1, ..Limits::DEFAULT }).await;
    let first = connect(&relay, None).await.unwrap();
    let _second = connect(&relay, None).await.unwrap();
    let error = connect(&relay, None).await.unwrap_err();
    assert!(error.contains("too many clients"), "{error}");
    drop(first);
    let freed = async {
        while relay.counts().clients > 1 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, freed).await.unwrap();
}

#[tokio::test]
async fn an_upgraded_connection_that_never_authenticates_is_closed() {
    let limits = Limits { handshake_timeout: Duration::from_secs(2), ..Limits::DEFAULT };
    let relay = start(RelayTls::None, limits).await;
    let mut socket = tokio::net::TcpStream::connect(relay.addr()).await.unwrap();
    let request = "GET /relay HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Protocol: iroh-relay-v1, iroh-relay-v2\r\n\r\n";
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    timeout(TIMEOUT, socket.read_to_end(&mut response)).await.unwrap().unwrap();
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

async fn start(tls: RelayTls, limits: Limits) -> RelayServer {
    let config = RelayConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        quic_port: 0,
        tls,
        access: RelayAccess::Open,
        rate_limit_bytes_per_second: None,
        well_known: watch::channel(Vec::new()).1,
    };
    RelayServer::start_with(config, limits).await.unwrap()
}

async fn connect(
    relay: &RelayServer,
    root: Option<CertificateDer<'static>>,
) -> Result<Client, String> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(root);
    let tls = rustls::ClientConfig::builder_with_provider(
        rustls::crypto::ring::default_provider().into(),
    )
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_root_certificates(roots)
    .with_no_client_auth();
    let url: url::Url = relay.relay_ref("127.0.0.1").url.parse().unwrap();
    let key = iroh::SecretKey::from_bytes(&crate::identity_file::random_seed());
    let client = ClientBuilder::new(url, key, iroh::dns::DnsResolver::new()).tls_client_config(tls);
    client.connect().await.map_err(|error| format!("{error:#}"))
}
