//! Read-only queries of the agent's state.

use std::collections::BTreeSet;

use homing_base::{NodeId, Now};

use super::Agent;
use crate::io::TrustState;
use crate::trust::access::{open_request, services_of};
use crate::view::{LinkView, PeerView, TrustView};

impl Agent {
    /// Lists every related or connected peer, ordered by node ID.
    #[must_use]
    pub fn peers(&self, now: Now) -> Vec<PeerView> {
        let shown = self.links.peers().filter(|peer| self.links.has_persistent(*peer));
        let seeds = self.seeds.iter().filter_map(|seed| seed.peer);
        let all: BTreeSet<NodeId> = self.related().into_iter().chain(shown).chain(seeds).collect();
        all.into_iter().filter(|peer| *peer != self.me).map(|p| self.peer(now, p)).collect()
    }

    /// Describes one identity, related or not.
    #[must_use]
    pub fn peer(&self, now: Now, peer: NodeId) -> PeerView {
        let pair = self.trust.pair(peer).cloned().unwrap_or_default();
        PeerView {
            node_id: peer,
            alias: self.names.alias_of(peer).cloned(),
            name: if self.shares_fleet(now, peer) && !self.trust.is_mutual(now, peer) {
                self.fleets.machine.name_of(now, peer).cloned()
            } else {
                self.claimed_name(peer)
            },
            trust: TrustView {
                state: match pair.state(now) {
                    TrustState::None => self.effective_trust(now, peer),
                    state => state,
                },
                ours: pair.ours.clone(),
                theirs: pair.theirs.clone(),
            },
            record: self.known.record(peer).cloned(),
            links: self.link_views(peer),
            last_seen: self.last_seen.get(&peer).copied(),
            network: self.candidates.get(&peer).map(|door| door.network),
            software: self.links.of(peer).find_map(|link| link.software.clone()),
            undelivered: crate::trust::is_undelivered(now, &pair),
            neighbour: self.is_neighbour(peer),
        }
    }

    /// Describes one peer if [`Agent::peers`] lists it.
    #[must_use]
    pub fn listed_peer(&self, now: Now, peer: NodeId) -> Option<PeerView> {
        let listed = peer != self.me && (self.links.has_persistent(peer) || self.is_related(peer));
        listed.then(|| self.peer(now, peer))
    }

    /// Returns whether another identity claims a pinned name that no alias has settled.
    #[must_use]
    pub fn has_contested_name(&self, now: Now) -> bool {
        self.names.pins().iter().any(|(name, pinned)| {
            !self.names.aliases().contains_key(name)
                && self.known.claimants(now, name).iter().any(|claimant| claimant != pinned)
        })
    }

    /// Returns the peer that is authenticated on a link.
    #[must_use]
    pub fn peer_on(&self, link: crate::io::LinkId) -> Option<NodeId> {
        self.links.link(link)?.peer()
    }

    fn link_views(&self, peer: NodeId) -> Vec<LinkView> {
        let addresses_since = self.candidates.get(&peer).map(|door| door.since).unwrap_or_default();
        let view = |link: &crate::links::Link| {
            link.proven.map(|proven| LinkView {
                link: link.id,
                door: link.door,
                endpoint: link.remote,
                proven_at: proven.at,
                punching_since: link.path_since.max(addresses_since),
                last_heard: link.liveness.heard,
                rtt: link.liveness.rtt,
            })
        };
        self.links.of(peer).filter_map(view).collect()
    }
}

impl TrustView {
    /// Returns the services of the peer's pending request, if any. `Some(None)` means all services.
    #[must_use]
    pub fn pending_services(&self) -> Option<Option<Vec<homing_base::Service>>> {
        let theirs = self.theirs.as_ref()?;
        match self.state {
            TrustState::Pending => Some(theirs.services.clone()),
            TrustState::Mutual => open_request(theirs, self.ours.as_ref()?).map(services_of),
            _ => None,
        }
    }
}
