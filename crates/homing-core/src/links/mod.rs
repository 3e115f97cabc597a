//! The table of links. A link is one transport connection to a peer.
//!
//! ```text
//! LinkUp ──► unproven ──valid Hello──► proven ──silence, Bye, LinkDown──► gone
//!               └──5 s, bad Hello──────────────────────────────────────────┘
//! ```
//! Submodules cover authentication ([`hello`]), failure detection ([`liveness`]), [`duplicates`],
//! backoff ([`redial`]), rate limits ([`rate`]) and access to the main door ([`admission`]).
//! Messages are handled in `agent`.

pub(crate) mod admission;
pub(crate) mod duplicates;
pub(crate) mod hello;
pub(crate) mod liveness;
pub(crate) mod redial;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use homing_base::rate;
use homing_base::{InstanceId, Mono, NodeId, Seq};

use crate::io::{DialId, Door, LinkId, LinkUp, Reach};
use crate::limits::{MESSAGES_BURST, MESSAGES_PER_SECOND, STATEMENTS_BURST, STATEMENTS_PER_MINUTE};
use crate::message::{Candidates, TrustSync};
use liveness::Liveness;
use rate::Bucket;

/// One transport connection.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub id: LinkId,
    /// The originating attempt, or `None` if the peer dialled.
    pub dial: Option<DialId>,
    /// The endpoint key that the transport authenticated.
    pub remote: InstanceId,
    pub door: Door,
    /// Whether the link ends at our main door (or our only door).
    pub local_main: bool,
    pub up_at: Mono,
    pub proven: Option<PeerIdentity>,
    pub liveness: Liveness,
    pub messages: Bucket,
    pub statements: Bucket,
    pub last_sent: LastSent,
    /// The identities whose record updates the peer subscribes to.
    pub watches: BTreeSet<NodeId>,
    /// Unreadable messages so far.
    pub garbage: u32,
    /// When the link became unused.
    pub idle_since: Option<Mono>,
    /// Whether the link is only for the DHT, and so is neither probed nor used as a neighbour.
    pub brief: bool,
    /// The peer's DHT role: server (`true`), client (`false`) or none.
    pub dht: Option<bool>,
    /// Whether the peer is a gossip leaf; `None` if its version knows no leaves.
    pub leaf: Option<bool>,
    /// Whether the peer's version reads messages about availability.
    pub reads_availability: bool,
    /// Whether the peer's version reads what working keys have signed.
    pub reads_certificates: bool,
    /// The location from the peer's record.
    pub place: Option<Reach>,
    /// The peer's sanitised software version.
    pub software: Option<String>,
    /// The protocols' rate budgets by message kind, created on first use.
    pub budgets: BTreeMap<&'static str, Bucket>,
    /// Whether the transport reports a relayed path.
    pub relayed: bool,
    /// When the link came up, or last changed between a relayed and a direct path.
    pub path_since: Mono,
}

/// The facts established by a valid `Hello`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerIdentity {
    pub peer: NodeId,
    pub instance: InstanceId,
    /// Whether the peer answers queries from untrusted nodes.
    pub public: bool,
    pub at: Mono,
    /// Whether the peer has shown that it accepted our `Hello`.
    pub confirmed: bool,
}

/// The state last sent over a link, kept to avoid repeats.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastSent {
    /// The sequence number of this agent's record.
    pub record: Option<Seq>,
    pub trust: Option<TrustSync>,
    pub trust_at: Mono,
    pub trust_repeats: u32,
    pub candidates: Option<Candidates>,
    pub watch: Option<Vec<NodeId>>,
}

impl Link {
    pub(crate) fn new(now: Mono, up: LinkUp, local_main: bool) -> Self {
        Self {
            id: up.link,
            dial: up.dial,
            remote: up.remote,
            door: up.door,
            local_main,
            up_at: now,
            proven: None,
            liveness: if up.dial.is_some() { Liveness::new(now) } else { Liveness::accepted(now) },
            messages: Bucket::new(now, MESSAGES_BURST, MESSAGES_PER_SECOND * 60),
            statements: Bucket::new(now, STATEMENTS_BURST, STATEMENTS_PER_MINUTE),
            last_sent: LastSent::default(),
            watches: BTreeSet::new(),
            garbage: 0,
            idle_since: None,
            brief: false,
            dht: None,
            leaf: None,
            reads_availability: false,
            reads_certificates: false,
            place: None,
            software: None,
            budgets: BTreeMap::new(),
            relayed: false,
            path_since: now,
        }
    }

