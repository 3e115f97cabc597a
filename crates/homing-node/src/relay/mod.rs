//! The relay role: forwards encrypted packets for endpoints that cannot connect directly.
//!
//! ```text
//! TCP listen       HTTPS: /relay (WebSocket, iroh's protocol) · /ping · /generate_204 · /.well-known/homing
//! UDP quic_port    QUIC address discovery: "I see you as …"
//! UDP quic_port+1  the same again, so that a client can tell whether its NAT varies by destination
//! ```
//! iroh does the forwarding. This module adds the [`certificate`], [`access`] control and
//! connection limits. The relay sees only endpoint keys and ciphertext. `/.well-known/homing`
//! returns the operator's `{1 signed agent record, 2 direct addresses}`, or 404 until there is a
//! record. The client side is in [`crate::transport`].

mod accept;
pub mod access;
pub mod certificate;
pub(crate) mod fleet_access;
pub(crate) mod fleet_pass;
pub mod pass;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;

use homing_base::RelayRef;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use iroh_relay::KeyCache;
use iroh_relay::server::http_server::BytesBody;
use iroh_relay::server::{
    ClientRateLimit, Handlers, Metrics, QuicConfig, RelayService, Server, ServerConfig,
};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use access::RelayAccess;
pub use certificate::RelayTls;

use accept::Limits;
use access::Gate;
use certificate::Certificate;

use crate::task;

/// The size of the cache of decoded public keys.
const KEY_CACHE: usize = 16_384;
/// Attempts to find two adjacent free UDP ports when no port is specified.
const PORT_PAIR_ATTEMPTS: usize = 32;
/// The burst allowance of a rate-limited client, in seconds of traffic at its rate.
const BURST_SECONDS: u32 = 2;
/// How often connected clients are checked against their fleet.
const FLEET_RECHECK: std::time::Duration = std::time::Duration::from_secs(5);

/// The relay's configuration.
#[derive(Clone, Debug)]
pub struct RelayConfig {
    /// The HTTPS listen address. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// The first of two consecutive UDP ports for address discovery. 0 picks a free pair.
    pub quic_port: u16,
    /// The source of the TLS certificate.
    pub tls: RelayTls,
    /// The relay's access policy.
    pub access: RelayAccess,
    /// Bytes per second that one client may send through the relay; `None`: no limit.
    pub rate_limit_bytes_per_second: Option<NonZeroU32>,
    /// The body of `/.well-known/homing`. An empty body gives a 404.
    pub well_known: watch::Receiver<Vec<u8>>,
}

/// The reason a relay failed to start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RelayError {
    /// Another program is using the port.
    #[error("{addr} is in use by another program")]
    PortInUse {
        /// The requested address.
        addr: SocketAddr,
    },
    /// The address cannot be bound.
    #[error("{addr} cannot be bound: {reason}")]
    Bind {
        /// The requested address.
        addr: SocketAddr,
        /// The operating system's error.
        reason: String,
    },
    /// The certificate or its key cannot be used.
    #[error("cannot use the certificate {}: {reason}", path.display())]
    Certificate {
        /// The offending file.
        path: PathBuf,
        /// The problem with the file.
        reason: String,
    },
}

/// The relay's traffic counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayCounts {
    /// Clients connected now.
    pub clients: usize,
    /// Relay connections accepted since the start.
    pub accepted: u64,
    /// Payload bytes received from clients.
    pub bytes_received: u64,
    /// Payload bytes sent to clients.
    pub bytes_sent: u64,
    /// Received bytes that had to wait for the rate limit.
    pub bytes_limited: u64,
}

/// A running relay that stops when dropped. [`RelayServer::stop`] shuts it down gracefully.
pub struct RelayServer {
    addr: SocketAddr,
    quic_port: Option<u16>,
    pin: Option<[u8; 32]>,
    secure: bool,
    service: RelayService,
    metrics: Arc<Metrics>,
    gate: Gate,
    accepting: JoinHandle<()>,
    discovery: Vec<Server>,
}

