//! The node's one or two iroh endpoints, called doors.
//!
//! QUIC sends local addresses to any peer that completes a handshake. To keep them private, a node
//! uses a relay-only *front* endpoint for untrusted peers and a *main* endpoint with UDP for
//! admitted ones. A public node, or one without relays, uses a single endpoint.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use homing_core::io::Door;
use homing_os::task;
use homing_types::{InstanceId, RelayRef};
use iroh::dns::DnsResolver;
use iroh::endpoint::{BindOpts, Builder, Connection, QuicTransportConfig, ServerConfig, presets};
use iroh::tls::CaTlsConfig;
use iroh::{Endpoint, EndpointId, NetReportConfig, RelayConfig, RelayMap, RelayMode};
use iroh_relay::RelayQuicConfig;
use parking_lot::RwLock;

use crate::detour::entry;
use crate::detour::selector::Selector;
use crate::door_key::DoorKey;
use crate::error::TransportError;
use crate::relay_book::{BookResolver, RelayBook};
use crate::relays::loopback::{self, Loopback};
use crate::types::{ALPN_MESH, ALPN_SHARED, ALPN_STREAM, TransportConfig};
use crate::{limits, quic, stale_acks};

/// The front door's only address, the discard port. Without any, iroh would try to punch a hole ten
/// times a second for as long as a link lasts.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9);

/// The endpoints of this instance. Closing drops them, which releases the UDP sockets.
pub(crate) struct Doors {
    /// The front door's key, which is the instance.
    pub(crate) front_id: EndpointId,
    /// The main door's key.
    pub(crate) main_id: EndpointId,
    /// The settings for dialling a stream connection. The endpoints' own are those of a link.
    pub(crate) stream_client: QuicTransportConfig,
    /// The settings for accepting one.
    pub(crate) stream_server: Arc<ServerConfig>,
    open: RwLock<Option<Pair>>,
}

/// Both doors while they are open.
#[derive(Clone)]
pub(crate) struct Pair {
    /// The endpoint for untrusted peers.
    pub(crate) front: Endpoint,
    /// The endpoint that trusted peers reach directly.
    pub(crate) main: Endpoint,
}

impl Doors {
    /// Binds an endpoint for each of the keys from [`DoorKey::generate`].
    pub(crate) async fn open(
        config: &TransportConfig,
        book: &Arc<RelayBook>,
        loopback: &Loopback,
        keys: &[DoorKey],
        selector: Arc<Selector>,
    ) -> Result<Self, TransportError> {
        let in_use = book.in_use();
        let discovery = in_use.iter().find(|relay| relay.url.starts_with("https://"));
        book.set_discovery(discovery.cloned());

        let relays = |discovery| match in_use.is_empty() {
            true => RelayMap::empty(),
            false => RelayMap::from_iter([local_relay(discovery)]),
        };

        let main = base(config, book, loopback, &keys[0], relays(discovery))
            .external_addr(entry::address(keys[0].secret.public()))
            .crypto_provider(stale_acks::keys::provider())
            .path_selector(selector);
        let main = bind_main(config, main).await?;

        // Without UDP, the front door has no address that a handshake could reveal.
        let front = match keys.get(1) {
            Some(key) => {
                let builder = base(config, book, loopback, key, relays(None));
                let builder = builder.clear_ip_transports().external_addr(NOWHERE);
                let builder = builder.transport_config(quic::for_front_links(config.congestion));
                builder.alpns(vec![ALPN_MESH.to_vec()]).bind().await.map_err(endpoint_error)?
            }
            None => main.clone(),
        };

        let (front_id, main_id) = (front.id(), main.id());
        let stream_client = quic::for_streams(config.congestion);
        let server = main.create_server_config_builder(main_protocols());
        let stream_server = Arc::new(server.set_transport_config(stream_client.clone()).build());
        let open = RwLock::new(Some(Pair { front, main }));
        Ok(Self { front_id, main_id, stream_client, stream_server, open })
    }

    /// Returns the endpoints, or `None` once they are closed.
    pub(crate) fn pair(&self) -> Option<Pair> {
        self.open.read().clone()
    }

    /// Returns whether the front and main doors share one endpoint.
    pub(crate) fn single(&self) -> bool {
        self.front_id == self.main_id
    }

    /// Returns the main door's local IPv4 address.
    pub(crate) fn local_v4(&self) -> Option<SocketAddr> {
        let bound = self.pair()?.main.bound_sockets();
        let at = bound.into_iter().find(SocketAddr::is_ipv4)?;
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Some(if at.ip().is_unspecified() { SocketAddr::new(here, at.port()) } else { at })
    }

    /// Returns the endpoint to dial from and the door that it represents.
    pub(crate) fn dialler(&self, from: Door) -> Option<(Endpoint, Door)> {
        let pair = self.pair()?;
        Some(match from {
            Door::Front if !self.single() => (pair.front, Door::Front),
            _ => (pair.main, Door::Main),
        })
    }

    /// Has the main door measure its network now and from time to time, asking `relay` for its
    /// external address. This also makes the local relay its home.
    pub(crate) async fn measure(&self, book: &RelayBook, relay: Option<&RelayRef>) {
        let Some(pair) = self.pair() else { return };
        book.set_discovery(relay.cloned());
        pair.main.insert_relay(loopback::url(), local_relay(relay)).await;
    }