    /// Returns whether protocols other than the DHT may use the link.
    pub(crate) fn is_usable(&self) -> bool {
        !self.brief && self.last_sent.record.is_some()
    }

    pub(crate) fn peer(&self) -> Option<NodeId> {
        self.proven.map(|p| p.peer)
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.proven.is_some_and(|p| p.confirmed)
    }
}

/// Every link of an agent.
#[derive(Debug, Default)]
pub(crate) struct Links {
    table: BTreeMap<LinkId, Link>,
    by_peer: BTreeMap<NodeId, BTreeSet<LinkId>>,
}

impl Links {
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn insert(&mut self, link: Link) {
        self.table.insert(link.id, link);
    }

    pub(crate) fn link(&self, id: LinkId) -> Option<&Link> {
        self.table.get(&id)
    }

    pub(crate) fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.table.get_mut(&id)
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<Link> {
        let link = self.table.remove(&id)?;
        if let Some(peer) = link.peer()
            && let Some(ids) = self.by_peer.get_mut(&peer)
        {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_peer.remove(&peer);
            }
        }
        Some(link)
    }

    /// Marks a link as authenticated.
    pub(crate) fn prove(&mut self, id: LinkId, proven: PeerIdentity) {
        if let Some(link) = self.table.get_mut(&id) {
            link.proven = Some(proven);
            self.by_peer.entry(proven.peer).or_default().insert(id);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Link> {
        self.table.values()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Link> {
        self.table.values_mut()
    }

    pub(crate) fn proven(&self) -> impl Iterator<Item = (&Link, PeerIdentity)> {
        self.table.values().filter_map(|l| l.proven.map(|p| (l, p)))
    }

    /// Returns the authenticated links to a peer, oldest first.
    pub(crate) fn of(&self, peer: NodeId) -> impl Iterator<Item = &Link> {
        self.by_peer.get(&peer).into_iter().flatten().filter_map(|id| self.table.get(id))
    }

    /// Lists the IDs of some links, so that the table can be changed while going through them.
    pub(crate) fn select(&self, is_wanted: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        self.iter().filter(|link| is_wanted(link)).map(|link| link.id).collect()
    }

    pub(crate) fn ids(&self) -> Vec<LinkId> {
        self.select(|_| true)
    }

    pub(crate) fn ids_of(&self, peer: NodeId) -> Vec<LinkId> {
        self.of(peer).map(|l| l.id).collect()
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.by_peer.contains_key(&peer)
    }

    /// Returns whether the peer has a link that is not suspect.
    pub(crate) fn carries(&self, peer: NodeId) -> bool {
        self.of(peer).any(|link| !link.liveness.is_suspected())
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.by_peer.keys().copied()
    }

    /// Returns whether there is a link that is not only for the DHT.
    pub(crate) fn has_persistent(&self, peer: NodeId) -> bool {
        self.of(peer).any(|l| !l.brief)
    }

    /// Counts the links that are probed at the fast rate.
    pub(crate) fn in_use_count(&self) -> usize {
        self.iter().filter(|l| !l.brief && l.liveness.is_in_use()).count()
    }

    pub(crate) fn unproven_inbound(&self) -> usize {
        self.iter().filter(|l| l.proven.is_none() && l.dial.is_none()).count()
    }

    /// Picks the best link to a peer, preferring in order: not suspect, not DHT-only, main door,
    /// most recently active.
    pub(crate) fn best(&self, peer: NodeId, remote_main: Option<InstanceId>) -> Option<&Link> {
        self.of(peer).max_by_key(|l| {
            let main = l.local_main && remote_main == Some(l.remote);
            (!l.liveness.is_suspected(), main, !l.brief, l.is_confirmed(), l.liveness.heard, l.id)
        })
    }
}
