//! Takes a connection from TCP to an authenticated client of iroh's forwarder.
//!
//! A connection counts as a handshake until it has authenticated, and as a client from then on.
//! No limit depends on the source address, which all clients of a proxy or a NAT share.

use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};
use homing_core::io::MustUpgrade;
use homing_fleet::oidc::wire;
use homing_fleet::{announcements, desk};
use homing_http::server;
use homing_os::clock;
use homing_os::task::SpawnBoxed;
use homing_types::Mono;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use iroh_relay::KeyCache;
use iroh_relay::http::CLIENT_AUTH_HEADER;
use iroh_relay::protos::handshake::{self, Mechanism, RelayUrls};
use iroh_relay::protos::relay::PER_CLIENT_SEND_QUEUE_DEPTH;
use iroh_relay::server::client::Config;
use iroh_relay::server::clients::Clients;
use iroh_relay::server::streams::{MaybeTlsStream, RelayedStream};
use iroh_relay::server::{Access, ClientRequest, DynAccessControl, Metrics};
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::access::Gate;
use crate::join_desk::JoinDesk;
use crate::load::Load;
use crate::routes::{self, PROTOCOL};
use crate::socket::ClientSocket;
use crate::throttle::Throttle;
use crate::{fleet_desk, versions};

/// The maximum size of a request's headers.
const HEADER_BYTES_MAX: usize = 16 * 1_024;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a client may leave the relay's data unread; iroh-relay allows packets the same time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for the relay's own node, which is slow whenever the relay is. Its one connection
/// carries a link to every member.
const OWN_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The packets that may wait for that node.
const OWN_QUEUE_PACKETS: usize = 2_048;
/// The reason for denying a signed challenge.
const TLS_ENDED: &str = "the client has not signed this TLS session, so a proxy may have ended it; \
    let TLS pass through, or start the relay with --public-url";

/// The connection limits of a relay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Authenticated clients. Further ones are denied.
    pub(crate) clients: usize,
    /// Other connections, including health probes. Further ones wait in the listen queue.
    pub(crate) handshakes: usize,
    /// The time from TCP connect to authentication.
    pub(crate) handshake_timeout: Duration,
    /// How long a client may leave data unread before it is disconnected.
    pub(crate) write_timeout: Duration,
    /// Packets that wait for one client. Further ones are dropped.
    pub(crate) queue_packets: usize,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        clients: 16_384,
        handshakes: 16_384,
        handshake_timeout: Duration::from_secs(30),
        write_timeout: WRITE_TIMEOUT,
        queue_packets: PER_CLIENT_SEND_QUEUE_DEPTH,
    };
}

/// What all connections of a listener share.
#[derive(Clone)]
pub(crate) struct Acceptor {
    pub(crate) tls: Option<TlsAcceptor>,
    /// The URL that a client signs along with a challenge, so that another relay cannot pass the
    /// challenge on and pose as that client. A client that signs its TLS session may use any URL.
    pub(crate) urls: RelayUrls,
    /// When a client was last denied for signing another URL.
    pub(crate) other_url_signed: Arc<Mutex<Option<Mono>>>,
    /// When an agent was last denied for its protocol version, and who must upgrade.
    pub(crate) other_version: Arc<Mutex<Option<(Mono, MustUpgrade)>>>,
    /// Whether a client must sign its TLS session. A signed URL does not include the pin, so it would
    /// also be valid from a relay that has this one's address and another certificate.
    pub(crate) refuses_challenges: bool,
    pub(crate) well_known: watch::Receiver<Vec<u8>>,
    /// Bytes per second that one client may send.
    pub(crate) rate: Option<NonZeroU32>,
    pub(crate) gate: Gate,
    /// `None` if this listener never refuses a connection for lack of processor time.
    pub(crate) load: Option<Arc<Load>>,
    pub(crate) limits: Limits,
    pub(crate) clients: Clients,
    pub(crate) keys: KeyCache,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) join_desk: Arc<JoinDesk>,
}

impl Acceptor {
    /// Returns an acceptor for the relay's own node. Only the access rule applies to it.
    pub(crate) fn for_own_node(&self, urls: RelayUrls) -> Self {
        let limits = Limits {
            write_timeout: OWN_WRITE_TIMEOUT,
            queue_packets: OWN_QUEUE_PACKETS,
            ..self.limits
        };
        let gate = self.gate.unlimited();
        Self {
            tls: None,
            urls,
            refuses_challenges: false,
            rate: None,
            load: None,
            gate,
            limits,
            ..self.clone()
        }
    }

    pub(crate) async fn run(self, listener: TcpListener) {
        let limits = self.limits;
        let (shared, mut handshakes) = (Arc::new(self), JoinSet::new());
        let acceptor = server::Acceptor::new(limits.handshakes, ACCEPT_RETRY_DELAY);
        let warn =
            |error: &io::Error| tracing::warn!(%error, "the relay could not accept a connection");
        loop {
            let ((stream, _), permit) = acceptor.next(|| listener.accept().inspect_err(warn)).await;
            if shared.load.as_ref().is_some_and(|load| !load.admits()) {
                tracing::debug!(reason = "the relay is overloaded", "connection refused");
                continue;
            }
            let (shared, time) = (shared.clone(), limits.handshake_timeout);
            handshakes.spawn_boxed(async move {
                let served = timeout(time, shared.serve(stream, time));
                if let Err(error) = served.await.unwrap_or_else(|late| Err(late.into())) {
                    tracing::debug!(%error, "relay handshake failed");
                }
                drop(permit);
            });
            while handshakes.try_join_next().is_some() {}
        }
    }

