//! DHT contacts and XOR distance (Kademlia §2.1).
//!
//! A contact is a node ID plus the information needed to dial it: a [`Reach`] in a daemon, or a
//! handle in the simulator.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use homing_types::ip::is_public;
use homing_types::{AgentRecord, InstanceId, NodeId, RelayRef};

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

/// A node's network location. It should be small, because a table holds hundreds.
pub trait Locator: Clone + fmt::Debug + PartialEq {
    /// Returns the subnet (IPv4 /24 or IPv6 /48), or `None` if subnet limits do not apply.
    fn group(&self) -> Option<u64>;
    /// Returns the encoded size in bytes.
    fn wire_len(&self) -> usize;
    /// Returns whether two locations of one node belong to the same run of it.
    fn is_same_run(&self, _other: &Self) -> bool {
        true
    }
}

impl Locator for Reach {
    fn group(&self) -> Option<u64> {
        ip_group(self.direct?.ip())
    }

    fn wire_len(&self) -> usize {
        super::wire::reach_len(self)
    }

    fn is_same_run(&self, other: &Self) -> bool {
        self.instance == other.instance
    }
}

/// Returns the /24 or /48 of a public address. Other addresses are exempt from subnet limits.
#[must_use]
pub fn ip_group(ip: IpAddr) -> Option<u64> {
    is_public(ip).then(|| match ip.to_canonical() {
        IpAddr::V4(v4) => (4 << 24) | u64::from(v4.to_bits() >> 8),
        IpAddr::V6(v6) => (6 << 48) | (v6.to_bits() >> 80) as u64,
    })
}

/// XOR of two IDs. Ordered: smaller is closer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Distance(pub [u8; 32]);

impl Distance {
    /// Returns the distance between two IDs.
    #[must_use]
    #[inline]
    pub fn between(a: &NodeId, b: &NodeId) -> Self {
        // Works on whole words, because a build optimised for size does not vectorise a byte loop.
        let mut distance = a.0;
        for (word, other) in distance.as_chunks_mut().0.iter_mut().zip(b.0.as_chunks().0) {
            *word = (u128::from_ne_bytes(*word) ^ u128::from_ne_bytes(*other)).to_ne_bytes();
        }
        Self(distance)
    }

    /// Returns the common prefix length, which is the bucket index: 0–255, or 256 for equal IDs.
    #[must_use]
    #[inline]
    pub fn common_bits(&self) -> usize {
        match self.0.iter().position(|b| *b != 0) {
            Some(byte) => byte * 8 + self.0[byte].leading_zeros() as usize,
            None => 256,
        }
    }

    /// Returns the first 64 bits, which is enough to order IDs in practice.
    #[must_use]
    #[inline]
    pub fn prefix(&self) -> u64 {
        prefix(&self.0)
    }

    /// Returns the distance as a fraction of the ID space.
    #[must_use]
    pub fn share(&self) -> f64 {
        self.prefix() as f64 / 2f64.powi(64)
    }
}

/// Returns the first 64 bits of an ID.
#[must_use]
#[inline]
pub fn id_prefix(id: &NodeId) -> u64 {
    prefix(&id.0)
}

#[inline]
fn prefix(bytes: &[u8; 32]) -> u64 {
    u64::from_be_bytes(bytes.as_chunks().0[0])
}

/// Returns `id` with one bit inverted; bit 0 is the most significant.
#[must_use]
pub fn flip_bit(id: &NodeId, bit: usize) -> NodeId {
    let mut bytes = id.0;
    bytes[bit / 8] ^= 0x80 >> (bit % 8);
    NodeId(bytes)
}
