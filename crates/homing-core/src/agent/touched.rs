//! Lets a part look only at the peers that something has happened to.
//!
//! A part does not choose the changes that concern it. Every change that names a peer counts, so a
//! new kind of change cannot be missed.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use homing_types::NodeId;

use super::change::Change;
use super::context::Context;
use super::state::{Field, State};

/// The peers to look at in the next tick.
#[derive(Default)]
pub(crate) struct Touched {
    pub peers: BTreeSet<NodeId>,
    /// Whether something rare has happened that may concern any peer.
    pub everyone: bool,
}

impl Touched {
    pub(crate) fn note(&mut self, change: &Change) {
        match change {
            // Every call causes these, and another change follows if one of them matters.
            Change::PeerNeeded(_) | Change::RequestSent(_) | Change::StreamPermitted { .. } => {}
            Change::Started
            | Change::Stopped
            | Change::Superseded
            | Change::OwnRecordPublished
            | Change::EndpointChanged { .. }
            | Change::GossipRoleChanged
            | Change::AccessChanged(None) => self.everyone = true,
            _ => self.peers.extend(change.peer()),
        }
    }
}

/// The linked peers that one protocol works with, and what it has been told of each.
pub(crate) struct Partners<T> {
    /// Says what the protocol needs to know of a peer, or `None` if it is not a partner.
    describe: fn(&State, NodeId) -> Option<T>,
    up: BTreeMap<NodeId, T>,
    pub touched: Touched,
    /// The partners to report again, even if nothing has changed.
    repeats: BTreeSet<NodeId>,
}

/// The result of a review of a protocol's partners.
pub(crate) struct Review<T> {
    /// The peers that were looked at.
    pub peers: BTreeSet<NodeId>,
    /// Those that are new, have changed or (`None`) have gone.
    pub changes: Vec<(NodeId, Option<T>)>,
}

impl<T> Partners<T> {
    pub(crate) fn new(describe: fn(&State, NodeId) -> Option<T>) -> Self {
        Self {
            describe,
            up: BTreeMap::new(),
            touched: Touched::default(),
            repeats: BTreeSet::new(),
        }
    }

    pub(crate) fn all(&self) -> &BTreeMap<NodeId, T> {
        &self.up
    }

    pub(crate) fn contains(&self, peer: NodeId) -> bool {
        self.up.contains_key(&peer)
    }

    pub(crate) fn touch(&mut self, peer: NodeId) {
        self.touched.peers.insert(peer);
    }

    /// Has a partner reported again, because messages to it may have been lost.
    pub(crate) fn repeat(&mut self, peer: NodeId) {
        if self.contains(peer) {
            self.repeats.insert(peer);
            self.touch(peer);
        }
    }

    /// Compares a small table with a scan of all links, in tests.
    pub(crate) fn check(&self, state: &State) {
        let links = &state.connections.links;
        if crate::work::may_scan(links.len()) && !state.fleets.machine.has_affected() {
            let scanned = links.peers().filter(|peer| (self.describe)(state, *peer).is_some());
            assert!(scanned.eq(self.up.keys().copied()), "a change of a partner was missed");
        }
    }
}

impl<P: Field> Context<'_, P> {
    /// Brings the part's partners up to date.
    pub(crate) fn review_partners<T: Clone + PartialEq>(
        &mut self,
        table: fn(&mut P) -> &mut Partners<T>,
    ) -> Review<T> {
        let partners = table(self.own());
        let describe = partners.describe;
        let repeats = take(&mut partners.repeats);
        let Touched { mut peers, everyone } = take(&mut partners.touched);
        if everyone {
            peers.extend(partners.up.keys());
            peers.extend(self.connections.links.peers());
        }
        let mut changes = Vec::new();
        for peer in &peers {
            let new = describe(self, *peer);
            let up = &mut table(self.own()).up;
            let old = match &new {
                Some(new) => up.insert(*peer, new.clone()),
                None => up.remove(peer),
            };
            if old != new || repeats.contains(peer) {
                changes.push((*peer, new));
            }
        }
        Review { peers, changes }
    }
}
