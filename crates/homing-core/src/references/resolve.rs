//! Resolves references by querying the DHT and peers in parallel.
//!
//! The latest version wins, so one honest answer overrides any number of stale replicas. The result
//! is saved, and older versions are rejected from then on.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::{Mono, NodeId, Now, Reference};
use minicbor::bytes::ByteVec;

use super::limits::{
    ASKED_MAX, DHT_TIMEOUT, PEER_TIMEOUT, PROXY_LOOKUP_TIMEOUT, PROXY_LOOKUPS_MAX,
    PROXY_LOOKUPS_PER_PEER_MAX, RESOLUTIONS_MAX,
};
use super::wire::{Answer as WireAnswer, Query, ReferenceMessage, slot};
use super::{PeerRole, References, ReferencesOutput};
use crate::io::{Answer, Failure, Layer, ReferenceKey, ReferenceResolution, RequestId, Slot};

/// A local resolution in progress.
pub(super) struct Resolution {
    key: ReferenceKey,
    started: Mono,
    ends: Mono,
    /// Outstanding queries to peers.
    asked: Vec<(u32, NodeId)>,
    /// Peers that were asked.
    asked_peers: usize,
    /// The numbers of replicas that answered and agreed; `None` until the DHT lookup ends.
    replicas: Option<(u32, u32)>,
    best: Option<(Reference, Layer)>,
    /// Peers that returned the latest version.
    peers: BTreeSet<NodeId>,
    /// The owner itself has answered.
    owner_answered: bool,
}

impl Resolution {
    pub(super) fn deadline(&self) -> Mono {
        let announced = !self.peers.is_empty();
        let timeout = match (self.replicas.is_some(), self.best.is_some()) {
            // The owner is authoritative, so wait only briefly for the DHT.
            (false, true) if self.owner_answered => PEER_TIMEOUT,
            (false, true) if announced => DHT_TIMEOUT,
            (false, _) => return self.ends,
            (true, true) => PEER_TIMEOUT,
            (true, false) => PROXY_LOOKUP_TIMEOUT,
        };
        self.started.after(timeout).min(self.ends)
    }

    fn is_over(&self, now: Now) -> bool {
        let complete = self.replicas.is_some() && self.asked.is_empty();
        complete || self.deadline() <= now.mono
    }

    fn learn(&mut self, reference: &Reference, layer: Layer, peer: Option<NodeId>) {
        let order = self.best.as_ref().map(|(best, _)| reference.precedence(best));
        match order {
            Some(std::cmp::Ordering::Less) => return,
            Some(std::cmp::Ordering::Equal) => {}
            _ => {
                self.peers.clear();
                // The replicas counted so far had an older version.
                self.replicas = self.replicas.map(|(replicas, _)| (replicas, 0));
                self.best = Some((reference.clone(), layer));
            }
        }
        self.peers.extend(peer);
    }
}

/// A DHT lookup on behalf of a neighbour.
pub(super) struct ProxyLookup {
    pub(super) from: NodeId,
    pub(super) slot: Slot,
    pub(super) ends: Mono,
    id: u32,
}

impl References {
    /// Looks up the latest version of a reference and answers with [`ReferencesOutput::Reply`].
    pub fn resolve(&mut self, now: Now, request: RequestId, key: ReferenceKey, timeout: Duration) {
        self.begin_resolution(now, request, key, timeout);
        self.due = self.soonest();
    }

