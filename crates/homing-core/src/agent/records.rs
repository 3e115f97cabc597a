//! Publishes this agent's record, receives other records and forwards them to watchers.

use std::net::SocketAddr;

use homing_base::{Mono, NodeId, Now, Record, RecordError, UnverifiedRecord};
use minicbor::bytes::ByteVec;
use tracing::{debug, info, warn};

use super::Agent;
use super::protocols::PeerEvent;
use crate::dht::Reach;
use crate::fleets::Interest;
use crate::io::{EndpointFacts, Event, LinkId, Write};
use crate::limits::{RECORDS_CACHED_MAX, RECORDS_SWEEP, WATCHES_MAX};
use crate::links::redial::Goal;
use crate::message::{ByeReason, LookupKey, Message};
use crate::records::cache::Freshness;
use crate::records::own::{OwnRecordOutcome, PendingRecord};

/// Returns whether one address replaced another, which may have broken existing links.
fn has_moved(old: &[SocketAddr], new: &[SocketAddr]) -> bool {
    let lacks = |list: &[SocketAddr], other: &[SocketAddr]| other.iter().any(|a| !list.contains(a));
    lacks(new, old) && lacks(old, new)
}

impl Agent {
    pub(super) fn on_facts(&mut self, now: Now, facts: EndpointFacts) {
        let was_online = self.facts.as_ref().is_some_and(|facts| facts.online);
        if facts.online && !was_online {
            // Whatever failed while we were cut off is worth another try now.
            self.redial_all(now);
        }
        let moved = self.facts.as_ref().is_some_and(|old| has_moved(&old.direct, &facts.direct));
        self.facts = Some(facts);
        self.dirty = true;
        self.tick_role(now);
        self.publish_if_due(now);
        for peer in self.links.peers().collect::<Vec<_>>() {
            self.send_candidates(now, peer);
        }
        if moved {
            self.try_all(now);
        }
    }

    pub(super) fn publish_if_due(&mut self, now: Now) {
        let Some(facts) = self.facts_to_publish() else { return };
        let due = self.own.due(now, &self.key, &self.settings, facts);
        if !due || !self.own.may_publish(now) {
            return;
        }
        if let Some(signed) = self.sign_own(now) {
            self.persist(vec![Write::OwnRecord(signed.record.clone())]);
            self.keep_own(now, signed);
        }
    }

    /// Returns the endpoint facts, except during a takeover before this run is reachable.
    fn facts_to_publish(&self) -> Option<&EndpointFacts> {
        let facts = self.facts.as_ref().filter(|_| self.active())?;
        let begins = !self.settings.takeover || facts.online;
        (begins || self.own.record().is_some()).then_some(facts)
    }

    pub(super) fn sign_own(&self, now: Now) -> Option<PendingRecord> {
        let facts = self.facts_to_publish()?;
        match self.own.sign(now, &self.key, &self.settings, facts) {
            Ok(signed) => Some(signed),
            Err(error) => {
                warn!(%error, "cannot sign this agent's record");
                None
            }
        }
    }

    /// Adopts a persisted record and sends it on every link.
    pub(super) fn keep_own(&mut self, now: Now, signed: PendingRecord) {
        let sequence = signed.record.sequence;
        self.audit_record(now, &signed.record);
        self.own.keep(now, signed);
        let ids: Vec<LinkId> = self.links.iter().map(|l| l.id).collect();
        let links = self.links.proven().count();
        for id in ids {
            let is_new = self.links.link(id).is_some_and(|l| l.last_sent.record.is_none());
            if is_new { self.send_hello(id) } else { self.send_own_record(id) }
        }
        self.publish_in_dht(now);
        self.publish_in_gossip(now);
        info!(seq = sequence.0, links, "own record published");
        self.notify(Event::Published { sequence, links });
        self.dirty = true;
    }

    /// Sends our latest record on an authenticated link that has not carried it yet.
    pub(super) fn send_own_record(&mut self, id: LinkId) {
        let Some(record) = self.own.record() else { return };
        let Some(link) = self.links.link_mut(id).filter(|l| l.proven.is_some()) else { return };
        if link.last_sent.record.is_some_and(|sent| sent < record.sequence) {
            link.last_sent.record = Some(record.sequence);
            let bytes = record.bytes().to_vec();
            self.send(id, Message::Records(vec![bytes.into()]));
        }
    }

    pub(super) fn own_deadline(&self, now: Now) -> Option<Mono> {
        let facts = self.facts_to_publish()?;
        if self.own.due(now, &self.key, &self.settings, facts) {
            return self.own.not_before();
        }
        self.own.deadline(now, &self.settings)
    }

