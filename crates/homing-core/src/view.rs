//! Read-only snapshots of an agent for `status`, `pending`, `info` and metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::fleet::Membership;
use homing_types::statement::SignedStatement;
use homing_types::{
    Certificate, Generation, InstanceId, Mono, Name, NodeId, Record, RelayRef, Wall,
};

use crate::agent::access::Relation;
pub use crate::io::{Convergence, DhtContactView, DhtView, GossipView, PortCounts, RequestView};
use crate::io::{Door, LinkId, TrustState};
use crate::limits::NEAR_LIMIT_PERCENT;
use crate::message::Network;

/// Everything known about one peer.
#[derive(Clone, Debug)]
pub struct PeerView {
    /// The peer's node ID.
    pub node_id: NodeId,
    /// The local alias.
    pub alias: Option<Name>,
    /// The name it claims in its record, or in its request while the record is unknown. A fellow
    /// member is shown only under a name that it holds.
    pub name: Option<Name>,
    /// Another trusted peer that claims the name that is remembered for this one.
    pub trusted_namesake: Option<NodeId>,
    /// The state of trust.
    pub trust: TrustView,
    /// Its newest known record; may have expired.
    pub record: Option<Record>,
    /// Live, authenticated links.
    pub links: Vec<LinkView>,
    /// Each `HOST:PORT` at which it is dialled, while it has no link and no relay leads to it.
    pub dialled_at: Vec<String>,
    /// When it was last heard from, by our wall clock.
    pub last_seen: Option<Wall>,
    /// Its reported network properties.
    pub network: Option<Network>,
    /// The program version it reported on a live link.
    pub software: Option<String>,
    /// Our newest statement has not been confirmed by the peer yet.
    pub undelivered: bool,
    /// Whether it is a public node that this agent sends lookups to.
    pub neighbour: bool,
    /// The relay whose node it is, among those that this agent dials.
    pub relay: Option<RelayRef>,
}

/// The state of trust with a peer and the statements behind it.
#[derive(Clone, Debug)]
pub struct TrustView {
    /// Whether the peer has access, and on which grounds.
    pub relation: Relation,
    /// The state of the statements. Without any, it is mutual for a fellow member.
    pub state: TrustState,
    /// Whether both statements consent, even if they only narrow a policy.
    pub is_mutual: bool,
    /// Whether the peer is a fellow member that no statement excludes.
    pub is_member: bool,
    /// Our newest statement about the peer.
    pub ours: Option<SignedStatement>,
    /// The peer's newest statement about us.
    pub theirs: Option<SignedStatement>,
}

/// The member that holds a name which another identity claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namesake {
    /// The name.
    pub name: Name,
    /// The fleet in which it is held.
    pub fleet: Name,
    /// The member that holds it.
    pub holder: NodeId,
}

/// An authenticated link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkView {
    /// The link's ID.
    pub link: LinkId,
    /// The local endpoint that carries it.
    pub door: Door,
    /// The peer's endpoint key on this link.
    pub endpoint: InstanceId,
    /// When the peer's identity was proven.
    pub proven_at: Mono,
    /// When the search for a direct path last began: the link came up, it fell back to a relay, or
    /// the peer sent new addresses.
    pub punching_since: Mono,
    /// When anything last arrived.
    pub last_heard: Mono,
    /// Last measured round trip of a liveness probe.
    pub rtt: Option<Duration>,
}

/// How much of a limit is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// What is counted, in the plural.
    pub what: &'static str,
    /// The current number.
    pub used: usize,
    /// The limit.
    pub max: usize,
}

impl Usage {
    /// Returns whether the limit is near enough to tell the operator.
    #[must_use]
    pub fn is_near(&self) -> bool {
        self.used.saturating_mul(100) >= self.max.saturating_mul(NEAR_LIMIT_PERCENT)
    }
}

/// Monotonic counters since the start of this run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages received, by kind.
    pub messages_in: BTreeMap<&'static str, u64>,
    /// Messages sent, by kind.
    pub messages_out: BTreeMap<&'static str, u64>,
    /// Records refused, by reason.
    pub records_refused: BTreeMap<&'static str, u64>,
    /// Links closed by this agent, by reason.
    pub links_closed: BTreeMap<&'static str, u64>,
    /// Links that were authenticated.
    pub links_proven: u64,
    /// Links that timed out.
    pub links_dead: u64,
    /// Attempts to connect.
    pub dials: u64,
    /// Failed attempts to connect.
    pub dials_failed: u64,
    /// Messages dropped by the rate limit.
    pub messages_shed: u64,
    /// Statements accepted from peers.
    pub statements_accepted: u64,
    /// Statements refused.
    pub statements_refused: u64,
    /// Durable batches written.
    pub batches: u64,
    /// Lookups answered for other nodes.
    pub asks_answered: u64,
    /// DHT messages ignored because the DHT is off.
    pub dht_ignored: u64,
    /// DHT messages dropped as malformed or over the rate limit.
    pub dht_shed: u64,
    /// DHT messages that could not be delivered.
    pub dht_undelivered: u64,
    /// Gossip messages from peers that may not gossip with us.
    pub gossip_ignored: u64,
    /// Gossip messages dropped as malformed or over the rate limit.
    pub gossip_shed: u64,
    /// Messages from untrusted senders.
    pub mail_refused: u64,
    /// Messages dropped by the rate limit; the sender retries them.
    pub mail_shed: u64,
    /// Reference messages that exceeded a link's budget.
    pub references_shed: u64,
    /// Port prediction.
    pub ports: PortCounts,
}

/// The state of this agent's key.
#[derive(Clone, Debug)]
pub struct KeyView {
    /// The certificate of the running key; `None` if the identity is unprotected.
    pub certificate: Option<Certificate>,
    /// The later certificate or the retirement that has ended this run.
    pub replaced_by: Option<Certificate>,
    /// The epoch of a theft that the running key does not know of, so the thief has its secrets.
    pub missed_epoch: Option<Generation>,
    /// The statements that wait for the owner's confirmation.
    pub statements: Vec<SignedStatement>,
    /// The memberships that wait for it.
    pub memberships: Vec<Membership>,
}
