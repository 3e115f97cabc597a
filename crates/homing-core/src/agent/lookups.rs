//! Resolves a peer reference: locally, then through gossip, neighbours and the DHT.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_base::{Name, NodeId, Now, Record};
use tracing::debug;

use super::Agent;
use crate::io::{Failure, Layer, LinkId, PeerRef};
use crate::limits::{
    ANSWER_RECORDS_MAX, LOOKUP_NEIGHBOURS_MAX, LOOKUP_TIMEOUT, LOOKUP_TIMEOUT_JOINING,
};
use crate::message::{LookupKey, LookupResponse, Message};
use crate::names::{self, Claims, NameMatch};
use crate::resolve::FinishedLookup;

/// The result of resolving a reference locally.
pub(super) enum LocalResolution {
    /// The reference identifies this peer.
    Found(NameMatch),
    /// A network lookup is needed.
    Lookup(LookupKey),
    /// The reference cannot be resolved, even with a lookup.
    Failed(Failure),
}

impl Agent {
    pub(super) fn locate(&self, reference: &PeerRef) -> LocalResolution {
        match (self.decide(self.last, reference, 0), reference) {
            (Ok(meaning), _) if meaning.settled => LocalResolution::Found(meaning),
            (Ok(_) | Err(Failure::NotFound { .. }), _) => {
                LocalResolution::Lookup(lookup_key(reference))
            }
            (Err(failure), _) => LocalResolution::Failed(failure),
        }
    }

    /// Resolves `reference` from local knowledge; `asked` is the number of neighbours already
    /// queried.
    pub(super) fn decide(
        &self,
        now: Now,
        reference: &PeerRef,
        asked: usize,
    ) -> Result<NameMatch, Failure> {
        let not_found = || Failure::NotFound { what: reference.to_string(), asked };
        let settled = |peer| NameMatch { peer, settled: true, pin: false };
        if let Some(member) = self.member_meaning(now, reference)? {
            return Ok(settled(member));
        }
        match reference {
            PeerRef::NodeId(id) if *id == self.me || self.knows(*id) => Ok(settled(*id)),
            PeerRef::NodeId(_) | PeerRef::Member(_) => Err(not_found()),
            PeerRef::Address(address) => {
                let mut ids = self.known_ids().into_iter().chain([self.me]);
                ids.find(|id| address.matches(id)).map(settled).ok_or_else(not_found)
            }
            PeerRef::Name(name) => {
                if let Some(meaning) = self.names.resolve_locally(name, &self.claims(now, name))? {
                    return Ok(meaning);
                }
                let ids = self.known_ids().into_iter().chain([self.me]);
                match names::by_prefix(name, ids) {
                    Some(found) => found.map(settled),
                    None => Err(not_found()),
                }
            }
        }
    }

    /// Lists the claimants of `name`, from valid records, trusted peers' last records and requests.
    fn claims(&self, now: Now, name: &Name) -> Claims {
        let mut all: BTreeSet<NodeId> = self.known.claimants(now, name).into_iter().collect();
        let mut trusted = Vec::new();
        for (peer, pair) in self.trust.iter() {
            if self.claimed_name(peer).as_ref() != Some(name) {
                continue;
            }
            match pair.state(now) {
                crate::io::TrustState::Mutual => {
                    trusted.push(peer);
                    all.insert(peer);
                }
                crate::io::TrustState::None => {}
                _ => {
                    all.insert(peer);
                }
            }
        }
        if self.settings.name.as_ref() == Some(name) {
            all.insert(self.me);
        }
        Claims { trusted, all: all.into_iter().collect() }
    }

    /// Returns the name that a peer claims in its record or its statement.
    pub(super) fn claimed_name(&self, peer: NodeId) -> Option<Name> {
        if let Some(record) = self.known.record(peer) {
            return record.name.clone();
        }
        self.trust.pair(peer)?.theirs.as_ref()?.name.clone()
    }

    fn knows(&self, peer: NodeId) -> bool {
        self.is_related(peer)
            || self.known.record(peer).is_some()
            || self.last_addresses.contains_key(&peer)
    }

    fn known_ids(&self) -> BTreeSet<NodeId> {
        let seeds = self.seeds.iter().filter_map(|seed| seed.peer);
        self.known.ids().chain(self.related()).chain(seeds).collect()
    }

    /// Starts or joins a lookup of `key`; returns `false` if no node can be asked or a miss is
    /// cached.
    pub(super) fn look_up(&mut self, now: Now, key: &LookupKey) -> bool {
        if self.resolver.is_in_flight(key) {
            return true;
        }
        let neighbours = self.neighbours(now);
        let joining = self.is_joining();
        let missed = self.resolver.missed(now.mono, key) && !joining;
        let alone = neighbours.is_empty() && !joining;
        let deeper = self.may_ask_dht(now, key) || !self.gossiped_about(key).is_empty();
        if missed || (alone && !deeper) || !self.active() {
            return false;
        }
        let timeout = if joining { LOOKUP_TIMEOUT_JOINING } else { LOOKUP_TIMEOUT };
        let timeout = if alone { Duration::ZERO } else { timeout };
        let is_known = matches!(key, LookupKey::NodeId(id) if self.known.valid(now, *id).is_some());
        let gossips = self.gossip.is_some();
        let first = if gossips { Layer::Gossip } else { Layer::Neighbours };
        if !self.resolver.begin(now.mono, key, first, timeout, is_known) {
            return false;
        }
        // A name can have several claimants, so neighbours are asked even after a hit.
        if self.find_in_gossip(now, key) && !matches!(key, LookupKey::Name(_)) {
            return true;
        }
        if gossips {
            self.resolver.enter(now.mono, key, Layer::Neighbours, timeout);
        }
        for (link, peer) in neighbours {
            self.ask(link, peer, key);
        }
        true
    }

