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
pub(crate) mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

pub(crate) use homing_types::rate;
use homing_types::{InstanceId, Mono, NodeId, Seq};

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
    pub dial_back: DialBack,
    /// Whether the link ends at our main door (or our only door).
    pub local_main: bool,
    pub up_at: Mono,
    pub proven: Option<PeerIdentity>,
    pub liveness: Liveness,
    pub messages: Bucket,
    pub statements: Bucket,
    pub last_sent: LastSent,
    /// The identities whose record updates the peer subscribes to; see [`Links::set_watches`].
    pub watches: BTreeSet<NodeId>,
    /// Unreadable messages so far.
    pub garbage: u32,
    /// When the link became unused.
    pub idle_since: Option<Mono>,
    /// Whether the link is only for the DHT, and so is neither probed nor used as a neighbour.
    pub brief: bool,
    /// The peer's DHT role: server (`true`), client (`false`) or none.
    pub dht: Option<bool>,
    /// Whether the peer is a gossip leaf.
    pub is_leaf: bool,
    /// The candidates that arrived before the peer was admitted.
    pub offered: Option<Box<Candidates>>,
    /// The location from the peer's record.
    pub place: Option<Reach>,
    /// The peer's sanitised software version.
    pub software: Option<String>,
    /// The protocols' rate budgets by message kind, created on first use.
    pub budgets: BTreeMap<&'static str, Bucket>,
    /// Whether streams on its connection can hold up its messages.
    pub is_crowded: bool,
    /// Whether the side that dialled it has another address by now.
    pub has_moved: bool,
    /// Whether the transport reports a relayed path.
    pub relayed: bool,
    /// When the transport last had a reason to believe that the link is broken.
    pub doubted_at: Option<Mono>,
    /// When the link came up, or last changed between a relayed and a direct path.
    pub path_since: Mono,
    /// The peer's latest record, if that is dated after this node's clock.
    pub early_record: Option<Box<[u8]>>,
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

/// What the two sides of a link see of each other's addresses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DialBack {
    /// Where this agent sees the peer, if the link began on a direct path.
    pub theirs: Option<SocketAddr>,
    /// Where the peer says that it sees this agent.
    pub ours: Option<SocketAddr>,
    /// Where the peer has reached this agent, when it was asked to try.
    pub reached_at: Option<SocketAddr>,
    /// When this agent last dialled the peer back.
    pub served_at: Option<Mono>,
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
    /// The version of the list of watches.
    pub watches: Option<u64>,
}

impl Link {
    pub(crate) fn new(now: Mono, up: LinkUp, local_main: bool) -> Self {
        Self {
            id: up.link,
            dial: up.dial,
            remote: up.remote,
            door: up.door,
            dial_back: DialBack { theirs: up.address, ..DialBack::default() },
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
            is_leaf: false,
            offered: None,
            place: None,
            software: None,
            budgets: BTreeMap::new(),
            is_crowded: false,
            has_moved: false,
            relayed: false,
            doubted_at: None,
            early_record: None,
            path_since: now,
        }
    }

    /// Returns whether protocols other than the DHT may use the link.
    pub(crate) fn is_usable(&self) -> bool {
        !self.brief && self.last_sent.record.is_some()
    }

    /// Returns whether the side that dialled the link has to dial another in its place.
    pub(crate) fn needs_replacing(&self) -> bool {
        self.is_crowded || self.has_moved
    }

    pub(crate) fn peer(&self) -> Option<NodeId> {
        self.proven.map(|p| p.peer)
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.proven.is_some_and(|p| p.confirmed)
    }
}

/// Adds a key to a set or removes it, and returns whether that was a change.
pub(crate) fn set_member<K: Ord>(set: &mut BTreeSet<K>, key: K, is_member: bool) -> bool {
    if is_member { set.insert(key) } else { set.remove(&key) }
}

/// Every link of an agent.
#[derive(Debug, Default)]
pub(crate) struct Links {
    table: BTreeMap<LinkId, Link>,
    by_peer: BTreeMap<NodeId, BTreeSet<LinkId>>,
    by_remote: BTreeSet<(InstanceId, LinkId)>,
    by_watch: BTreeSet<(NodeId, LinkId)>,
    public: BTreeSet<LinkId>,
    unproven_inbound: BTreeSet<LinkId>,
    /// The links that were added, borrowed for writing or removed since they were last scheduled.
    pub touched: BTreeSet<LinkId>,
}

impl Links {
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn insert(&mut self, link: Link) {
        self.touched.insert(link.id);
        self.by_remote.insert((link.remote, link.id));
        set_member(&mut self.unproven_inbound, link.id, link.dial.is_none());
        self.table.insert(link.id, link);
    }

    pub(crate) fn link(&self, id: LinkId) -> Option<&Link> {
        crate::work::count();
        self.table.get(&id)
    }

    pub(crate) fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.touched.insert(id);
        self.table.get_mut(&id)
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<Link> {
        self.set_watches(id, BTreeSet::new());
        let link = self.table.remove(&id)?;
        self.touched.insert(id);
        self.by_remote.remove(&(link.remote, id));
        self.public.remove(&id);
        self.unproven_inbound.remove(&id);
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
            self.touched.insert(id);
            self.unproven_inbound.remove(&id);
            set_member(&mut self.public, id, proven.public);
        }
    }

    /// Replaces a link's watches, and returns the new ones.
    pub(crate) fn set_watches(&mut self, id: LinkId, watches: BTreeSet<NodeId>) -> Vec<NodeId> {
        let Some(link) = self.table.get_mut(&id) else { return Vec::new() };
        for gone in link.watches.difference(&watches) {
            self.by_watch.remove(&(*gone, id));
        }
        let added: Vec<NodeId> = watches.difference(&link.watches).copied().collect();
        self.by_watch.extend(added.iter().map(|peer| (*peer, id)));
        link.watches = watches;
        added
    }

    /// Lists the links that watch an identity.
    pub(crate) fn watchers_of(&self, peer: NodeId) -> impl Iterator<Item = &Link> {
        let watches = self.by_watch.range((peer, LinkId(0))..=(peer, LinkId(u64::MAX)));
        watches.filter_map(|(_, id)| self.link(*id))
    }

    /// Lists the authenticated links to public nodes.
    pub(crate) fn public(&self) -> impl Iterator<Item = &Link> {
        self.public.iter().filter_map(|id| self.link(*id))
    }

    /// Returns whether any link ends at this endpoint.
    pub(crate) fn reaches(&self, remote: InstanceId) -> bool {
        self.by_remote.range((remote, LinkId(0))..=(remote, LinkId(u64::MAX))).next().is_some()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Link> {
        self.table.values().inspect(|_| crate::work::count())
    }

    pub(crate) fn proven(&self) -> impl Iterator<Item = (&Link, PeerIdentity)> {
        self.iter().filter_map(|l| l.proven.map(|p| (l, p)))
    }

    /// Returns the authenticated links to a peer, oldest first.
    pub(crate) fn of(&self, peer: NodeId) -> impl Iterator<Item = &Link> {
        self.by_peer.get(&peer).into_iter().flatten().filter_map(|id| self.link(*id))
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
        self.by_peer.keys().copied().inspect(|_| crate::work::count())
    }

    /// Returns whether there is a link that is not only for the DHT.
    pub(crate) fn has_persistent(&self, peer: NodeId) -> bool {
        self.of(peer).any(|l| !l.brief)
    }

    pub(crate) fn unproven_inbound(&self) -> usize {
        self.unproven_inbound.len()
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
