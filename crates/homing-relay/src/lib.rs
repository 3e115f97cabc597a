//! The relay role: forwards encrypted packets for endpoints that cannot connect directly.
//!
//! ```text
//! TCP listen       HTTPS: /relay (WebSocket, iroh's protocol) · /ping · /generate_204 · /.well-known/homing[/join]
//! UDP quic_port    QUIC address discovery: "I see you as …"
//! UDP quic_port+1  the same again, so that a client can tell whether its NAT varies by destination
//! TCP loopback     plain HTTP on a free port, for the node that runs the relay
//! ```
//! iroh authenticates and forwards. This module adds the sockets, the [`certificate`], [`access`]
//! control and the limits. The relay sees only endpoint keys and ciphertext.
//! `/.well-known/homing` returns the operator's `{1 signed agent record, 2 direct addresses}`, or
//! 404 until there is a record. The client side is in [`homing_transport`].

mod accept;
pub mod access;
pub mod certificate;
mod discovery;
pub mod fleet_access;
mod fleet_desk;
mod former_members;
mod front;
mod join_desk;
mod load;
mod problem;
pub mod role;
mod routes;
mod socket;
#[cfg(test)]
mod tests;
mod throttle;
pub mod validity;
mod versions;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;

use homing_os::boxed;
use homing_os::task::SpawnBoxed;
use homing_types::RelayRef;
use iroh_relay::KeyCache;
use iroh_relay::protos::handshake::RelayUrls;
use iroh_relay::server::clients::Clients;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use accept::{Acceptor, Limits};
use access::Gate;
use certificate::Certificate;
use discovery::Discovery;
use front::{Front, Listener};
use load::Load;

pub use access::RelayAccess;
pub use certificate::RelayTls;
pub use homing_transport::relay_pass as pass;

/// The connections that a relay admits.
pub const CLIENTS_MAX: usize = Limits::DEFAULT.clients;
/// The size of the cache of decoded public keys.
const KEY_CACHE: usize = 16_384;
/// Connections that wait to be accepted. All clients reconnect at once when a relay restarts.
const LISTEN_BACKLOG: u32 = 4_096;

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
    /// The public URL pins another certificate than the relay has.
    #[error("the pin in the public URL is not that of the relay's certificate")]
    Pin,
    /// The relay's host name does not make a URL.
    #[error("{url} is not a valid URL")]
    Url {
        /// The URL that clients would have to dial.
        url: String,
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
    listener: Listener,
    /// The value that clients pass to `--relay`.
    reference: RelayRef,
    acceptor: Acceptor,
    load: Arc<Load>,
    tasks: JoinSet<()>,
    discovery: Discovery,
}

impl RelayServer {
    /// Binds the ports and serves.
    ///
    /// # Errors
    /// See [`RelayError`]; nothing is left bound.
    #[boxed]
    pub async fn start(config: RelayConfig) -> Result<Self, RelayError> {
        Self::open(config, &Front::default())
    }

    fn open(config: RelayConfig, front: &Front) -> Result<Self, RelayError> {
        let mut server = Self::start_with(config, front, Limits::DEFAULT)?;
        server.tasks.spawn_boxed(server.load.clone().measure());
        Ok(server)
    }