    pub(super) fn on_records(&mut self, now: Now, id: LinkId, list: &[ByteVec]) {
        for bytes in list {
            match self.read_record(now, bytes) {
                Ok(Some(record)) if record.node_id() == self.me => self.on_own_seen(now, &record),
                Ok(Some(record)) => {
                    let peer = record.node_id();
                    let speaker = self.links.link(id).and_then(|l| l.peer()) == Some(peer);
                    if speaker || self.settings.public || self.is_related(peer) {
                        self.accept_record(now, record, Some(id));
                    }
                }
                Ok(None) => {}
                Err(error) => self.on_record_refused(id, &error),
            }
        }
    }

    /// Verifies a record, returning `None` if it is already known. Our own record is accepted even
    /// if it has expired, because its sequence and floor still apply.
    pub(super) fn read_record(
        &self,
        now: Now,
        bytes: &[u8],
    ) -> Result<Option<Record>, RecordError> {
        let unverified = UnverifiedRecord::parse(bytes)?;
        let peer = unverified.claimed_node_id();
        if peer == self.me {
            return unverified.verify_signature().map(Some);
        }
        if self.known.record(peer).is_some_and(|known| known.bytes() == bytes) {
            return Ok(None);
        }
        unverified.verify(now).map(Some)
    }

    pub(super) fn on_record_refused(&mut self, id: LinkId, error: &RecordError) {
        self.count_refused(error);
        debug!(link = id.0, %error, "record refused");
        // An expired or future-dated record may have been forwarded in good faith.
        if !matches!(error, RecordError::Expired { .. } | RecordError::FromTheFuture { .. }) {
            self.notify(Event::Misbehaviour { link: id, what: error.to_string() });
        }
    }

    pub(super) fn count_refused(&mut self, error: &RecordError) {
        let reason = match error {
            RecordError::Encoding(_) => "encoding",
            RecordError::Signature { .. } => "signature",
            RecordError::Key { .. } => "key",
            RecordError::Expired { .. } => "expired",
            RecordError::FromTheFuture { .. } => "from_the_future",
            RecordError::Lifetime { .. } => "lifetime",
            _ => "limit",
        };
        *self.counters.records_refused.entry(reason).or_default() += 1;
    }

    /// Stores another identity's verified record if it is the latest, and applies its effects.
    pub(super) fn accept_record(&mut self, now: Now, record: Record, from: Option<LinkId>) {
        let peer = record.node_id();
        if let Some(first) = self.known.equivocation(&record) {
            let second = record.clone();
            self.notify(Event::Equivocation { peer, sequence: record.sequence });
            self.audit_equivocation(now, &first, &second);
            self.persist(vec![Write::Evidence { first, second }]);
        }
        let old = match self.known.freshness(&record) {
            Freshness::Same | Freshness::Older => return,
            Freshness::First => None,
            Freshness::Newer { old } => Some(*old),
        };
        self.dirty = true;
        let durable = self.settings.public || self.is_related(peer);
        if durable {
            self.persist(vec![Write::Record(record.clone())]);
        }
        self.watch_for_moved_name(&record, old.as_ref());
        self.known.keep(record.clone(), durable);
        self.make_room();
        debug!(peer = %peer.fmt_short(), seq = record.sequence.0, "record kept");
        self.update_location(peer, record.instance, &Reach::of(&record));
        self.queue_delegated_record(now, peer);
        if old.is_some_and(|old| old.instance != record.instance) {
            self.on_moved(now, &record);
        }
        self.learn_memberships(now, &record, Interest::Needed);
        self.forward(&record, from);
        self.resolver.on_known(&LookupKey::NodeId(peer));
        self.resolver.on_known(&LookupKey::Address(homing_base::Address::of(&peer).prefix()));
        if let Some(goal) = self.goals.get_mut(&Goal::Peer(peer)) {
            goal.skip_backoff(now.mono);
        }
    }

    fn make_room(&mut self) {
        let related = self.related();
        let is_related = |peer| related.contains(&peer);
        let mut gone = self.known.make_room(is_related);
        if !self.settings.public {
            self.known.trim_cache(RECORDS_CACHED_MAX);
        }
        self.persist(gone.drain(..).map(Write::ForgetRecord).collect());
    }

    /// Reports, once, that another identity has claimed a pinned name.
    fn watch_for_moved_name(&mut self, record: &Record, old: Option<&Record>) {
        let Some(name) = &record.name else { return };
        let is_new = old.is_none_or(|old| old.name.as_ref() != Some(name));
        let Some(pinned) = self.names.pins().get(name).copied() else { return };
        if is_new && pinned != record.node_id() {
            let claimant = record.node_id();
            self.notify(Event::NameMoved { name: name.clone(), pinned, claimant });
        }
    }

