//! `lab-iroh-relay IP`: iroh's own relay server on its usual ports. It prints its URL and runs until killed.
#![allow(clippy::print_stdout)]

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use iroh_relay::defaults::{DEFAULT_HTTP_PORT, DEFAULT_HTTPS_PORT, DEFAULT_RELAY_QUIC_PORT};
use iroh_relay::server::{
    Access, AccessControl, CertConfig, ClientRequest, QuicConfig, RelayConfig, Server,
    ServerConfig, TlsConfig,
};
use iroh_relay::tls::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sha2::{Digest, Sha256};

/// Admits everyone, and prints a line for each client that says who it is.
#[derive(Debug)]
struct Observer;

impl AccessControl for Observer {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        if request.auth_token().is_some() {
            println!("a client has sent a pass");
        }
        Access::Allow
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let ip: Ipv4Addr = std::env::args().nth(1).context("usage: lab-iroh-relay IP")?.parse()?;
    let own = rcgen::generate_simple_self_signed(vec![ip.to_string()])?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let server_config = rustls::ServerConfig::builder_with_provider(default_provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key.into())?;
    let mut relay = RelayConfig::new((ip, DEFAULT_HTTP_PORT));
    relay.tls =
        Some(TlsConfig::new((ip, DEFAULT_HTTPS_PORT), CertConfig::Manual { server_config }));
    relay.access = Arc::new(Observer);
    let mut config = ServerConfig::default();
    config.relay = Some(relay);
    config.quic = Some(QuicConfig::new((ip, DEFAULT_RELAY_QUIC_PORT)));
    let _server = Server::spawn(config).await?;
    println!("https://{ip}/#sha256={}", HEXLOWER.encode(&Sha256::digest(own.cert.der())));
    std::future::pending().await
}