    fn start_with(config: RelayConfig, front: &Front, limits: Limits) -> Result<Self, RelayError> {
        let certificate = Certificate::load(&config.tls)?;
        let load = Arc::new(Load::new());
        let (socket, addr) = listen(config.listen).map_err(|e| bind_error(config.listen, &e))?;
        let discovery = match &certificate {
            Some(tls) => Discovery::start(addr.ip(), config.quic_port, &tls.config, &load)
                .map_err(|e| bind_error(SocketAddr::new(addr.ip(), config.quic_port), &e))?,
            None => Discovery::default(),
        };

        // Behind a proxy that ends TLS, the certificate serves only address discovery.
        let certificate = if front.is_plain_http { None } else { certificate };
        let listener = Listener {
            addr,
            has_tls: certificate.is_some(),
            pin: certificate.as_ref().and_then(|certificate| certificate.pin),
            quic_port: discovery.port(),
        };
        let reference = front.reference(listener);

        let acceptor = Acceptor {
            tls: certificate.map(|certificate| certificate.config.into()),
            urls: signed_urls(&reference)?,
            other_url_signed: Arc::default(),
            other_version: Arc::default(),
            refuses_challenges: listener.pin.is_some() && !front.may_end_tls(),
            well_known: config.well_known,
            rate: config.rate_limit_bytes_per_second,
            gate: Gate::new(config.access, limits.clients),
            load: Some(load.clone()),
            limits,
            clients: Clients::default(),
            keys: KeyCache::new(KEY_CACHE),
            metrics: Arc::default(),
            join_desk: Arc::default(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn_boxed(acceptor.clone().run(socket));
        Ok(Self { listener, reference, acceptor, load, tasks, discovery })
    }

    /// Opens a listener on loopback for this process's own node, and returns its URL.
    ///
    /// The source address cannot tell that node from the clients of a proxy on the same host. This
    /// listener also has a queue of its own, and no certificate that a renewal could change.
    fn listen_locally(&mut self) -> io::Result<RelayRef> {
        let (listener, addr) = listen((Ipv4Addr::LOCALHOST, 0).into())
            .or_else(|_| listen((Ipv6Addr::LOCALHOST, 0).into()))?;
        let local = RelayRef { url: format!("http://{addr}/"), pin: None, quic_port: None };
        let urls = signed_urls(&local).map_err(io::Error::other)?;
        self.tasks.spawn_boxed(self.acceptor.for_own_node(urls).run(listener));
        Ok(local)
    }

    /// Returns the relay's TCP listen address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.listener.addr
    }

    /// Returns the relay URL and pin for clients that reach it as `host`.
    #[must_use]
    pub fn relay_ref(&self, host: &str) -> RelayRef {
        self.listener.reference(host)
    }

    /// Replaces the access rule. Clients that are no longer allowed are disconnected.
    pub fn set_access(&self, access: RelayAccess) {
        for endpoint in self.acceptor.gate.set(access) {
            self.acceptor.clients.disconnect(endpoint, None);
        }
    }

    /// Also admits the members of certain fleets, and disconnects those that are removed later.
    pub fn admit_fleets(&self, access: fleet_access::FleetAccess) {
        let (gate, clients) = (self.acceptor.gate.clone(), self.acceptor.clients.clone());
        gate.set_fleets(access.clone());
        access.agent.spawn(former_members::disconnect(gate, clients, access.clone()));
    }

    /// Gives the desks and the gate the relay's node.
    fn set_agent(&self, agent: &homing_control::agent::AgentHandle) {
        self.acceptor.join_desk.agent.get_or_init(|| agent.clone());
        self.acceptor.gate.set_agent(agent);
    }

    /// Returns the current counters.
    #[must_use]
    pub fn counts(&self) -> RelayCounts {
        let Acceptor { gate, metrics, .. } = &self.acceptor;
        RelayCounts {
            clients: gate.count(),
            accepted: metrics.accepts.get(),
            bytes_received: metrics.bytes_recv.get(),
            bytes_sent: metrics.bytes_sent.get(),
            bytes_limited: metrics.bytes_rx_ratelimited_total.get(),
        }
    }

    /// Disconnects the clients and frees the ports.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.acceptor.clients.shutdown().await;
        std::mem::take(&mut self.discovery).stop().await;
    }
}

/// Returns what a client's answer to a challenge must cover, if it has dialled `reference`.
fn signed_urls(reference: &RelayRef) -> Result<RelayUrls, RelayError> {
    let invalid = || RelayError::Url { url: reference.url.clone() };
    let url = reference.url.parse().map_err(|_| invalid())?;
    RelayUrls::new([url]).map_err(|_| invalid())
}

/// Returns a listener and the address that it was given.
fn listen(addr: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    let addr = socket.local_addr()?;
    Ok((socket.listen(LISTEN_BACKLOG)?, addr))
}

/// Converts a failure to bind `addr`, distinguishing a port in use from other causes.
pub fn bind_error(addr: SocketAddr, error: &io::Error) -> RelayError {
    match error.kind() {
        io::ErrorKind::AddrInUse => RelayError::PortInUse { addr },
        _ => RelayError::Bind { addr, reason: error.to_string() },
    }
}