impl RelayServer {
    /// Binds the ports and serves.
    ///
    /// # Errors
    /// See [`RelayError`]; nothing is left bound.
    pub async fn start(config: RelayConfig) -> Result<Self, RelayError> {
        Self::start_with(config, Limits::DEFAULT).await
    }

    async fn start_with(config: RelayConfig, limits: Limits) -> Result<Self, RelayError> {
        let certificate = Certificate::load(&config.tls)?;
        let listener = TcpListener::bind(config.listen)
            .await
            .map_err(|e| bind_error(config.listen, e.kind(), e.to_string()))?;
        let addr = listener
            .local_addr()
            .map_err(|e| bind_error(config.listen, e.kind(), e.to_string()))?;
        let discovery = match &certificate {
            Some(c) => discover(addr.ip(), config.quic_port, &c.config).await?,
            None => Vec::new(),
        };
        let gate = Gate::new(config.access, limits.clients);
        let metrics = Arc::new(Metrics::default());
        let service = RelayService::new(
            handlers(config.well_known),
            HeaderMap::new(),
            config.rate_limit_bytes_per_second.map(rate),
            KeyCache::new(KEY_CACHE),
            Arc::new(gate.clone()),
            metrics.clone(),
        );
        let tls = certificate.as_ref().map(|c| c.config.clone().into());
        Ok(Self {
            addr,
            quic_port: discovery.first().and_then(Server::quic_addr).map(|a| a.port()),
            pin: certificate.as_ref().and_then(|c| c.pin),
            secure: certificate.is_some(),
            accepting: task::spawn(accept::run(listener, service.clone(), tls, limits)),
            service,
            metrics,
            gate,
            discovery,
        })
    }

    /// Returns the relay's TCP listen address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the relay URL and pin for clients that reach it as `host`.
    #[must_use]
    pub fn relay_ref(&self, host: &str) -> RelayRef {
        let scheme = if self.secure { "https" } else { "http" };
        let host = match host.parse::<IpAddr>() {
            Ok(IpAddr::V6(ip)) => format!("[{ip}]"),
            _ => host.to_ascii_lowercase(),
        };
        let url = format!("{scheme}://{host}:{}/", self.addr.port());
        RelayRef { url, pin: self.pin, quic_port: self.quic_port }
    }

    /// Replaces the access rule. Clients that are no longer allowed are disconnected.
    pub fn set_access(&self, access: RelayAccess) {
        for endpoint in self.gate.set(access) {
            self.service.clients().disconnect(endpoint, None);
        }
    }

    /// Also admits the members of certain fleets, and disconnects those that are removed later.
    pub(crate) fn admit_fleets(&self, access: fleet_access::FleetAccess) {
        let (gate, service, agent) =
            (self.gate.clone(), self.service.clone(), access.agent.clone());
        gate.set_fleets(access);
        agent.spawn(async move {
            loop {
                tokio::time::sleep(FLEET_RECHECK).await;
                for endpoint in gate.former_members().await {
                    service.clients().disconnect(endpoint, None);
                }
            }
        });
    }

    /// Returns the current counters.
    #[must_use]
    pub fn counts(&self) -> RelayCounts {
        RelayCounts {
            clients: self.gate.count(),
            accepted: self.metrics.accepts.get(),
            bytes_received: self.metrics.bytes_recv.get(),
            bytes_sent: self.metrics.bytes_sent.get(),
            bytes_limited: self.metrics.bytes_rx_ratelimited_total.get(),
        }
    }

    /// Disconnects the clients and frees the ports.
    pub async fn stop(mut self) {
        self.accepting.abort();
        self.service.shutdown().await;
        for server in std::mem::take(&mut self.discovery) {
            if let Err(error) = server.shutdown().await {
                tracing::debug!(%error, "address discovery did not stop cleanly");
            }
        }
    }
}

