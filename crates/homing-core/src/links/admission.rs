//! Maps endpoints to peers, for the main door's allow-list and for authorising streams.
//!
//! An endpoint is listed once a peer proves that it owns it, and *admitted* to the transport once
//! trust is mutual. When a peer moves, its old endpoints stay for [`DRAIN`] if they still respond,
//! so that streams can finish.

use std::collections::BTreeMap;

use homing_base::{InstanceId, Mono, NodeId};

use crate::limits::{DRAIN, LINKS_PUBLIC_MAX};

#[derive(Clone, Copy, Debug)]
struct ProvenEndpoint {
    peer: NodeId,
    admitted: bool,
    /// Whether its key has been replaced, so that it no longer speaks for the peer.
    replaced: bool,
    leaves: Option<Mono>,
    /// When its latest drain ends. Two young instances outbid each other, so it may come back
    /// and be replaced again before its link is up.
    drain_ends: Mono,
}

/// The proven endpoints of all peers.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    endpoints: BTreeMap<InstanceId, ProvenEndpoint>,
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
            leaves: None,
            drain_ends: Mono::default(),
        });
        // Its holder could otherwise keep its streams by proving it for another identity.
        if entry.replaced {
            return false;
        }
        entry.leaves = None;
        let fresh = trusted && !entry.admitted;
        entry.admitted |= trusted;
        fresh
    }

    /// Returns the endpoints to admit now that trust is mutual.
    pub(crate) fn admit(&mut self, peer: NodeId) -> Vec<InstanceId> {
        let theirs = self.endpoints.iter_mut().filter(|(_, g)| g.peer == peer && !g.admitted);
        theirs
            .map(|(endpoint, entry)| {
                entry.admitted = true;
                *endpoint
            })
            .collect()
    }

    /// Returns the endpoints to expel now that trust has ended.
    pub(crate) fn expel(&mut self, peer: NodeId) -> Vec<InstanceId> {
        let theirs = self.endpoints.iter_mut().filter(|(_, g)| g.peer == peer && g.admitted);
        theirs
            .map(|(endpoint, entry)| {
                entry.admitted = false;
                *endpoint
            })
            .collect()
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
        for (endpoint, entry) in &mut self.endpoints {
            if entry.peer == peer && *endpoint != kept && entry.leaves.is_none() {
                if is_linked(*endpoint) {
                    entry.drain_ends = now.after(DRAIN);
                }
                entry.leaves = Some(entry.drain_ends.max(now));
            }
        }
    }

    /// Ends the authority of all of a peer's endpoints, and removes them at `until` at the latest.
    pub(crate) fn replace(&mut self, peer: NodeId, until: Mono) {
        for entry in self.endpoints.values_mut().filter(|entry| entry.peer == peer) {
            entry.replaced = true;
            entry.leaves = Some(entry.leaves.map_or(until, |at| at.min(until)));
        }
    }

    /// Forgets the endpoints of a peer that has been expelled and has no links.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.endpoints.retain(|_, entry| entry.peer != peer);
    }

    /// Forgets a closed link's endpoint unless it is admitted.
    pub(crate) fn on_link_gone(&mut self, endpoint: InstanceId) {
        if self.endpoints.get(&endpoint).is_some_and(|g| !g.admitted) {
            self.endpoints.remove(&endpoint);
        }
    }

    /// Removes and returns drained endpoints, each with whether it was admitted.
    pub(crate) fn leave(&mut self, now: Mono) -> Vec<(InstanceId, bool)> {
        let due = |g: &ProvenEndpoint| g.leaves.is_some_and(|at| at <= now);
        let gone: Vec<_> =
            self.endpoints.iter().filter(|(_, g)| due(g)).map(|(e, g)| (*e, g.admitted)).collect();
        for (endpoint, _) in &gone {
            self.endpoints.remove(endpoint);
        }
        gone
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.endpoints.values().filter_map(|g| g.leaves).min()
    }
}
