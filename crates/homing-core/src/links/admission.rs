//! Maps endpoints to peers, for the main door's allow-list and for authorising streams.
//!
//! An endpoint is listed once a peer proves that it owns it, and *admitted* to the transport once
//! trust is mutual. When a peer moves, its old endpoints stay for [`DRAIN`] if they still respond,
//! so that streams can finish.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{InstanceId, Mono, NodeId};

use crate::deadlines::Deadlines;
use crate::limits::{DRAIN, LINKS_PUBLIC_MAX};

#[derive(Clone, Copy, Debug)]
struct ProvenEndpoint {
    peer: NodeId,
    admitted: bool,
    /// Whether its key has been replaced, so that it no longer speaks for the peer.
    replaced: bool,
    /// When its latest drain ends. Two young instances outbid each other, so it may come back
    /// and be replaced again before its link is up.
    drain_ends: Mono,
}

/// The proven endpoints of all peers.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    endpoints: BTreeMap<InstanceId, ProvenEndpoint>,
    by_peer: BTreeSet<(NodeId, InstanceId)>,
    leaves: Deadlines<InstanceId>,
}

impl Admission {
    pub(crate) fn owner(&self, endpoint: InstanceId) -> Option<NodeId> {
        self.endpoints.get(&endpoint).filter(|g| !g.replaced).map(|g| g.peer)
    }

    /// Records a proven endpoint and returns whether it should be admitted now.
    pub(crate) fn note(&mut self, endpoint: InstanceId, peer: NodeId, trusted: bool) -> bool {
        // Honest peers need at most two endpoints per link.
        if self.endpoints.len() >= 2 * LINKS_PUBLIC_MAX && !self.endpoints.contains_key(&endpoint) {
            return false;
        }
        let entry = self.endpoints.entry(endpoint).or_insert(ProvenEndpoint {
            peer,
            admitted: false,
            replaced: false,
            drain_ends: Mono::default(),
        });
        // Its holder could otherwise keep its streams by proving it for another identity.
        if entry.replaced {
            return false;
        }
        self.by_peer.insert((entry.peer, endpoint));
        self.leaves.set(endpoint, None);
        let fresh = trusted && !entry.admitted;
        entry.admitted |= trusted;
        fresh
    }

    /// Returns the endpoints to admit now that trust is mutual.
    pub(crate) fn admit(&mut self, peer: NodeId) -> Vec<InstanceId> {
        self.set_admitted(peer, true)
    }

    /// Returns the endpoints to expel now that trust has ended.
    pub(crate) fn expel(&mut self, peer: NodeId) -> Vec<InstanceId> {
        self.set_admitted(peer, false)
    }

    fn set_admitted(&mut self, peer: NodeId, admitted: bool) -> Vec<InstanceId> {
        let mut changed = self.endpoints_of(peer);
        changed.retain(|endpoint| {
            let entry = self.endpoints.get_mut(endpoint);
            entry.is_some_and(|entry| std::mem::replace(&mut entry.admitted, admitted) != admitted)
        });
        changed
    }

    fn endpoints_of(&self, peer: NodeId) -> Vec<InstanceId> {
        let all = (peer, InstanceId([0; 32]))..=(peer, InstanceId([u8::MAX; 32]));
        self.by_peer.range(all).map(|(_, endpoint)| *endpoint).collect()
    }

    fn remove(&mut self, endpoint: InstanceId) -> Option<ProvenEndpoint> {
        let entry = self.endpoints.remove(&endpoint)?;
        self.by_peer.remove(&(entry.peer, endpoint));
        self.leaves.set(endpoint, None);
        Some(entry)
    }

    /// Schedules the removal of a moved peer's endpoints except `kept`: after [`DRAIN`] if they
    /// still have a link, otherwise immediately unless an earlier drain is still running.
    pub(crate) fn drain(
        &mut self,
        now: Mono,
        peer: NodeId,
        kept: InstanceId,
        is_linked: impl Fn(InstanceId) -> bool,
    ) {
        for endpoint in self.endpoints_of(peer) {
            let Some(entry) = self.endpoints.get_mut(&endpoint) else { continue };
            if endpoint != kept && self.leaves.get(&endpoint).is_none() {
                if is_linked(endpoint) {
                    entry.drain_ends = now.after(DRAIN);
                }
                self.leaves.set(endpoint, Some(entry.drain_ends.max(now)));
            }
        }
    }

    /// Ends the authority of all of a peer's endpoints, and removes them at `until` at the latest.
    pub(crate) fn replace(&mut self, peer: NodeId, until: Mono) {
        for endpoint in self.endpoints_of(peer) {
            self.endpoints.entry(endpoint).and_modify(|entry| entry.replaced = true);
            let leaves = self.leaves.get(&endpoint).map_or(until, |at| at.min(until));
            self.leaves.set(endpoint, Some(leaves));
        }
    }

    /// Forgets the endpoints of a peer that has been expelled and has no links.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        for endpoint in self.endpoints_of(peer) {
            self.remove(endpoint);
        }
    }

    /// Forgets a closed link's endpoint unless it is admitted.
    pub(crate) fn on_link_gone(&mut self, endpoint: InstanceId) {
        if self.endpoints.get(&endpoint).is_some_and(|g| !g.admitted) {
            self.remove(endpoint);
        }
    }

    /// Removes and returns drained endpoints, each with whether it was admitted.
    pub(crate) fn leave(&mut self, now: Mono) -> Vec<(InstanceId, bool)> {
        let due = self.leaves.take_due(now).into_iter();
        due.filter_map(|endpoint| Some((endpoint, self.remove(endpoint)?.admitted))).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.leaves.next()
    }
}