    fn ask(&mut self, link: LinkId, peer: NodeId, key: &LookupKey) {
        // Do not ask a peer for its own location.
        if *key == LookupKey::NodeId(peer) {
            return;
        }
        if let Some(ask) = self.resolver.question(key, link, peer) {
            self.send(link, Message::Ask(ask));
        }
    }

    /// Lists the peers to query: public nodes, then seeds, then trusted peers.
    fn neighbours(&self, now: Now) -> Vec<(LinkId, NodeId)> {
        let mut ranked: Vec<(u8, LinkId, NodeId)> = Vec::new();
        for peer in self.links.peers().filter(|peer| self.links.has_persistent(*peer)) {
            let main = self.candidates.get(&peer).map(|c| c.endpoint);
            let Some(link) = self.links.best(peer, main) else { continue };
            if let Some(rank) = self.neighbour_rank(now, peer) {
                ranked.push((rank, link.id, peer));
            }
        }
        ranked.sort_unstable();
        ranked.truncate(LOOKUP_NEIGHBOURS_MAX);
        ranked.into_iter().map(|(_, link, peer)| (link, peer)).collect()
    }

    fn neighbour_rank(&self, now: Now, peer: NodeId) -> Option<u8> {
        let public = self.links.of(peer).any(|l| l.proven.is_some_and(|p| p.public));
        if public {
            Some(0)
        } else if !self.seeds_of(peer).is_empty() {
            Some(1)
        } else {
            self.is_admitted(now, peer).then_some(2)
        }
    }

    pub(super) fn is_neighbour(&self, peer: NodeId) -> bool {
        self.links.of(peer).any(|l| l.proven.is_some_and(|p| p.public))
    }

    /// Sends the running lookups to a newly connected neighbour.
    pub(super) fn ask_new_neighbour(&mut self, now: Now, link: LinkId, peer: NodeId) {
        let persistent = self.links.link(link).is_some_and(|l| !l.brief);
        if persistent && self.neighbour_rank(now, peer).is_some() {
            for key in self.resolver.keys() {
                self.ask(link, peer, &key);
            }
        }
    }

    pub(super) fn on_answer(
        &mut self,
        now: Now,
        id: LinkId,
        peer: NodeId,
        answer: &LookupResponse,
    ) {
        let Some(key) = self.resolver.key_of(id, answer.id) else { return };
        let mut found = false;
        for bytes in answer.records.iter().take(ANSWER_RECORDS_MAX) {
            match self.read_record(now, bytes) {
                Ok(None) => found |= !self.resolver.requires_newer(&key),
                Ok(Some(record)) if !key.is_about(&record) => {
                    debug!(link = id.0, "ignoring an answer that does not match the lookup");
                }
                Ok(Some(record)) if record.node_id() == self.me => {
                    found = true;
                    self.on_own_seen(now, &record);
                }
                Ok(Some(record)) => {
                    found |= self.is_answer(&key, &record);
                    self.accept_record(now, record, Some(id));
                }
                Err(error) => self.on_record_refused(id, &error),
            }
        }
        self.resolver.on_answer(&key, answer.id, peer, found);
    }

    /// Returns whether a record satisfies a lookup: it must be newer than any previously known one.
    pub(super) fn is_answer(&self, key: &LookupKey, record: &Record) -> bool {
        let newer = |known: &Record| record.precedence(known).is_gt();
        !self.resolver.requires_newer(key) || self.known.record(record.node_id()).is_none_or(newer)
    }

    /// Continues a lookup in the DHT; returns `false` if it is unavailable or was already queried.
    fn continue_in_dht(&mut self, now: Now, key: &LookupKey) -> bool {
        let asked_so_far = self.resolver.layer_of(key);
        // The DHT would only return this run's own record.
        let own = *key == LookupKey::NodeId(self.me);
        if own || asked_so_far.is_none_or(|layer| layer == Layer::Dht) {
            return false;
        }
        let Some(timeout) = self.ask_dht(now, key) else { return false };
        self.resolver.enter(now.mono, key, Layer::Dht, timeout);
        self.delegate_lookup(key);
        self.pump_dht(now);
        true
    }

    /// Completes finished lookups and resumes the commands that wait for them.
    pub(super) fn finish_lookups(&mut self, now: Now) {
        let joining = self.is_joining();
        for key in self.resolver.over(now.mono, joining) {
            if !self.resolver.has_found(&key) && self.continue_in_dht(now, &key) {
                continue;
            }
            let Some(finished) = self.resolver.finish(now.mono, &key) else { continue };
            if finished.key == LookupKey::NodeId(self.me) {
                self.finish_recovery(now);
            }
            self.resume_pending(now, &finished);
        }
    }
}

/// Converts a peer reference to a lookup key.
pub(super) fn lookup_key(reference: &PeerRef) -> LookupKey {
    match reference {
        PeerRef::NodeId(id) => LookupKey::NodeId(*id),
        PeerRef::Address(address) => LookupKey::Address(address.prefix()),
        PeerRef::Name(name) => LookupKey::Name(name.clone()),
        PeerRef::Member(name) => LookupKey::Name(name.member.clone()),
    }
}

/// Returns whether the answer came from a neighbour.
pub(super) fn is_from_neighbour(finished: Option<&FinishedLookup>) -> Option<NodeId> {
    finished.and_then(|l| l.flight.found_by)
}
