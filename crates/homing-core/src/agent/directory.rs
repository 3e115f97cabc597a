//! What this agent knows about other identities: their latest records, aliases and pinned names.

use std::collections::BTreeSet;
use std::mem::take;

use homing_types::{Generation, Mono, Name, NodeId, Record, RecordError, UnverifiedRecord};
use tracing::{debug, info};

use super::change::Change;
use super::context::{Context, Outcome, Part};
use super::state::Setup;
use crate::io::{Answer, Command, Event, Failure, LinkId, Output, Write};
use crate::limits::{
    ALIASES_MAX, RECORDS_CACHED_MAX, RECORDS_PRIVATE_MAX, RECORDS_PUBLIC_MAX, RECORDS_SWEEP,
};
use crate::message::Message;
use crate::names::Names;
use crate::records::cache::{Freshness, RecordCache};

/// The records and names of other identities.
pub(crate) struct Directory {
    pub known: RecordCache,
    pub names: Names,
    swept_at: Mono,
}

impl Directory {
    pub(super) fn new(Setup { now, settings, me, stored, .. }: &mut Setup<'_>) -> Self {
        let records_max = if settings.public { RECORDS_PUBLIC_MAX } else { RECORDS_PRIVATE_MAX };
        stored.records.retain(|record| record.node_id() != *me);
        Self {
            known: RecordCache::new(take(&mut stored.records), records_max),
            names: Names::new(take(&mut stored.aliases), take(&mut stored.pins)),
            swept_at: now.mono,
        }
    }
}

impl Part for Context<'_, Directory> {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::RecordFound { record, from } if record.node_id() != self.me => {
                self.accept(record, *from)
            }
            Change::RecordSaved(peer) => self.own().known.mark_durable(*peer),
            Change::ContactDropped(peer) if self.fleets.machine.is_ephemeral(*peer) => {
                self.forget_ephemeral(*peer)
            }
            Change::Pin(name, peer) => {
                self.persist(vec![Write::Pin { name: name.clone(), peer: *peer }]);
                self.own().names.keep_pin(name.clone(), *peer);
            }
            Change::CommandResolved { request, peer, command } => {
                if let Command::Alias { name, .. } = &**command {
                    let outcome = self.set_alias(name.clone(), Some(*peer));
                    self.finish(*request, outcome);
                }
            }
            _ => {}
        }
    }

    fn tick(&mut self) {
        let now = self.now;
        if now.mono.since(self.directory.swept_at) >= RECORDS_SWEEP {
            let related = self.related();
            self.own().swept_at = now.mono;
            let gone = self.own().known.sweep(now, |peer| related.contains(&peer));
            self.persist(gone.iter().copied().map(Write::ForgetRecord).collect());
            self.emit(Change::RecordsSwept(gone));
        }
    }

    fn next_wakeup(&self) -> Option<Mono> {
        (self.directory.known.len() > 0).then(|| self.directory.swept_at.after(RECORDS_SWEEP))
    }
}