    fn begin_resolution(
        &mut self,
        now: Now,
        request: RequestId,
        key: ReferenceKey,
        timeout: Duration,
    ) {
        let target = key.slot();
        if self.resolutions.len() >= RESOLUTIONS_MAX {
            let what = "references being resolved";
            let full = Failure::Limit { what, max: RESOLUTIONS_MAX };
            return self.answer(request, Err(full));
        }

        let mut resolution = Resolution {
            key,
            started: now.mono,
            ends: now.mono.after(timeout),
            asked: Vec::new(),
            asked_peers: 0,
            replicas: None,
            best: None,
            peers: BTreeSet::new(),
            owner_answered: false,
        };
        if let Some(known) = self.merged(now, &target) {
            let heard = self.known.get(&target).is_some_and(|known| known.heard);
            let layer = if heard { Layer::Gossip } else { Layer::Local };
            resolution.learn(&known, layer, None);
        }

        if self.is_own(&target) {
            // Our own references are answered locally.
            resolution.replicas = Some((0, 0));
            self.resolutions.insert(request, resolution);
            return self.finish_resolutions(now);
        }

        for peer in self.peers_to_ask(&resolution.key) {
            let id = self.query_id();
            resolution.asked.push((id, peer));
            resolution.asked_peers += 1;
            let query = Query { id, kind: target.kind as u8, key: target.key };
            self.send(peer, ReferenceMessage::Query(query));
        }
        self.resolutions.insert(request, resolution);
        self.outputs.push_back(ReferencesOutput::Find(target));
    }

    /// Returns the owner, then public neighbours, then other trusted peers.
    fn peers_to_ask(&self, key: &ReferenceKey) -> Vec<NodeId> {
        let owner = match key {
            ReferenceKey::Bound { owner, .. } => Some(*owner),
            ReferenceKey::Ipns(_) => None,
        };
        let mut peers: Vec<(NodeId, PeerRole)> =
            self.peers.iter().map(|(peer, role)| (*peer, *role)).collect();
        peers.retain(|(_, s)| s.trusted || s.public);
        peers.sort_by_key(|(peer, s)| (Some(*peer) != owner, !s.public));
        peers.into_iter().map(|(peer, _)| peer).take(ASKED_MAX).collect()
    }

    // ---- answers

    pub(super) fn on_answer(&mut self, now: Now, from: NodeId, answer: WireAnswer) {
        let reference = match answer.reference.map(|bytes| Reference::verify_standing(&bytes, now))
        {
            Some(Ok(reference)) => Some(reference),
            Some(Err(_)) => {
                self.refused += 1;
                None
            }
            None => None,
        };
        let asked = |r: &Resolution| r.asked.contains(&(answer.id, from));
        if let Some(resolution) = self.resolutions.values_mut().find(|r| asked(r)) {
            resolution.asked.retain(|(id, _)| *id != answer.id);
            let wanted = resolution.key.slot();
            if let Some(reference) = in_slot(reference, wanted) {
                resolution.learn(&reference, Layer::Neighbours, Some(from));
                let owner = reference.owner().map(|(owner, _)| owner);
                resolution.owner_answered |= owner == Some(from);
            }
            return self.finish_resolutions(now);
        }
        // This is an owner's or a relay's news of a reference that we keep.
        if let Some(reference) = reference {
            self.adopt(now, Slot::reference(&reference), &reference);
        }
    }

    pub(super) fn on_peer_silent(&mut self, now: Now, peer: NodeId) {
        for resolution in self.resolutions.values_mut() {
            resolution.asked.retain(|(_, asked)| *asked != peer);
        }
        self.finish_resolutions(now);
    }

    /// Applies the result of a DHT lookup to the waiting resolutions.
    pub(super) fn on_replicas(
        &mut self,
        now: Now,
        target: Slot,
        newest: Option<&Reference>,
        counts: (u32, u32),
    ) {
        for resolution in self.resolutions.values_mut().filter(|r| r.key.slot() == target) {
            let Some(reference) = newest else {
                resolution.replicas = Some((0, 0));
                continue;
            };
            let before = resolution.best.as_ref().map(|(best, _)| reference.precedence(best));
            let outdated = before.is_some_and(std::cmp::Ordering::is_lt);
            resolution.learn(reference, Layer::Dht, None);
            if let Some((_, layer @ Layer::Local)) = &mut resolution.best
                && !outdated
            {
                *layer = Layer::Dht;
            }
            let agreed = if outdated { 0 } else { counts.1 };
            resolution.replicas = Some((counts.0, agreed));
        }
        self.finish_resolutions(now);
    }