    /// Closes the links to a peer's previous instance.
    fn on_moved(&mut self, now: Now, new: &Record) {
        let peer = new.node_id();
        info!(peer = %peer.fmt_short(), seq = new.sequence.0, "peer moved");
        self.candidates.remove(&peer);
        self.on_member_moved(now, peer);
        self.on_peer_event(now, PeerEvent::Changed);
        let is_linked = |endpoint| self.links.iter().any(|link| link.remote == endpoint);
        self.admission.drain(now.mono, peer, new.instance, is_linked);
        if let Some(pair) = self.trust.pair_mut(peer) {
            // The new run may have lost its store, so our statement is sent again.
            pair.confirmed = false;
        }
        if self.is_related(peer) {
            self.notify(Event::PeerMoved { peer, sequence: new.sequence });
        }
        let stale = |id: &LinkId| {
            let proven = self.links.link(*id).and_then(|l| l.proven);
            proven.is_some_and(|p| p.instance != new.instance)
        };
        let stale: Vec<LinkId> = self.links.ids_of(peer).into_iter().filter(stale).collect();
        for id in stale {
            self.send(id, Message::Records(vec![new.bytes().to_vec().into()]));
            self.close(now, id, ByeReason::Superseded);
        }
    }

    fn forward(&mut self, record: &Record, from: Option<LinkId>) {
        let peer = record.node_id();
        let watchers = self.links.proven().filter(|(link, proven)| {
            Some(link.id) != from && link.watches.contains(&peer) && proven.peer != peer
        });
        let watchers: Vec<LinkId> = watchers.map(|(link, _)| link.id).collect();
        for id in watchers {
            self.send(id, Message::Records(vec![record.bytes().to_vec().into()]));
        }
    }

    /// Handles a record of this identity from another run.
    pub(super) fn on_own_seen(&mut self, now: Now, seen: &Record) {
        if self.own.raise_floor(seen.trust_floor) {
            self.dirty = true;
        }
        self.learn_memberships(now, seen, Interest::Needed);
        let before = self.superseded_by();
        match self.own.on_seen(now, seen, &self.settings) {
            OwnRecordOutcome::Known | OwnRecordOutcome::Old => {}
            OwnRecordOutcome::Outbid => {
                info!(seq = seen.sequence.0, "superseding an older run's higher sequence");
                self.publish_if_due(now);
            }
            OwnRecordOutcome::Superseded => {
                self.persist(vec![Write::OwnRecord(seen.clone())]);
                if before != Some(seen.instance) {
                    warn!(
                        seq = seen.sequence.0,
                        "a newer instance of this identity runs elsewhere"
                    );
                    let event = format!("superseded at sequence {}", seen.sequence.0);
                    self.audit_instance(now, event, seen.instance);
                    self.notify(Event::Superseded { by: seen.instance });
                    self.yield_to(now, seen);
                }
            }
        }
    }

    /// Stops publishing and dialling. Links to trusted peers stay open briefly to drain streams.
    fn yield_to(&mut self, now: Now, newer: &Record) {
        self.dirty = true;
        self.goals.clear();
        self.enter_standby(now, newer.instance);
        let all: Vec<(LinkId, Option<NodeId>)> =
            self.links.iter().map(|l| (l.id, l.peer())).collect();
        for (id, peer) in all {
            self.send(id, Message::Records(vec![newer.bytes().to_vec().into()]));
            if !peer.is_some_and(|peer| self.is_admitted(now, peer)) {
                self.close(now, id, ByeReason::Idle);
            }
        }
    }

    pub(super) fn sweep_records(&mut self, now: Now) {
        if now.mono.since(self.swept_at) < RECORDS_SWEEP {
            return;
        }
        self.swept_at = now.mono;
        let related = self.related();
        let gone = self.known.sweep(now, |peer| related.contains(&peer));
        self.persist(gone.into_iter().map(Write::ForgetRecord).collect());
    }

    /// Sends the list of watched peers to public neighbours.
    pub(super) fn send_watches(&mut self) {
        let public = self.links.proven().filter(|(link, proven)| proven.public && !link.brief);
        let ids: Vec<LinkId> = public.map(|(link, _)| link.id).collect();
        if ids.is_empty() || !self.active() {
            return;
        }
        let wanted: Vec<NodeId> = self.related().into_iter().take(WATCHES_MAX).collect();
        for id in ids {
            let Some(link) = self.links.link_mut(id) else { continue };
            let nothing = wanted.is_empty() && link.last_sent.watch.is_none();
            if !nothing && link.last_sent.watch.as_ref() != Some(&wanted) {
                link.last_sent.watch = Some(wanted.clone());
                self.send(id, Message::Watch(wanted.clone()));
            }
        }
    }
}
