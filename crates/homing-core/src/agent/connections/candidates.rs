//! Exchanges the keys and addresses of the main doors with admitted peers.
//!
//! A member sends its candidates right after its `Hello`, whose record holds its membership. The other
//! side can then admit it and answer, so that one round trip introduces both doors. Streams need no more
//! than that: the front link *stands in* until the main doors are linked.

use homing_base::limits::{CERTIFIED_EXTRA_BYTES, DIRECT_ADDRESSES_MAX, RELAYS_MAX};
use homing_base::{NodeId, RelayRef};

use super::{Connections, MainDoor};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::{LinkId, Write};
use crate::links::Link;
use crate::links::hello::{self, PROOF_BYTES_MAX};
use crate::message::{Candidates, Message};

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
        let is_ready = self.is_active() && self.instance.own.record().is_some();
        let Some(facts) = self.instance.facts.as_ref().filter(|_| is_ready) else { return };
        let candidates = Candidates {
            endpoint: self.settings.main,
            proof: self.instance.main_proof.clone(),
            direct: facts.direct.iter().take(DIRECT_ADDRESSES_MAX).copied().collect(),
            relays: facts.relays.iter().take(RELAYS_MAX).cloned().collect(),
            network: facts.network,
            port_prediction: self.settings.port_prediction.then_some(true),
        };
        let Some(Link { last_sent, .. }) = self.link_mut(id) else { return };
        if last_sent.candidates.as_ref() != Some(&candidates) {
            last_sent.candidates = Some(candidates.clone());
            self.send(id, Message::Candidates(candidates));
        }
    }

    /// Repeats them for an older version, which ignores those that arrive before it has admitted us.
    pub(super) fn resend_candidates(&mut self, peer: NodeId) {
        for id in self.connections.links.ids_of(peer) {
            if let Some(link) = self.link_mut(id).filter(|link| !link.introduction.may_be_early) {
                link.last_sent.candidates = None;
            }
        }
        self.send_candidates(peer);
    }

    pub(super) fn on_contact_greeted(&mut self, peer: NodeId) {
        self.resend_candidates(peer);
        self.review_stand_ins(peer);
    }

    /// Lets a contact's streams begin once the main doors are introduced. If the ledgers differ, the
    /// streams wait for the main link, so that a newer policy or a removal arrives before them.
    fn review_stand_ins(&mut self, peer: NodeId) {
        let fleets = &self.fleets.machine;
        if !self.fleets.is_contact(peer) || !fleets.ids(None).any(|id| fleets.is_in_sync(peer, id))
        {
            return;
        }
        for id in self.connections.links.ids_of(peer) {
            let Some(Link { introduction, brief: false, .. }) = self.link_mut(id) else { continue };
            if introduction.may_be_early && introduction.is_accepted && !introduction.stands_in {
                introduction.stands_in = true;
                self.emit(Change::PeerChanged(peer));
            }
        }
    }

    pub(crate) fn on_candidates(&mut self, id: LinkId, peer: NodeId, candidates: Candidates) {
        // The proof of a working key includes its certificate.
        let proof_max = PROOF_BYTES_MAX + CERTIFIED_EXTRA_BYTES;
        let is_bounded = candidates.direct.len() <= DIRECT_ADDRESSES_MAX
            && candidates.relays.len() <= RELAYS_MAX
            && candidates.relays.iter().all(RelayRef::is_well_formed)
            && candidates.proof.as_ref().is_none_or(|proof| proof.len() <= proof_max);
        match (self.is_admitted(peer), is_bounded) {
            (true, true) => self.accept_candidates(id, peer, candidates),
            (true, false) => self.close_for_violation(id, "invalid or too many candidates"),
            (false, true) => self.keep_candidates(id, peer, candidates),
            (false, false) => {}
        }
    }

    fn keep_candidates(&mut self, id: LinkId, peer: NodeId, candidates: Candidates) {
        let Some(link) = self.link_mut(id) else { return };
        link.introduction.offered = Some(Box::new(candidates));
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
            if let Some(offered) = self.link_mut(id).and_then(|l| l.introduction.offered.take()) {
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
        let port_prediction = candidates.port_prediction == Some(true);
        let Candidates { endpoint, proof, direct, relays, network, .. } = candidates;
        // The `Hello` has proven the link's own endpoint.
        let is_proven = self.connections.caller_on(id) == Some((peer, endpoint));
        if !is_proven && !hello::binds(record, endpoint, proof.as_deref()) {
            return self.close_for_violation(id, "candidates lack a valid endpoint proof");
        }
        self.note_endpoint(endpoint, peer);
        if !direct.is_empty() && self.connections.last_addresses.get(&peer) != Some(&direct) {
            if !self.fleets.is_visitor(peer) {
                self.persist(vec![Write::LastAddresses { peer, direct: direct.clone() }]);
            }
            self.own().last_addresses.insert(peer, direct.clone());
        }
        let is_same = |old: &&MainDoor| old.endpoint == endpoint && old.direct == direct;
        let old = self.connections.doors.get(&peer).filter(is_same);
        let since = old.map_or(self.now.mono, |old| old.since);
        let door = MainDoor { endpoint, direct, relays, network, port_prediction, since };
        self.own().doors.insert(peer, door);
        if let Some(link) = self.link_mut(id) {
            link.introduction.is_accepted = true;
        }
        self.review_stand_ins(peer);
        self.emit(Change::PeerChanged(peer));
    }
}