    pub(super) fn finish_resolutions(&mut self, now: Now) {
        let over: Vec<RequestId> =
            self.resolutions.iter().filter(|(_, r)| r.is_over(now)).map(|(id, _)| *id).collect();
        for request in over {
            let Some(resolution) = self.resolutions.remove(&request) else { continue };
            let answer = self.conclude(now, resolution);
            self.answer(request, answer);
        }
    }

    fn conclude(&mut self, now: Now, resolution: Resolution) -> Result<Answer, Failure> {
        let what = resolution.key.to_string();
        let (replicas, agreed) = resolution.replicas.unwrap_or_default();
        let Some((reference, layer)) = resolution.best.filter(|(best, _)| !self.is_stolen(best))
        else {
            return Err(Failure::NotFound { what, asked: resolution.asked_peers });
        };

        // An answer must never go back behind a version that is already known here.
        let slot = resolution.key.slot();
        if !self.recover(now, &reference) && !self.is_own(&slot) {
            self.note_resolved(now, slot, &reference);
        }
        let newer = self.merged(now, &slot).filter(|merged| merged.precedence(&reference).is_gt());
        let (reference, layer, agreed, peers) = match newer {
            Some(newer) => (newer, Layer::Local, 0, Vec::new()),
            None => (reference, layer, agreed, resolution.peers.into_iter().collect()),
        };

        if reference.is_withdrawn() {
            return Err(Failure::ReferenceOver { what, ends: None });
        }
        let ends = reference.record.ends();
        if !reference.stands(now.wall) {
            return Err(Failure::ReferenceOver { what, ends: Some(ends) });
        }

        Ok(Answer::ReferenceResolved(Box::new(ReferenceResolution {
            reference,
            layer,
            replicas,
            agreed,
            peers,
            elapsed: now.mono.since(resolution.started),
        })))
    }

    fn answer(&mut self, request: RequestId, answer: Result<Answer, Failure>) {
        self.outputs.push_back(ReferencesOutput::Reply { request, answer });
    }

    // ---- queries from peers

    pub(super) fn on_query(&mut self, now: Now, from: NodeId, role: PeerRole, query: Query) {
        let Some(target) = slot(query.kind, query.key).filter(|_| role.trusted || self.public)
        else {
            self.refused += 1;
            return;
        };
        let is_own = self.is_own(&target);
        let of_peer = self.proxy_lookups.iter().filter(|lookup| lookup.from == from).count();
        let room =
            self.proxy_lookups.len() < PROXY_LOOKUPS_MAX && of_peer < PROXY_LOOKUPS_PER_PEER_MAX;
        if self.public && !is_own && room {
            let ends = now.mono.after(PROXY_LOOKUP_TIMEOUT);
            self.proxy_lookups.push(ProxyLookup { from, slot: target, ends, id: query.id });
            return self.outputs.push_back(ReferencesOutput::Find(target));
        }
        self.reply_with_known(now, from, query.id, target);
    }

    pub(super) fn finish_proxy_lookups(&mut self, now: Now, over: impl Fn(&ProxyLookup) -> bool) {
        let (done, open) = std::mem::take(&mut self.proxy_lookups).into_iter().partition(over);
        self.proxy_lookups = open;
        for ProxyLookup { from, slot, id, .. } in done {
            self.reply_with_known(now, from, id, slot);
        }
    }

    pub(super) fn reply_with_known(&mut self, now: Now, to: NodeId, id: u32, target: Slot) {
        let newest = self.merged(now, &target).filter(|r| r.stands(now.wall));
        let reference = newest.map(|r| ByteVec::from(r.to_bytes()));
        self.send(to, ReferenceMessage::Answer(WireAnswer { id, reference }));
    }
}

/// Returns the reference if it matches the slot, removing its binding for an IPNS slot.
fn in_slot(reference: Option<Reference>, target: Slot) -> Option<Reference> {
    let reference = reference?;
    if Slot::reference(&reference) == target {
        return Some(reference);
    }
    let plain = reference.unbound();
    (Slot::reference(&plain) == target).then_some(plain)
}