    /// Answers requests until the connection closes or becomes a client.
    async fn serve(&self, stream: TcpStream, head_timeout: Duration) -> io::Result<()> {
        stream.set_nodelay(true)?;

        // A turn is taken only once the client has spoken, so that a silent connection wastes none.
        if let Some(load) = &self.load {
            stream.readable().await?;
            if !load.take_turn().await {
                return Err(io::Error::other("too many handshakes are waiting"));
            }
        }

        let stream = match &self.tls {
            // After a pause, the listen queue is full of clients that have given up.
            Some(_) if stream.ready(Interest::READABLE).await?.is_read_closed() => return Ok(()),
            Some(tls) => MaybeTlsStream::Tls(tls.accept(stream).await?),
            None => MaybeTlsStream::Plain(stream),
        };

        // hyper gives up the socket only when it has finished with the connection, so an upgrade is
        // passed out of the service and completed below.
        let (upgrades, mut upgraded) = mpsc::channel(1);
        let service = service_fn(|mut request: Request<Incoming>| {
            let upgrade = hyper::upgrade::on(&mut request);
            let (request, body) = request.into_parts();

            if request.method == Method::POST && request.uri.path() == wire::PATH {
                let desk = self.join_desk.clone();
                return async move { Ok(desk.respond(body).await) }.boxed();
            }
            if request.method == Method::POST && request.uri.path() == desk::wire::PATH {
                let agent = self.join_desk.agent.get().cloned();
                let gate = self.gate.clone();
                return async move { Ok(fleet_desk::respond(agent.as_ref(), &gate, body).await) }
                    .boxed();
            }
            if request.method == Method::GET
                && let Some(fleet) = request.uri.path().strip_prefix(announcements::PATH)
                && let Ok(fleet) = fleet.parse()
                && let Some(agent) = self.join_desk.agent.get().cloned()
            {
                return fleet_desk::announce(agent, fleet).map(Ok).boxed();
            }

            let response = routes::respond(&request, &self.well_known);
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                // An upgrade is the last request of a connection, so there is room for it.
                upgrades.try_send((upgrade, request)).ok();
            }
            std::future::ready(Ok::<_, !>(response)).boxed()
        });

        let http = server::http1(head_timeout)
            .max_buf_size(HEADER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        http.await.map_err(io::Error::other)?;

        let Ok((upgrade, request)) = upgraded.try_recv() else { return Ok(()) };
        let parts = upgrade.await.map_err(io::Error::other)?.downcast::<TokioIo<MaybeTlsStream>>();
        let parts = parts.expect("the connection has the type that it was served with");
        // Only the socket is passed on, so bytes in hyper's buffer would be lost.
        if !parts.read_buf.is_empty() {
            return Err(io::Error::other("the client sent data before the upgrade was confirmed"));
        }
        self.admit(parts.io.into_inner(), request).await.map_err(io::Error::other)
    }

    /// Authenticates a client, applies the access rule and starts forwarding.
    async fn admit(&self, stream: MaybeTlsStream, request: Parts) -> Result<(), handshake::Error> {
        let stream = Throttle::new(stream, self.rate, self.metrics.clone());
        let mut socket = ClientSocket::new(stream, self.limits.write_timeout);

        let proof = request.headers.get(CLIENT_AUTH_HEADER).cloned();
        let client = socket.authenticate(proof, &self.urls).await;
        if let Err(handshake::Error::ServerDeniedAuth { .. }) = client {
            *self.other_url_signed.lock() = Some(clock::since_boot());
        }
        let client = client?;
        if self.refuses_challenges && client.mechanism == Mechanism::SignedChallenge {
            let denial = Access::Deny { reason: Some(TLS_ENDED.to_owned()) };
            return client.authorize_if(denial, &mut socket).await.map(drop);
        }

        if let Some(who) = versions::mismatch(&request.headers) {
            *self.other_version.lock() = Some((clock::since_boot(), who));
            let denial = Access::Deny { reason: Some(versions::denial(who).to_owned()) };
            return client.authorize_if(denial, &mut socket).await.map(drop);
        }

        let request = ClientRequest::new(client.client_key, PROTOCOL, request);
        let access: Arc<dyn DynAccessControl> = Arc::new(self.gate.clone());
        let admission = client.authorize_with(&request, &access, &mut socket).await?;

        socket.report_throttling();
        let frames = RelayedStream::new(socket, self.keys.clone());
        let mut config = Config::new(admission, frames, PROTOCOL);
        config.write_timeout = self.limits.write_timeout;
        config.channel_capacity = self.limits.queue_packets;
        self.clients.register(config, self.metrics.clone());
        Ok(())
    }
}
