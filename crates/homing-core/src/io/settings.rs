//! What the shell decides for one run of the core.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use homing_types::fleet::FleetId;
use homing_types::{InstanceId, Name, Record, RelayRef, Service};

use super::DhtSettings;
use super::GossipSettings;
use super::commands::PeerRef;
use super::fleets::TokenRelays;
use super::references::ReferenceSettings;

/// Settings that are fixed for the duration of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name to claim.
    pub name: Option<Name>,
    /// The front door's endpoint key: the instance of this run.
    pub instance: InstanceId,
    /// The main door's endpoint key; equal to `instance` when there is one door only.
    pub main: InstanceId,
    /// Relays configured; their nodes become neighbours.
    pub relays: Vec<RelayRef>,
    /// The relays in the tokens that this agent has joined with, or is about to.
    pub token_relays: BTreeMap<FleetId, TokenRelays>,
    /// The relay that this node serves.
    pub own_relay: Option<RelayRef>,
    /// Peers to join through (`--peer`).
    pub peers: Vec<PeerHint>,
    /// Whether to answer lookups from untrusted peers and store their records (relay, registry, DHT
    /// server).
    pub public: bool,
    /// Services to advertise.
    pub services: Vec<Service>,
    /// The program version shown to peers.
    pub software: String,
    /// The lifetime of this agent's record; at most 24 h.
    pub record_lifetime: Duration,
    /// Make before break: publish only once [`super::EndpointFacts::online`], so that peers only switch to
    /// an instance that is already reachable.
    pub takeover: bool,
    /// The DHT settings; `None` disables the DHT.
    pub dht: Option<DhtSettings>,
    /// Whether a member shares the DHT and its fellows' records with nodes outside its fleets.
    pub is_dht_open: bool,
    /// The gossip settings; `None` disables gossip.
    pub gossip: Option<GossipSettings>,
    /// The settings for references.
    pub references: ReferenceSettings,
    /// Whether to try port prediction with trusted peers when hole punching fails.
    pub port_prediction: bool,
    /// Whether to ask and answer on the local network.
    pub multicast_dns: bool,
    /// The relays that have no node, so that their users need pointers. This does not put them in use.
    pub public_relays: Vec<RelayRef>,
    /// Whether local programs may be confined to the mesh, so that they need a policy's permission
    /// for this agent's own services too.
    pub is_sandboxed: bool,
    /// Whether the key is older than the store, so that peers may hold grants that it lacks.
    pub may_have_moved: bool,
}

/// What a node adds to its software string if it runs a registry that reads [`super::Output::Registry`].
pub const REGISTRY_MARK: &str = "+mesh";

/// A peer to join through.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerHint {
    /// The addresses and possibly stale record from a ticket.
    Ticket {
        /// The peer's record at the time, signature verified.
        record: Box<Record>,
        /// Its addresses.
        direct: Vec<SocketAddr>,
    },
    /// A peer given as `ADDR@IP:PORT`.
    At {
        /// The expected peer; `None` accepts any.
        peer: Option<PeerRef>,
        /// Its UDP addresses.
        direct: Vec<SocketAddr>,
    },
    /// The same with a host name, which is resolved at each dial.
    Named {
        /// The expected peer; `None` accepts any.
        peer: Option<PeerRef>,
        /// The host name.
        host: String,
        /// Its UDP port.
        port: u16,
    },
}