impl Context<'_, Directory> {
    pub(crate) fn set_alias(&mut self, name: Name, peer: Option<NodeId>) -> Outcome {
        let aliases = self.directory.names.aliases();
        let old = aliases.get(&name).copied();
        if old.is_none() && peer.is_some() && aliases.len() >= ALIASES_MAX {
            return Err(Failure::Limit { what: "aliases", max: ALIASES_MAX });
        }

        let forgets_fleet =
            peer.is_none() && self.fleets.machine.fleet_of_short_name(&name).is_some();
        if forgets_fleet {
            self.emit(Change::AliasRemoved(name.clone()));
        }

        if old != peer {
            let mut batch = vec![Write::Alias { name: name.clone(), peer }];
            batch.extend(peer.and_then(|peer| self.write_record_of(peer)));
            self.persist(batch);
            self.own().names.keep_alias(name, peer);
            for changed in old.into_iter().chain(peer) {
                self.emit(Change::NeedChanged(changed));
                // Open streams tell their servers this name.
                self.output(Output::PermitsChanged { peer: Some(changed) });
            }
        }
        Ok(Answer::Done { changed: old != peer || forgets_fleet })
    }

    /// Stores another identity's verified record if it is the latest.
    fn accept(&mut self, record: &Record, from: Option<LinkId>) {
        let peer = record.node_id();

        // A conflicting record need not be the latest, so the evidence is taken first.
        if let Some(first) = self.own().known.equivocation(record) {
            self.notify(Event::Equivocation { peer, sequence: record.sequence });
            self.audit_equivocation(&first, record);
            self.persist(vec![Write::Evidence { first, second: record.clone() }]);
        }

        let old = match self.directory.known.freshness(record) {
            Freshness::Same | Freshness::Older => return,
            Freshness::First => None,
            Freshness::Newer { old } => Some(*old),
        };

        let durable =
            self.settings.public || self.is_related(peer) || record.certificate().is_some();
        if durable {
            self.persist(vec![Write::Record(record.clone())]);
        }
        self.watch_for_moved_name(record, old.as_ref());
        self.own().known.keep(record.clone(), durable);
        if self.is_related(peer) && old.as_ref().is_some_and(|old| old.name != record.name) {
            self.output(Output::PermitsChanged { peer: Some(peer) });
        }
        self.make_room(peer);

        debug!(peer = %peer.fmt_short(), seq = record.sequence.0, "record kept");
        if old.as_ref().is_some_and(|old| old.instance != record.instance) {
            info!(peer = %peer.fmt_short(), seq = record.sequence.0, "peer moved");
            if self.is_related(peer) && !record.is_retirement() {
                self.notify(Event::PeerMoved { peer, sequence: record.sequence });
            }
            self.emit(Change::PeerMoved(Box::new(record.clone())));
        }
        if let Some(old) = old.filter(|old| old.generation() < record.generation()) {
            self.on_new_key(record, old.generation() < record.epoch());
        }

        self.emit(Change::RecordAccepted { record: Box::new(record.clone()), from });
    }

    fn on_new_key(&mut self, record: &Record, was_stolen: bool) {
        let (peer, Some(certificate)) = (record.node_id(), record.certificate()) else { return };
        info!(peer = %peer.fmt_short(), "peer's key replaced");
        if self.is_related(peer) {
            self.audit_certificate(certificate, was_stolen);
            self.notify(Event::KeyChanged { peer, certificate: certificate.clone(), was_stolen });
        }
        self.emit(Change::KeyReplaced { record: Box::new(record.clone()), was_stolen });
    }

    /// Sends a retirement to every linked node, and applies it here.
    pub(crate) fn retire(&mut self, tombstone: Record) -> Outcome {
        if !tombstone.is_retirement() {
            return Err(Failure::Invalid("the record does not retire its identity".into()));
        }
        if let Err(error @ RecordError::FromTheFuture { .. }) = tombstone.check_lifetime(self.now) {
            return Err(Failure::Invalid(error.to_string()));
        }
        let best = self.connections.links.peers().filter_map(|p| self.connections.usable_link(p));
        let links: Vec<_> = best.map(|link| link.id).collect();
        for link in &links {
            self.send(*link, Message::Records(vec![tombstone.bytes().to_vec().into()]));
        }
        // A run that has retired itself has no further chance to tell anyone.
        if tombstone.node_id() != self.me || !links.is_empty() {
            self.emit(Change::record_found(tombstone));
        }
        Ok(Answer::Published { peers: links.len() })
    }

    fn make_room(&mut self, newest: NodeId) {
        let known = &self.directory.known;
        let is_cache_full = !self.settings.public && known.is_cache_full(RECORDS_CACHED_MAX);
        if !is_cache_full && !known.is_overfull() {
            return;
        }
        let links = &self.connections.links;
        // Without its record, a peer that has just said `Hello` would pass as unprotected.
        let linked = [newest].into_iter().chain(self.keys.held_peers()).chain(links.peers());
        let linked: BTreeSet<NodeId> = linked.collect();
        // A flood must not make this node forget the key of a peer that it or a neighbour uses.
        let watched = links.iter().flat_map(|link| link.watches.iter().copied());
        let is_protected = |peer: &NodeId| known.generation(*peer) > Generation::ROOT;
        let protected = linked.iter().copied().chain(watched).filter(is_protected);
        let mut related = self.related();
        related.extend(protected.take(self.links_max()));
        let gone = self.own().known.make_room(|peer| related.contains(&peer));
        if is_cache_full {
            // Short-lived callers must not push out the record of one that is still calling.
            let is_used = |peer| related.contains(&peer) || linked.contains(&peer);
            self.own().known.trim_cache(RECORDS_CACHED_MAX, is_used);
        }
        self.persist(gone.into_iter().map(Write::ForgetRecord).collect());
    }

    /// Forgets an ephemeral member, unless its record proves that a key or the identity has ended.
    fn forget_ephemeral(&mut self, peer: NodeId) {
        let record = self.directory.known.record(peer);
        let is_proof = record.is_some_and(|r| r.certificate().is_some() || r.is_withdrawn());
        if !is_proof && !self.settings.public && !self.is_related(peer) {
            self.own().known.forget(peer);
            self.persist(vec![Write::ForgetRecord(peer)]);
        }
    }

    /// Reports, once, that another identity has claimed a pinned name.
    fn watch_for_moved_name(&mut self, record: &Record, old: Option<&Record>) {
        let (Some(name), claimant) = (&record.name, record.node_id()) else { return };
        let Some(pinned) = self.directory.names.pins().get(name).copied() else { return };
        if pinned != claimant && old.is_none_or(|old| old.name.as_ref() != Some(name)) {
            self.notify(Event::NameMoved { name: name.clone(), pinned, claimant });
        }
    }
}

