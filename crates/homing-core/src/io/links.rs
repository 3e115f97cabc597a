//! The types for dials, links and this node's endpoints.

use std::cmp::Ordering;
use std::net::SocketAddr;

use homing_types::{InstanceId, NodeId, RelayRef, Wall};

use crate::message::MESH_VERSION;

use crate::ids::{DialId, LinkId};
use crate::message::Network;

/// A new connection.
#[derive(Clone, Copy, Debug)]
pub struct LinkUp {
    /// The ID of the new link.
    pub link: LinkId,
    /// The originating attempt, or `None` if the peer dialled us.
    pub dial: Option<DialId>,
    /// The endpoint key that the transport authenticated.
    pub remote: InstanceId,
    /// The local endpoint that carries the link.
    pub door: Door,
    /// The peer's UDP address, unless the link begins on a relay.
    pub address: Option<SocketAddr>,
}

/// One of a node's endpoints; untrusted peers see only the front door.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Door {
    /// The published instance. Relay-only when the node keeps its addresses private.
    Front,
    /// The endpoint for direct connections to and from trusted peers.
    Main,
}

/// The node's own reachability.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EndpointFacts {
    /// Relays that the front door is reachable through, home relay first.
    pub relays: Vec<RelayRef>,
    /// Addresses of the main door: local, reflexive, mapped.
    pub direct: Vec<SocketAddr>,
    /// Whether the record publishes `direct`.
    pub publish_direct: bool,
    /// Whether the front door is reachable: a relay is connected, or none is configured.
    pub online: bool,
    /// The measured UDP and NAT behaviour.
    pub network: Network,
}

/// Why a dial failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DialError {
    /// None of the addresses responded.
    Unreachable(String),
    /// There was no address, or none that this node can use.
    NoAddress,
    /// A node with another key answered: the peer has restarted, or has lost the address.
    OtherKey,
    /// This node's own endpoint answered.
    Myself,
    /// The relay itself could not be reached or gave no record.
    Relay(String),
    /// The record of the relay's node is expired or from the future, so one of the clocks is wrong.
    ClockSkew {
        /// The relay's node.
        peer: NodeId,
        /// When the record was signed, by that node's clock.
        issued: Wall,
    },
}

/// The destination of a dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DialTarget {
    /// A known endpoint.
    Endpoint {
        /// The endpoint key.
        endpoint: InstanceId,
        /// The local endpoint to dial from; `Front` hides our addresses from the peer.
        from: Door,
        /// The relays it is reachable through.
        relays: Vec<RelayRef>,
        /// Its candidate UDP addresses.
        direct: Vec<SocketAddr>,
    },
    /// Any node listening on one of these UDP addresses; its key is discovered while dialling
    /// ("whois") and its record proves its identity.
    Sockets {
        /// The addresses, which are tried in parallel.
        direct: Vec<SocketAddr>,
    },
    /// The same at the addresses that a name has at the time of the dial.
    Host {
        /// The host name.
        host: String,
        /// The UDP port.
        port: u16,
    },
    /// The node behind a relay: its record is fetched over HTTPS first.
    Relay(RelayRef),
}

/// The side that has the older protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MustUpgrade {
    /// This daemon.
    ThisAgent,
    /// The other one.
    Peer,
}

impl MustUpgrade {
    /// Compares a peer's version with ours. Returns `None` if they are the same.
    #[must_use]
    pub fn beside(theirs: u32) -> Option<Self> {
        match theirs.cmp(&MESH_VERSION) {
            Ordering::Less => Some(Self::Peer),
            Ordering::Equal => None,
            Ordering::Greater => Some(Self::ThisAgent),
        }
    }

    /// Says so in a sentence about `peer`.
    #[must_use]
    pub fn advice(self, peer: &str) -> String {
        match self {
            Self::Peer => format!("{peer} runs an older version of Homing; upgrade it there"),
            Self::ThisAgent => format!("{peer} runs a newer version of Homing; upgrade it here"),
        }
    }
}