impl Drop for RelayServer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Starts two address discovery servers on adjacent ports.
async fn discover(
    ip: IpAddr,
    port: u16,
    tls: &Arc<rustls::ServerConfig>,
) -> Result<Vec<Server>, RelayError> {
    let serve = |port: u16| {
        let mut quic = QuicConfig::new(SocketAddr::new(ip, port));
        quic.server_config = Some((**tls).clone());
        let mut config = ServerConfig::default();
        config.quic = Some(quic);
        Server::spawn(config)
    };
    let mut refused = String::new();
    for _ in 0..if port == 0 { PORT_PAIR_ATTEMPTS } else { 1 } {
        check_free(SocketAddr::new(ip, port))?;
        let first = serve(port)
            .await
            .map_err(|e| bind_error(SocketAddr::new(ip, port), other(), format!("{e:#}")))?;
        let bound = first.quic_addr().map_or(port, |a| a.port());
        let Some(next) = bound.checked_add(1) else { continue };
        if port != 0 && check_free(SocketAddr::new(ip, next)).is_err() {
            // Discovery still works, but this relay alone cannot detect a symmetric NAT.
            tracing::warn!(
                port = next,
                "address discovery uses one port because the next is in use"
            );
            return Ok(vec![first]);
        }
        match serve(next).await {
            Ok(second) => return Ok(vec![first, second]),
            Err(error) => refused = format!("{error:#}"),
        }
    }
    Err(bind_error(SocketAddr::new(ip, port), other(), refused))
}

fn other() -> std::io::ErrorKind {
    std::io::ErrorKind::Other
}

/// Tries the port first, because the library obscures bind errors.
fn check_free(addr: SocketAddr) -> Result<(), RelayError> {
    match std::net::UdpSocket::bind(addr) {
        Ok(_) => Ok(()),
        Err(e) => Err(bind_error(addr, e.kind(), e.to_string())),
    }
}

fn bind_error(addr: SocketAddr, kind: std::io::ErrorKind, reason: String) -> RelayError {
    match kind {
        std::io::ErrorKind::AddrInUse => RelayError::PortInUse { addr },
        _ => RelayError::Bind { addr, reason },
    }
}

fn rate(bytes_per_second: NonZeroU32) -> ClientRateLimit {
    let mut limit = ClientRateLimit::new(bytes_per_second);
    limit.max_burst_bytes =
        Some(bytes_per_second.saturating_mul(NonZeroU32::new(BURST_SECONDS).expect("not zero")));
    limit
}

fn handlers(well_known: watch::Receiver<Vec<u8>>) -> Handlers {
    type Answer = Result<Response<BytesBody>, Box<dyn std::error::Error + Send + Sync>>;
    let mut handlers = Handlers::default();
    let mut serve = |path,
                     answer: Box<
        dyn Fn(Request<Incoming>, hyper::http::response::Builder) -> Answer + Send + Sync,
    >| {
        handlers.insert((Method::GET, path), answer);
    };
    serve("/ping", Box::new(|_, reply| Ok(reply.status(StatusCode::OK).body(body(Vec::new()))?)));
    serve(
        "/generate_204",
        Box::new(|_, reply| Ok(reply.status(StatusCode::NO_CONTENT).body(body(Vec::new()))?)),
    );
    serve(
        crate::transport::WELL_KNOWN_PATH,
        Box::new(move |_, reply| {
            let bytes = well_known.borrow().clone();
            let status = if bytes.is_empty() { StatusCode::NOT_FOUND } else { StatusCode::OK };
            let reply = reply.status(status).header("Content-Type", "application/cbor");
            Ok(reply.body(body(bytes))?)
        }),
    );
    handlers
}

fn body(bytes: Vec<u8>) -> BytesBody {
    Box::new(Full::new(Bytes::from(bytes)))
}