impl<P> Context<'_, P> {
    /// Returns the write that saves a peer's cached record. The caller must persist it.
    pub(crate) fn write_record_of(&mut self, peer: NodeId) -> Option<Write> {
        let known = &self.directory.known;
        let record = known.record(peer).filter(|_| !known.is_durable(peer))?.clone();
        self.emit(Change::RecordSaved(peer));
        Some(Write::Record(record))
    }

    /// Verifies a record from a link, and counts and reports a bad one. Returns `None` if it is
    /// already known. Our own record is accepted even if it has expired, because its sequence and
    /// floor still apply, and so is one that shows a later key.
    pub(crate) fn read_record(
        &mut self,
        link: LinkId,
        bytes: &[u8],
    ) -> Result<Option<Record>, RecordError> {
        let read = UnverifiedRecord::parse(bytes).and_then(|unverified| {
            let peer = unverified.claimed_node_id();
            if peer == self.me {
                unverified.verify_signature().map(Some)
            } else if self.directory.known.record(peer).is_some_and(|r| r.bytes() == bytes) {
                Ok(None)
            } else {
                let record = unverified.verify_signature()?;
                let has_later_key = record.generation() > self.directory.known.generation(peer);
                match record.check_lifetime(self.now) {
                    Err(RecordError::Expired { .. }) if has_later_key => Ok(Some(record)),
                    checked => checked.map(|()| Some(record)),
                }
            }
        });
        read.inspect_err(|error| {
            self.count_refused(error);
            debug!(link = link.0, %error, "record refused");
            // An expired or future-dated record may have been forwarded in good faith.
            if !matches!(error, RecordError::Expired { .. } | RecordError::FromTheFuture { .. }) {
                self.notify(Event::Misbehaviour { link, what: error.to_string() });
            }
        })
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
        *self.counters().records_refused.entry(reason).or_default() += 1;
    }
}
