//! Contacts, slots and counters of the DHT as plain data; the protocol is in [`crate::dht`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use homing_base::{Address, AgentRecord, InstanceId, Name, NodeId, Reference, RelayRef};

use super::cluster::Bounds;
use crate::ip::is_public;

/// A node that serves the DHT.
#[derive(Clone, Debug, PartialEq)]
pub struct Contact<P> {
    /// The node ID, which is also its position in the key space.
    pub id: NodeId,
    /// The node's network location.
    pub place: P,
}

/// The dialling information from a node's agent record.
#[derive(Clone, Debug, PartialEq)]
pub struct Reach {
    /// The endpoint key of its current run.
    pub instance: InstanceId,
    /// The first address in its record.
    pub direct: Option<SocketAddr>,
    /// Its home relay; omitted when the address is sufficient.
    pub relay: Option<Arc<RelayRef>>,
}

impl Reach {
    /// Extracts the dialling information from `record`.
    #[must_use]
    pub fn of(record: &AgentRecord) -> Self {
        let direct = record.direct.first().copied();
        // A public address listed beside a private one may belong to a NAT that drops the dial.
        let maybe_nat = |first: SocketAddr| {
            is_public(first.ip()) && record.direct.iter().any(|other| !is_public(other.ip()))
        };
        let relay = record.relays.first().filter(|_| direct.is_none_or(maybe_nat));
        Self { instance: record.instance, direct, relay: relay.map(|r| Arc::new(r.clone())) }
    }
}

/// The type of value in a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// The newest record of one agent.
    Agent = 1,
    /// Records that claim one name.
    Name = 2,
    /// A mutable reference.
    Reference = 3,
    /// Agent records whose node ID starts with an address. Used only in queries.
    Address = 4,
    /// A reference by its owner and name.
    Bound = 5,
}

impl Kind {
    /// Returns the kind with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Agent, Self::Name, Self::Reference, Self::Address, Self::Bound]
            .into_iter()
            .find(|k| *k as u8 == number)
    }
}

/// The kind and key under which values are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// The type of value.
    pub kind: Kind,
    /// Its position in the ID space.
    pub key: NodeId,
}

impl Slot {
    /// Returns the slot of an agent's record.
    #[must_use]
    pub fn agent(id: NodeId) -> Self {
        Self { kind: Kind::Agent, key: id }
    }

    /// Returns the slot for querying by address.
    #[must_use]
    pub fn address(address: &Address) -> Self {
        let mut key = [0; 32];
        key[..15].copy_from_slice(&address.prefix());
        Self { kind: Kind::Address, key: NodeId(key) }
    }

    /// Returns the slot of a name's claims.
    #[must_use]
    pub fn name(name: &Name) -> Self {
        Self { kind: Kind::Name, key: NodeId::derived("homing name v1", name.as_str().as_bytes()) }
    }

    /// Returns a reference's slot: by owner and name if it is bound, otherwise by IPNS name.
    #[must_use]
    pub fn reference(reference: &Reference) -> Self {
        let kind = if reference.binding.is_some() { Kind::Bound } else { Kind::Reference };
        Self { kind, key: reference.point() }
    }
}

/// The extent of a node's leafset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The k closest nodes.
    #[default]
    Kademlia,
    /// All members of the node's cluster ([`crate::cluster`]).
    Cluster(Bounds),
}

/// Maintenance intervals for a given mean session length `T̂`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Intervals {
    /// Leafset exchange.
    pub exchange: Duration,
    /// One round of probes.
    pub probe: Duration,
    /// The idle time after which an entry is probed.
    pub stale: Duration,
    /// Bucket refresh.
    pub refresh: Duration,
    /// Value sync with one sibling.
    pub sync: Duration,
}

/// One request of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The queried node.
    pub peer: NodeId,
    /// Hops from the local table.
    pub depth: u8,
    /// The time since the lookup started.
    pub at: Duration,
    /// Whether an answer came.
    pub answered: bool,
}

/// Monotonic counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DhtStats {
    /// Requests sent.
    pub requests: u64,
    /// Requests not answered within their RTO.
    pub timeouts: u64,
    /// Responses that matched no request.
    pub unsolicited: u64,
    /// Values that did not verify, in answers or stores.
    pub unverified: u64,
    /// Requests refused because of rate or quota.
    pub shed: u64,
    /// Contacts evicted.
    pub evicted: u64,
    /// Contacts replaced by faster ones.
    pub replaced: u64,
    /// Region queries made.
    pub regions: u64,
    /// Leafset exchanges begun.
    pub exchanges: u64,
}

/// The reason why the DHT or gossip rejects a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidValue {
    /// The value cannot be decoded or is too long.
    Malformed,
    /// The signature is invalid or from the wrong key.
    Forged,
    /// Expired, or from the future.
    Untimely,
}
