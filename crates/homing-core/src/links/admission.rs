//! Which endpoint speaks for whom: the main door's guest list, and what authorizes a stream.
//!
//! An endpoint is on it once its peer has proven it on a link or named it with a proof. Only
//! peers with mutual trust are *admitted* (told to the transport). After a peer moved, the old
//! run's endpoints stay for [`DRAIN`], so that streams may finish, unless it was silent already.

use std::collections::BTreeMap;

use homing_base::{InstanceId, Mono, NodeId};

use crate::limits::{DRAIN, LINKS_MAX};

#[derive(Clone, Copy, Debug)]
struct ProvenEndpoint {
    peer: NodeId,
    admitted: bool,
    leaves: Option<Mono>,
}

/// The guest list.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    endpoints: BTreeMap<InstanceId, ProvenEndpoint>,
}

impl Admission {
    /// Whose endpoint it is.
    pub(crate) fn owner(&self, endpoint: InstanceId) -> Option<NodeId> {
        self.endpoints.get(&endpoint).map(|g| g.peer)
    }

    /// Notes a proven endpoint. `true`: it is to be admitted now.
    pub(crate) fn note(&mut self, endpoint: InstanceId, peer: NodeId, trusted: bool) -> bool {
        // Two endpoints per link at most: beyond that somebody invents them.
        if self.endpoints.len() >= 2 * LINKS_MAX && !self.endpoints.contains_key(&endpoint) {
            return false;
        }
        let entry = self.endpoints.entry(endpoint).or_insert(ProvenEndpoint {
            peer,
            admitted: false,
            leaves: None,
        });
        entry.leaves = None;
        let fresh = trusted && !entry.admitted;
        entry.admitted |= trusted;
        fresh
    }

    /// Trust became mutual: the endpoints to admit.
    pub(crate) fn admit(&mut self, peer: NodeId) -> Vec<InstanceId> {
        let theirs = self.endpoints.iter_mut().filter(|(_, g)| g.peer == peer && !g.admitted);
        theirs
            .map(|(endpoint, entry)| {
                entry.admitted = true;
                *endpoint
            })
            .collect()
    }

    /// Trust ended: the endpoints to expel.
    pub(crate) fn expel(&mut self, peer: NodeId) -> Vec<InstanceId> {
        let theirs = self.endpoints.iter_mut().filter(|(_, g)| g.peer == peer && g.admitted);
        theirs
            .map(|(endpoint, entry)| {
                entry.admitted = false;
                *endpoint
            })
            .collect()
    }

    /// The peer runs elsewhere now: all its endpoints but `kept` leave after [`DRAIN`], or at once where no link
    /// `stands`: a run that was given up before its successor came is dead, and so are its streams.
    pub(crate) fn drain(
        &mut self,
        now: Mono,
        peer: NodeId,
        kept: InstanceId,
        stands: impl Fn(InstanceId) -> bool,
    ) {
        for (endpoint, entry) in &mut self.endpoints {
            if entry.peer == peer && *endpoint != kept && entry.leaves.is_none() {
                entry.leaves = Some(if stands(*endpoint) { now.after(DRAIN) } else { now });
            }
        }
    }

    /// A link's endpoint is gone; unless admitted there is no reason to remember it.
    pub(crate) fn on_link_gone(&mut self, endpoint: InstanceId) {
        if self.endpoints.get(&endpoint).is_some_and(|g| !g.admitted) {
            self.endpoints.remove(&endpoint);
        }
    }

    /// Drained endpoints, each with whether it was admitted.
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