    /// Closes both doors, notifying peers, and frees the UDP ports. Each step is limited to
    /// [`limits::DOOR_CLOSE_TIMEOUT`].
    pub(crate) async fn close(&self) {
        let pair = self.open.write().take();
        let Some(Pair { front, main }) = pair else { return };
        let bound = main.bound_sockets();
        homing_os::logs::expect_closing_endpoints();
        // Spawned, because an endpoint leaks its sockets if closing is cancelled.
        let both = task::spawn(async move {
            tokio::join!(front.close(), main.close());
        });
        if tokio::time::timeout(limits::DOOR_CLOSE_TIMEOUT, both).await.is_err() {
            return tracing::debug!("some peers did not acknowledge the shutdown");
        }
        // Sockets are closed on a blocking thread after the last connection handle is dropped.
        let free = async {
            while check_free(&bound).is_err() {
                tokio::time::sleep(limits::PORT_FREE_POLL).await;
            }
        };
        if tokio::time::timeout(limits::DOOR_CLOSE_TIMEOUT, free).await.is_err() {
            tracing::debug!("an open stream is keeping the UDP port bound");
        }
    }
}

/// Converts an endpoint's key to an instance ID.
pub(crate) fn instance_of(endpoint: EndpointId) -> InstanceId {
    InstanceId(*endpoint.as_bytes())
}

fn main_protocols() -> Vec<Vec<u8>> {
    // In order of preference.
    vec![ALPN_SHARED.to_vec(), ALPN_MESH.to_vec(), ALPN_STREAM.to_vec()]
}

async fn bind_main(config: &TransportConfig, base: Builder) -> Result<Endpoint, TransportError> {
    check_free(&config.listen)?;
    let mut builder = base.alpns(main_protocols()).clear_ip_transports();
    for (addr, options) in sockets(&config.listen) {
        builder = builder
            .bind_addr_with_opts(addr, options)
            .map_err(|e| TransportError::Endpoint(e.to_string()))?;
    }
    builder.bind().await.map_err(endpoint_error)
}

/// Returns the configured addresses, or by default the IPv4 and optional IPv6 wildcards.
fn sockets(listen: &[SocketAddr]) -> Vec<(SocketAddr, BindOpts)> {
    let everywhere = [
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    ];
    let wanted = if listen.is_empty() { &everywhere } else { listen };
    let options = |addr: &SocketAddr| {
        let required = addr.is_ipv4() || !listen.is_empty();
        let prefix =
            if addr.ip().is_unspecified() || wanted.len() == 1 { 0 } else { host_bits(addr) };
        BindOpts::default()
            .set_is_required(required)
            .set_prefix_len(prefix)
            .set_is_default_route(is_first_of_family(wanted, addr))
    };
    wanted.iter().map(|addr| (*addr, options(addr))).collect()
}

fn host_bits(addr: &SocketAddr) -> u8 {
    if addr.is_ipv4() { 32 } else { 128 }
}

fn is_first_of_family(all: &[SocketAddr], addr: &SocketAddr) -> bool {
    all.iter().find(|a| a.is_ipv4() == addr.is_ipv4()) == Some(addr)
}

/// Checks the port first, because iroh does not clearly report that it is in use.
fn check_free(listen: &[SocketAddr]) -> Result<(), TransportError> {
    for &addr in listen.iter().filter(|a| a.port() != 0) {
        std::net::UdpSocket::bind(addr).map_err(|source| TransportError::of_bind(addr, source))?;
    }
    Ok(())
}

fn base(
    config: &TransportConfig,
    book: &Arc<RelayBook>,
    loopback: &Loopback,
    key: &DoorKey,
    relays: RelayMap,
) -> Builder {
    let verifier = book.verifier();
    let tls = CaTlsConfig::custom_server_cert_verifier(Arc::new(move |_| Ok(verifier.clone())));
    let mut probes = NetReportConfig::default();
    probes.captive_portal_check = false;
    // Unlike `Disabled`, an empty map still allows dialling through the local relay.
    let mode = RelayMode::Custom(relays);
    Endpoint::builder(presets::Minimal)
        .crypto_provider(homing_http::long_tokens::provider())
        .proxy_url(loopback.proxy(key.door))
        .secret_key(key.secret.clone())
        .relay_mode(mode)
        .ca_tls_config(tls)
        .dns_resolver(DnsResolver::custom(BookResolver(book.clone())))
        .net_report_config(probes)
        .transport_config(quic::for_links(config))
}

/// Describes the local relay, with the UDP port of the real one that answers address discovery.
fn local_relay(discovery: Option<&RelayRef>) -> Arc<RelayConfig> {
    let port = |relay: &RelayRef| relay.quic_port.unwrap_or(homing_types::relay::QUIC_PORT_DEFAULT);
    Arc::new(RelayConfig::new(loopback::url(), discovery.map(port).map(RelayQuicConfig::new)))
}

#[allow(clippy::needless_pass_by_value)] // the shape that `map_err` wants
fn endpoint_error(error: iroh::endpoint::BindError) -> TransportError {
    TransportError::Endpoint(format!("{error:#}"))
}

/// Returns the remote endpoint, as authenticated by TLS.
pub(crate) fn remote_of(connection: &Connection) -> InstanceId {
    InstanceId(*connection.remote_id().as_bytes())
}
