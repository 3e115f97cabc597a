//! The transport's protocol names, settings and events.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use homing_congestion::Congestion;
use homing_core::io::{Input, LinkId};
use homing_types::{IdentityKey, RelayRef};

use crate::proxy::Proxy;
use crate::stream::IncomingStream;

/// ALPN of control links.
pub const ALPN_MESH: &[u8] = b"homing/mesh/1";

/// ALPN of application streams.
pub const ALPN_STREAM: &[u8] = b"homing/stream/1";

/// ALPN of a connection whose first stream is a link, and whose others are application streams.
pub(crate) const ALPN_SHARED: &[u8] = b"homing/mesh+stream/1";

/// Transport settings. Endpoint keys are generated at every start.
#[derive(Clone, Default)]
pub struct TransportConfig {
    /// UDP addresses to bind; port 0 picks a free one. Empty means all IPv4 and IPv6 addresses.
    pub listen: Vec<SocketAddr>,
    /// The node's relays, in order of preference.
    pub relays: Vec<RelayRef>,
    /// The record publishes direct addresses, so a second door would hide nothing.
    pub publish_addresses: bool,
    /// A public role (relay, registry, DHT server): reachable by anyone through a single door.
    pub public: bool,
    /// The key that signs the pass for relays with an allow-list. It is used for nothing else.
    pub identity: Option<IdentityKey>,
    /// The congestion control algorithm.
    pub congestion: Congestion,
    /// The proxy for relay connections, or `None` to connect directly.
    pub proxy: Option<Proxy>,
}

/// What a node knows about relays beyond its settings.
#[derive(Clone, Default)]
pub struct RelayPlan {
    /// The proofs of fleet membership to present to some relays.
    pub fleet_passes: BTreeMap<RelayRef, String>,
    /// Each fleet's relays, in order of preference. The first two that work are used.
    pub fleet_relays: Vec<Vec<RelayRef>>,
    /// The relay that this node serves.
    pub own: Option<OwnRelay>,
    /// The relays that count as public if they are used: plain iroh relays, run by strangers.
    pub public: Vec<RelayRef>,
}

/// A relay that runs in this process.
#[derive(Clone, Debug)]
pub struct OwnRelay {
    /// The URL that other nodes use.
    pub public: RelayRef,
    /// The URL of its listener on this host, which this node uses instead.
    pub local: RelayRef,
}

/// An event from the transport.
#[derive(Debug)]
pub enum TransportEvent {
    /// An input to pass to the core unchanged.
    Input(Input),
    /// A peer opened an application stream, which must be accepted or refused.
    Stream(IncomingStream),
    /// A configured relay stopped answering.
    RelayDown {
        /// The failed relay.
        relay: RelayRef,
        /// A description of the failure.
        error: String,
    },
    /// A configured relay has recovered.
    RelayUp {
        /// The recovered relay.
        relay: RelayRef,
    },
    /// The path of a link changed; see [`crate::Transport::path`].
    PathChanged {
        /// The affected link.
        link: LinkId,
    },
    /// The source address changed, an interface came back up, or the machine woke.
    NetworkChanged,
}

/// A change that may have broken connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The source address changed, or an interface came back up.
    Network,
    /// The machine was suspended.
    Sleep,
}
