//! Exchanges the keys and addresses of the main doors with admitted peers.
//!
//! A member sends its candidates right after its `Hello`, whose record holds its membership. The other
//! side can then admit it and answer, so that one round trip introduces both doors.

use homing_types::limits::{CERTIFIED_EXTRA_BYTES, DIRECT_ADDRESSES_MAX, RELAYS_MAX};
use homing_types::{NodeId, RelayRef};

use super::{Connections, MainDoor};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::io::LinkId;
use crate::links::Link;
use crate::links::hello::{self, PROOF_BYTES_MAX};
use crate::message::{Candidates, Message};

/// Describes this agent's main door, if it is ready for peers.
pub(crate) fn own_candidates(state: &State) -> Option<Candidates> {
    let is_ready = state.is_active() && state.instance.own.record().is_some();
    let facts = state.instance.facts.as_ref().filter(|_| is_ready)?;
    Some(Candidates {
        endpoint: state.settings.main,
        proof: state.instance.main_proof.clone(),
        direct: facts.direct.iter().take(DIRECT_ADDRESSES_MAX).copied().collect(),
        relays: facts.relays.iter().take(RELAYS_MAX).cloned().collect(),
        network: facts.network,
        port_prediction: state.settings.port_prediction.then_some(true),
    })
}

impl Candidates {
    pub(crate) fn is_within_limits(&self) -> bool {
        // The proof of a working key includes its certificate.
        let proof_max = PROOF_BYTES_MAX + CERTIFIED_EXTRA_BYTES;
        self.direct.len() <= DIRECT_ADDRESSES_MAX
            && self.relays.len() <= RELAYS_MAX
            && self.relays.iter().all(RelayRef::is_well_formed)
            && self.proof.as_ref().is_none_or(|proof| proof.len() <= proof_max)
    }
}

impl Context<'_, Connections> {
    /// Sends our main door's addresses to a peer that is admitted to it.
    pub(super) fn send_candidates(&mut self, peer: NodeId) {
        if self.is_admitted(peer) {
            for id in self.connections.links.ids_of(peer) {
                self.send_candidates_on(id);
            }
        }
    }

    pub(super) fn send_candidates_to_all(&mut self) {
        for peer in self.connections.links.peers().collect::<Vec<_>>() {
            self.send_candidates(peer);
        }
    }

    /// Sends them before the peer's `Hello`, if our front door has reached the instance in a contact's
    /// record. The transport has authenticated that key, and the `Hello` would prove no more.
    pub(super) fn send_candidates_early(&mut self, id: LinkId) {
        let Some(link) = self.connections.links.link(id).filter(|l| !l.local_main) else { return };
        let peer = link.dial.and_then(|dial| self.dialer.peer_of(dial));
        let contact = peer.filter(|peer| self.fleets.is_contact(*peer));
        let record = contact.and_then(|peer| self.directory.known.valid(self.now, peer));
        // The relays are asked whether a working key is stolen only after its `Hello`.
        if record.is_some_and(|it| it.instance == link.remote && it.certificate().is_none()) {
            self.send_candidates_on(id);
        }
    }

    fn send_candidates_on(&mut self, id: LinkId) {
        let Some(candidates) = own_candidates(self) else { return };
        let Some(Link { last_sent, .. }) = self.link_mut(id) else { return };
        if last_sent.candidates.as_ref() != Some(&candidates) {
            last_sent.candidates = Some(candidates.clone());
            self.send(id, Message::Candidates(candidates));
        }
    }

    pub(crate) fn on_candidates(&mut self, id: LinkId, peer: NodeId, candidates: Candidates) {
        match (self.is_admitted(peer), candidates.is_within_limits()) {
            (true, true) => self.accept_candidates(id, peer, candidates),
            (true, false) => self.close_for_violation(id, "invalid or too many candidates"),
            (false, true) => self.keep_candidates(id, peer, candidates),
            (false, false) => {}
        }
    }

    fn keep_candidates(&mut self, id: LinkId, peer: NodeId, candidates: Candidates) {
        let Some(link) = self.link_mut(id) else { return };
        link.offered = Some(Box::new(candidates));
        if !link.brief {
            self.emit(Change::CandidatesOffered(peer));
        }
    }

    /// Accepts the candidates that a peer sent before it was admitted.
    pub(super) fn take_offered_candidates(&mut self, peer: NodeId) {
        // A contact can be dropped again before its admission is applied.
        if !self.is_admitted(peer) {
            return;
        }
        for id in self.connections.links.ids_of(peer) {
            if let Some(offered) = self.link_mut(id).and_then(|l| l.offered.take()) {
                self.accept_candidates(id, peer, *offered);
            }
        }
    }

    fn accept_candidates(&mut self, id: LinkId, peer: NodeId, candidates: Candidates) {
        let Some(record) = self.directory.known.record(peer) else { return };
        let proven = self.connections.links.link(id).and_then(|link| link.proven);
        if proven.is_none_or(|proven| proven.instance != record.instance) {
            return;
        }
        // The `Hello` has proven the link's own endpoint.
        let is_proven = self.connections.caller_on(id) == Some((peer, candidates.endpoint));
        if !is_proven && !hello::binds(record, candidates.endpoint, candidates.proof.as_deref()) {
            return self.close_for_violation(id, "candidates lack a valid endpoint proof");
        }
        self.set_door(peer, candidates);
    }

    /// Takes the proven candidates of an admitted peer.
    pub(super) fn set_door(&mut self, peer: NodeId, candidates: Candidates) {
        let port_prediction = candidates.port_prediction == Some(true);
        let Candidates { endpoint, direct, relays, network, .. } = candidates;
        self.note_endpoint(endpoint, peer);

        let has_same_addresses = self.connections.addresses.has_announced(peer, &direct);
        self.on_addresses_sent(peer, endpoint, &direct);

        let is_same = |old: &&MainDoor| old.endpoint == endpoint && has_same_addresses;
        let old = self.connections.doors.get(&peer).filter(is_same);
        let since = old.map_or(self.now.mono, |old| old.since);
        let door = MainDoor {
            endpoint,
            relays,
            network,
            port_prediction,
            since,
            had_crowd: false,
            stopped_at: None,
        };
        self.own().doors.insert(peer, door);
        self.emit(Change::PeerChanged(peer));
    }
}
