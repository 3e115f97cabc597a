//! Lookups and views of the DHT as plain data.
//!
//! The protocol is in [`homing_dht`]; `agent::dht` connects it to the agent.

use std::time::Duration;

use homing_types::{Address, Name, NodeId, Record, Wall};

use super::{Changes, Contact, DhtRole, DhtStats, Intervals, Leaf, Mode, Reach, Slot, Step};

/// The key of a DHT lookup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DhtKey {
    /// The record of a node.
    NodeId(NodeId),
    /// The record of the node with this address.
    Address(Address),
    /// The records that claim this name.
    Name(Name),
    /// The nodes closest to a point, rather than a value.
    Target(NodeId),
}

impl DhtKey {
    /// Returns the slot of the value, or `None` for a node lookup.
    #[must_use]
    pub fn slot(&self) -> Option<Slot> {
        match self {
            DhtKey::NodeId(id) => Some(Slot::agent(*id)),
            DhtKey::Address(address) => Some(Slot::address(address)),
            DhtKey::Name(name) => Some(Slot::name(name)),
            DhtKey::Target(_) => None,
        }
    }

    /// Returns the point in the ID space.
    #[must_use]
    pub fn point(&self) -> NodeId {
        match self {
            DhtKey::Target(point) => *point,
            _ => self.slot().expect("every key except a target has a slot").key,
        }
    }
}

/// The result of a lookup.
#[derive(Clone, Debug, PartialEq)]
pub struct DhtLookup {
    /// The target point in the ID space.
    pub point: NodeId,
    /// Nodes that answered, closest to the point first.
    pub nodes: Vec<NodeId>,
    /// The latest verified record of each identity found.
    pub values: Vec<Record>,
    /// The number of nodes that had returned a value when the lookup ended (it does not wait for
    /// all).
    pub holders: u32,
    /// The hops from the local routing table to the answer.
    pub hops: u8,
    /// Requests sent.
    pub requests: u32,
    /// Requests that were not answered in time.
    pub timeouts: u32,
    /// The duration of the lookup.
    pub elapsed: Duration,
    /// Each answered or failed request, oldest first.
    pub steps: Vec<Step>,
}

/// The state of this agent's part of the DHT.
#[derive(Clone, Debug)]
pub struct DhtView {
    /// The configured role.
    pub role: DhtRole,
    /// The current mode.
    pub mode: Mode,
    /// Whether it serves others now.
    pub serving: bool,
    /// Whether it has joined the network, meaning that a contact has responded.
    pub joined: bool,
    /// The routing table, closest first.
    pub contacts: Vec<DhtContactView>,
    /// The estimated network size, or `None` if there is no estimate yet.
    pub network_size: Option<f64>,
    /// The estimated mean session length of a node.
    pub session: Duration,
    /// The current maintenance intervals.
    pub intervals: Intervals,
    /// Its cluster; `None` outside cluster mode or while it is unknown.
    pub leaf: Option<Leaf>,
    /// Changes of the cluster's depth since the start.
    pub changes: Changes,
    /// Values held for others.
    pub values: usize,
    /// The total size of those values.
    pub value_bytes: usize,
    /// Counters of the protocol since the start of this run.
    pub stats: DhtStats,
    /// The number of inbound and outbound DHT-only links.
    pub links: usize,
    /// The convergence time of the leafset.
    pub convergence: Convergence,
}

/// One entry of the routing table.
#[derive(Clone, Debug)]
pub struct DhtContactView {
    /// The node ID and location.
    pub contact: Contact<Reach>,
    /// The length of the ID prefix shared with this node, which is the bucket index.
    pub bucket: usize,
    /// Smoothed round trip.
    pub rtt: Option<Duration>,
    /// When it last answered, by our wall clock.
    pub heard: Wall,
    /// The number of consecutive unanswered requests.
    pub failures: u8,
    /// Whether a link with it is open.
    pub linked: bool,
}

/// How long the leafset takes to settle after a change, measured in exchange rounds. An *episode* lasts
/// from the first change to the last one that is followed by a whole round of quiet.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Convergence {
    /// The length of the last completed episode, in rounds.
    pub last_rounds: Option<f64>,
    /// The duration of that episode.
    pub last: Option<Duration>,
    /// The length of the current episode, in rounds.
    pub ongoing_rounds: Option<f64>,
    /// The expected bound: `2 + log2 N` rounds for an estimated size N.
    pub bound_rounds: f64,
}

impl Convergence {
    /// Returns whether the current or most recent episode took longer than expected.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        let rounds = self.ongoing_rounds.or(self.last_rounds);
        rounds.is_some_and(|rounds| rounds > self.bound_rounds)
    }
}
