//! QUIC address discovery: tells each client which address its packets come from.
//!
//! iroh-relay has such a server, but it cannot hold back handshakes while the relay is overloaded.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use homing_os::task::SpawnBoxed;
use iroh_relay::quic::{
    ALPN_QUIC_ADDR_DISC, QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON,
};
use noq::crypto::rustls::QuicServerConfig;
use noq::{Endpoint, ServerConfig, TransportConfig};
use tokio::task::JoinSet;

use crate::load::Load;

/// Attempts to find two adjacent free UDP ports when no port is specified.
const PORT_PAIR_ATTEMPTS: usize = 32;

/// The servers on up to two adjacent UDP ports. They stop when this is dropped.
#[derive(Default)]
pub(crate) struct Discovery {
    endpoints: Vec<Endpoint>,
    tasks: JoinSet<()>,
}

impl Discovery {
    /// Serves on `port` and the next one. Port 0 picks a free pair.
    pub(crate) fn start(
        ip: IpAddr,
        port: u16,
        tls: &rustls::ServerConfig,
        load: &Arc<Load>,
    ) -> io::Result<Self> {
        let config = config(tls.clone())?;
        let bind = |port| Endpoint::server(config.clone(), SocketAddr::new(ip, port));
        for _ in 0..PORT_PAIR_ATTEMPTS {
            let first = bind(port)?;
            let next = first.local_addr()?.port().checked_add(1);
            if let Some(Ok(second)) = next.map(bind) {
                return Ok(Self::serve(vec![first, second], load));
            }
            if port != 0 {
                // Discovery still works, but this relay alone cannot detect a symmetric NAT.
                let port = next;
                tracing::warn!(port, "address discovery uses one port because the next is in use");
                return Ok(Self::serve(vec![first], load));
            }
        }
        Err(io::Error::other("no two adjacent UDP ports are free"))
    }

    fn serve(endpoints: Vec<Endpoint>, load: &Arc<Load>) -> Self {
        let mut tasks = JoinSet::new();
        for endpoint in &endpoints {
            tasks.spawn_boxed(accept(endpoint.clone(), load.clone()));
        }
        Self { endpoints, tasks }
    }

    /// Returns the first port, unless nothing is served.
    pub(crate) fn port(&self) -> Option<u16> {
        Some(self.endpoints.first()?.local_addr().ok()?.port())
    }

    /// Closes the connections and frees the ports.
    pub(crate) async fn stop(mut self) {
        for endpoint in &self.endpoints {
            endpoint.close(QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON);
        }
        for endpoint in &self.endpoints {
            endpoint.wait_idle().await;
        }
        self.tasks.shutdown().await;
    }
}

/// Allows a client nothing but the report of its address.
fn config(mut tls: rustls::ServerConfig) -> io::Result<ServerConfig> {
    tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.to_vec()];
    let crypto = QuicServerConfig::try_from(tls).map_err(io::Error::other)?;
    let mut transport = TransportConfig::default();
    transport.send_observed_address_reports(true).datagram_receive_buffer_size(None);
    transport.max_concurrent_bidi_streams(0_u8.into()).max_concurrent_uni_streams(0_u8.into());
    transport.mtu_discovery_config(None);
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::new(transport));
    Ok(config)
}

/// Keeps each connection open until its client closes it; QUIC itself sends the reports.
async fn accept(endpoint: Endpoint, load: Arc<Load>) {
    let mut connections = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        let load = load.clone();
        connections.spawn_boxed(async move {
            // To the client this is a lost packet, which it sends again.
            if load.is_overloaded() || !load.take_turn().await {
                incoming.ignore();
            } else if let Ok(connection) = incoming.await {
                connection.closed().await;
            }
        });
        while connections.try_join_next().is_some() {}
    }
}
