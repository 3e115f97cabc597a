//! Other agents' references, either kept available or just cached.
//!
//! A keeper cannot change or extend a record. It finds the latest version and replicates it for
//! as long as it stands.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{Mono, NodeId, Now, PublicKey, Reference, Wall};
use minicbor::bytes::ByteVec;

use super::limits::{
    HEARD_PER_PEER_MAX, KEEPERS_MAX, KEPT_MAX, KEPT_PER_PEER_MAX, KNOWN_MAX, RESOLVED_MAX,
    SHOWN_PER_PEER_MAX, START_WAIT,
};
use super::own::first_name;
use super::table::Row;
use super::wire::{Announce, Query, Receipt, ReferenceMessage};
use super::{PeerRole, References, ReferencesOutput, Replication};
use crate::io::{
    Answer, Failure, Keep, KnownReference, ReferenceEvent, ReferenceKey, ReferenceView,
    ReferenceWrite, Slot, StoredReferences,
};

/// Another agent's reference.
pub(super) struct RemoteEntry {
    pub(super) known: KnownReference,
    /// The DHT key of its IPNS name.
    pub(super) point: Option<NodeId>,
    /// The time of the next refresh and announcement; `None` if it is only cached, or rests.
    pub(super) announce_at: Option<Mono>,
    pub(super) replication: Replication,
    pub(super) announced: BTreeMap<NodeId, Wall>,
    /// The expiry of the latest record held by a public neighbour.
    pub(super) held: Option<Wall>,
    /// On a public node, the sequence that each neighbour has announced.
    announcers: BTreeMap<NodeId, u64>,
    /// The peer whose cache quota this entry counts against.
    shown_by: Option<NodeId>,
    /// When the local user last resolved it. Peers cannot evict such entries.
    resolved: Option<Wall>,
    /// Whether it came from a trusted peer, which makes it eligible for gossip.
    pub(super) heard: bool,
    /// When it is next forwarded.
    pub(super) forward_at: Option<Mono>,
    pub(super) passed: Option<Mono>,
}

/// The lists of other agents' references.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RemoteGroup {
    /// By the time of the next announcement.
    Announcing,
    /// By the time of the next gossip.
    Forwarding,
    /// Those whose IPNS name has this DHT key.
    Point(NodeId),
    /// The kept ones that count against the limit.
    Counted,
    /// Those of them that this owner has asked for.
    AskedBy(NodeId),
    /// The kept ones that are withdrawn, by their arrival.
    Withdrawn,
    /// Those that count against this peer's cache quota.
    ShownBy(NodeId),
    /// Those that peers can evict, in that order.
    Evictable,
    /// Those that are stored only because they were resolved, by that time.
    Resolved,
    /// An owner's kept ones that do not rest, by sequence.
    Awake { owner: PublicKey, is_withdrawn: bool },
    /// An owner's that are not kept, by sequence.
    Cached { owner: PublicKey, is_withdrawn: bool },
}

impl Row for RemoteEntry {
    type Group = RemoteGroup;

    fn places(&self) -> Vec<(RemoteGroup, u64)> {
        let since = self.known.since.0;
        let mut places = vec![match (&self.known.kept, self.resolved) {
            (Some(_), _) if self.counted().is_some() => (RemoteGroup::Counted, 0),
            (Some(_), _) => (RemoteGroup::Withdrawn, since),
            (None, Some(at)) => (RemoteGroup::Resolved, at.0),
            // What strangers have shown goes first.
            (None, None) => (RemoteGroup::Evictable, (u64::from(self.heard) << 63) | since),
        }];
        places.extend(self.announce_at.map(|at| (RemoteGroup::Announcing, at.0)));
        places.extend(self.forward_at.map(|at| (RemoteGroup::Forwarding, at.0)));
        places.extend(self.point.map(|point| (RemoteGroup::Point(point), 0)));
        places.extend(self.shown_by.map(|peer| (RemoteGroup::ShownBy(peer), 0)));
        if let Some(Keep { key: ReferenceKey::Bound { owner, .. }, asked: true }) = self.counted() {
            places.push((RemoteGroup::AskedBy(*owner), 0));
        }
        places.extend(self.place_with_owner());
        places
    }
}

impl RemoteEntry {
    fn new(known: KnownReference) -> Self {
        let point = known.reference.as_ref().map(|r| r.record.name().point());
        Self {
            known,
            point,
            announce_at: None,
            replication: Replication::default(),
            announced: BTreeMap::new(),
            held: None,
            announcers: BTreeMap::new(),
            shown_by: None,
            resolved: None,
            heard: false,
            forward_at: None,
            passed: None,
        }
    }

    pub(super) fn is_resting(&self) -> bool {
        self.known.kept.is_some() && self.announce_at.is_none()
    }

    /// Returns why it is kept, if it counts against the limits.
    fn counted(&self) -> Option<&Keep> {
        let is_withdrawn = self.known.reference.as_ref().is_some_and(Reference::is_withdrawn);
        self.known.kept.as_ref().filter(|_| !is_withdrawn)
    }

    fn place_with_owner(&self) -> Option<(RemoteGroup, u64)> {
        let reference = self.known.reference.as_ref().filter(|_| !self.is_resting())?;
        let (owner, is_withdrawn) = (reference.binding.as_ref()?.owner, reference.is_withdrawn());
        let group = match self.known.kept {
            Some(_) => RemoteGroup::Awake { owner, is_withdrawn },
            None => RemoteGroup::Cached { owner, is_withdrawn },
        };
        Some((group, reference.record.sequence))
    }

    fn is_evictable(&self) -> bool {
        self.known.kept.is_none() && self.resolved.is_none()
    }

    pub(super) fn ends(&self) -> Wall {
        self.known.reference.as_ref().map_or(Wall(0), |r| r.record.ends())
    }

    pub(super) fn on_stored(&mut self, now: Now, replicas: usize, asked: usize, wait: Duration) {
        let next = self.replication.on_stored(now, (replicas, asked), self.ends(), wait);
        self.announce_at = self.announce_at.map(|at| next.unwrap_or(at));
    }

    pub(super) fn view(&self, now: Now) -> Option<ReferenceView> {
        let kept = self.known.kept.as_ref()?;
        let ends = self.known.reference.as_ref().map(|r| r.record.ends());
        Some(ReferenceView {
            key: kept.key.clone(),
            reference: self.known.reference.clone(),
            own: false,
            lifetime: ends.map_or(Duration::ZERO, |ends| ends.since(self.known.since)),
            keepers: Vec::new(),
            replicas: self.replication.replicas,
            // The keeper's own copy counts.
            outside: ends,
            next: self.announce_at.map(|at| now.wall.after(at.since(now.mono))),
            history: Vec::new(),
            away: None,
            in_grace_period: false,
            is_resting: self.is_resting(),
        })
    }
}

impl References {
    pub(super) fn restore(&mut self, stored: StoredReferences, now: Now) {
        self.restore_own(stored.own, now);
        let mut owners = BTreeMap::new();
        for known in stored.known {
            let kept = known.kept.is_some();
            if let Some(reference) = known.reference.as_ref().filter(|_| kept) {
                owners.entry(reference.signer()).or_insert_with(|| reference.clone());
            }
            let mut entry = RemoteEntry::new(known);
            entry.announce_at = kept.then(|| now.mono.after(START_WAIT));
            // Only kept and resolved references are persisted.
            entry.resolved = (!kept).then_some(entry.known.since);
            self.known.insert(entry.known.slot, entry);
        }
        for reference in owners.values() {
            self.rest_kept(reference);
        }
    }

    // ---- commands

    pub(super) fn keep(&mut self, now: Now, key: ReferenceKey) -> Result<Answer, Failure> {
        if matches!(&key, ReferenceKey::Bound { owner, .. } if *owner == self.me) {
            return Err(Failure::Myself);
        }
        let slot = key.slot();
        self.keep_slot(now, slot, Keep { key, asked: false })?;
        let view = self.known.get(&slot).and_then(|known| known.view(now));
        Ok(Answer::Reference(Box::new(view.expect("the reference was just marked as kept"))))
    }

    fn keep_slot(&mut self, now: Now, slot: Slot, keep: Keep) -> Result<(), Failure> {
        let kept = self.known.count(RemoteGroup::Counted);
        let known = self.known.get(&slot).map(|k| k.known.kept.clone());
        match known {
            Some(Some(before)) if !before.asked || keep.asked => return Ok(()),
            Some(Some(_)) => {}
            _ if kept >= KEPT_MAX => {
                return Err(Failure::Limit { what: "references kept for others", max: KEPT_MAX });
            }
            _ => {}
        }
        let empty = KnownReference { slot, reference: None, since: now.wall, kept: None };
        let entry = self.known.get_or_insert(slot, || RemoteEntry::new(empty));
        entry.known.kept = Some(keep);
        entry.shown_by = None;
        entry.announce_at = Some(now.mono);
        let write = ReferenceWrite::Known(Box::new(entry.known.clone()));
        if let Some(reference) = entry.known.reference.clone() {
            self.rest_kept(&reference);
        }
        self.persist(write);
        Ok(())
    }

    pub(super) fn stop_keeping(&mut self, now: Now, key: &ReferenceKey) -> Answer {
        let slot = key.slot();
        let Some(entry) = self.known.get_mut(&slot).filter(|k| k.known.kept.is_some()) else {
            return Answer::Done { changed: false };
        };
        entry.known.kept = None;
        entry.announce_at = None;
        let write = match entry.known.reference {
            // Retain the latest version to prevent rollback.
            Some(_) => ReferenceWrite::Known(Box::new(entry.known.clone())),
            None => {
                self.known.remove(&slot);
                ReferenceWrite::Forget(slot)
            }
        };
        self.persist(write);
        self.note_use(now, slot);
        Answer::Done { changed: true }
    }

    /// Accepts a verified record from a registry client or a delegate.
    pub(super) fn offer(&mut self, now: Now, reference: Reference) -> Answer {
        let slot = Slot::reference(&reference);
        if self.recover(now, &reference) {
            return Answer::Done { changed: true };
        }
        if self.is_own(&slot) {
            let before = self.newest(&slot);
            self.follow_delegate(now, &reference.record);
            return Answer::Done { changed: self.newest(&slot) != before };
        }
        let changed = self.remember(now, slot, &reference, None);
        self.merge_record(now, &reference.record);
        if changed {
            if let Some(known) = self.known.get_mut(&slot).filter(|_| reference.binding.is_some()) {
                known.schedule_forward(now, None);
            }
            self.put(now, reference);
        }
        Answer::Done { changed }
    }

    // ---- announcements from peers

    pub(super) fn on_announce(
        &mut self,
        now: Now,
        from: NodeId,
        role: PeerRole,
        announcement: &Announce,
    ) -> Option<Slot> {
        // An expired record is of interest only if this agent has signed it.
        let verified =
            Reference::verify_standing(&announcement.reference, now).ok().or_else(|| {
                let expired = Reference::verify_expired(&announcement.reference, now).ok();
                expired.filter(|it| it.signer() == self.me && !it.stands(now.wall))
            });
        let reference = match verified {
            Some(reference) if self.is_stolen(&reference) => return None,
            Some(reference) if self.recover(now, &reference) => return None,
            Some(reference) if role.trusted || self.public => reference,
            // A registry forwards the records that a delegate published to it.
            Some(reference) if self.is_own(&Slot::reference(&reference)) => reference,
            _ => {
                self.refused += 1;
                return None;
            }
        };

        let slot = Slot::reference(&reference);
        if self.is_own(&slot) {
            self.follow_delegate(now, &reference.record);
            return None;
        }

        let owner = reference.owner().map(|(owner, name)| (owner, name.clone()));
        if let Some((owner, name)) = owner
            && owner == from
            && announcement.keep == Some(true)
            && role.trusted
            && self.settings.keep_for_trusted
            && self.known.count(RemoteGroup::AskedBy(from)) < KEPT_PER_PEER_MAX
        {
            let key = ReferenceKey::Bound { owner, name };
            // At the limit, the reply reports that the reference was not stored.
            let _ = self.keep_slot(now, slot, Keep { key, asked: true });
        }

        let is_new = self.remember(now, slot, &reference, Some(from));
        if self.public {
            self.update_announcers(now, slot, from, reference.record.sequence);
        }
        let passes = is_new && self.gossips(role);
        let known = self.known.get_mut(&slot)?;
        if passes {
            known.schedule_forward(now, Some(from));
        }

        let (ends, keeps) = (known.ends(), known.known.kept.is_some());
        let stale = known.replication.stored < Some(ends);
        let held = Receipt { kind: slot.kind as u8, key: slot.key, ends, keeps };
        self.send(from, ReferenceMessage::Receipt(held));
        self.tick_gossip(now);

        if (is_new || stale) && self.public && !keeps {
            self.put(now, reference);
        }
        is_new.then_some(slot)
    }

    /// Sends the latest version to the neighbours that have announced an earlier one. So a keeper
    /// hears of a delegate's version, and of what it has missed, while the owner is away.
    fn update_announcers(&mut self, now: Now, slot: Slot, from: NodeId, sequence: u64) {
        let Some(entry) = self.known.get_mut(&slot) else { return };
        let latest = entry.known.reference.as_ref().map_or(0, |it| it.record.sequence);
        entry.announcers.retain(|peer, _| *peer != from && self.peers.contains_key(peer));
        if entry.announcers.len() < 2 * KEEPERS_MAX {
            entry.announcers.insert(from, sequence);
        }
        let behind: Vec<_> = entry.announcers.extract_if(.., |_, seen| *seen < latest).collect();
        for (peer, _) in behind {
            self.reply_with_known(now, peer, 0, slot);
        }
    }

    /// Caches a reference, persisting it if it is kept, and returns whether it was new.
    pub(super) fn remember(
        &mut self,
        now: Now,
        slot: Slot,
        reference: &Reference,
        from: Option<NodeId>,
    ) -> bool {
        if self.is_stolen(reference) || (!self.known.contains_key(&slot) && !self.make_room(from)) {
            return false;
        }
        let empty = KnownReference { slot, reference: None, since: now.wall, kept: None };
        let entry = self.known.get_or_insert(slot, || RemoteEntry::new(empty));
        if entry.is_evictable() {
            entry.shown_by = from.or(entry.shown_by);
        }
        self.adopt(now, slot, reference)
    }

    /// Frees a cache slot, or returns `false` if the peer has used its quota.
    fn make_room(&mut self, from: Option<NodeId>) -> bool {
        let trusted = from.and_then(|from| self.peers.get(&from)).is_some_and(|s| s.trusted);
        let share = if trusted { HEARD_PER_PEER_MAX } else { SHOWN_PER_PEER_MAX };
        if from.is_some_and(|from| self.known.count(RemoteGroup::ShownBy(from)) >= share) {
            return false;
        }
        for slot in self.known.surplus(RemoteGroup::Evictable, KNOWN_MAX - 1) {
            self.known.remove(&slot);
        }
        true
    }

    /// Marks a reference as resolved, evicting the least recently resolved one if necessary.
    pub(super) fn note_use(&mut self, now: Now, slot: Slot) -> bool {
        let Some(entry) = self.known.get_mut(&slot) else { return false };
        let first = entry.resolved.replace(now.wall).is_none();
        entry.shown_by = None;
        self.forget_known(self.known.surplus(RemoteGroup::Resolved, RESOLVED_MAX));
        first
    }

    /// Updates an existing entry and returns whether the reference was newer.
    pub(super) fn adopt(&mut self, now: Now, slot: Slot, reference: &Reference) -> bool {
        if self.is_stolen(reference) {
            return false;
        }
        let Some(entry) = self.known.get_mut(&slot) else { return false };
        let newer = |known: &Reference| reference.precedence(known).is_gt();
        if entry.known.reference.as_ref().is_some_and(|known| !newer(known)) {
            return false;
        }

        let before = entry.known.reference.as_ref().map(|r| r.record.sequence);
        entry.known.reference = Some(reference.clone());
        entry.announced.clear();
        entry.point = Some(reference.record.name().point());
        entry.known.since = now.wall;

        let kept = entry.known.kept.clone();
        if let Some(keep) = kept {
            let write = ReferenceWrite::Known(Box::new(entry.known.clone()));
            self.persist(write);
            let sequence = reference.record.sequence;
            if before != Some(sequence) {
                let event = ReferenceEvent::Moved { key: keep.key, sequence };
                self.outputs.push_back(ReferencesOutput::Notify(event));
            }
            if let Some(entry) = self.known.get_mut(&slot) {
                entry.announce_at = Some(now.mono);
            }
            self.rest_kept(reference);
            self.forget_known(self.known.surplus(RemoteGroup::Withdrawn, self.withdrawn_max));
        }

        true
    }

    /// Persists a resolved version so that older ones are rejected later.
    pub(super) fn note_resolved(&mut self, now: Now, slot: Slot, reference: &Reference) {
        let is_new = self.remember(now, slot, reference, None);
        let first = self.note_use(now, slot);
        if (is_new || first)
            && let Some(known) = self.known.get(&slot).filter(|k| k.known.kept.is_none())
        {
            let write = ReferenceWrite::Known(Box::new(known.known.clone()));
            self.persist(write);
        }
    }

    // ---- keeping alive

    pub(super) fn tick_kept(&mut self, now: Now) {
        let announce = self.settings.announce;
        for slot in self.known.up_to(RemoteGroup::Announcing, now.mono.0) {
            let Some(entry) = self.known.get_mut(&slot) else { continue };
            entry.announce_at = Some(now.mono.after(entry.replication.retry(announce)));
            if let Some(keep) = entry.known.kept.clone() {
                self.ask_owner(&keep.key);
            }
            self.find_by_both_names(slot);
        }
    }

    /// Stores a record in the DHT, which takes none that has expired.
    fn put(&mut self, now: Now, reference: Reference) {
        if reference.record.ends() > now.wall {
            self.outputs.push_back(ReferencesOutput::Put(Box::new(reference)));
        }
    }

    fn ask_owner(&mut self, key: &ReferenceKey) {
        let ReferenceKey::Bound { owner, .. } = key else { return };
        if self.peers.contains_key(owner) {
            let Slot { kind, key } = key.slot();
            let id = self.query_id();
            self.send(*owner, ReferenceMessage::Query(Query { id, kind: kind as u8, key }));
        }
    }

    /// Announces a kept reference after its DHT lookup has finished.
    pub(super) fn announce_kept(&mut self, now: Now, slot: Slot) {
        let kept = self.known.get(&slot).filter(|entry| entry.known.kept.is_some());
        let Some(reference) = kept.and_then(|entry| entry.known.reference.clone()) else { return };
        self.put(now, reference);
        let public = self.peers.iter().filter(|(_, s)| s.public).map(|(peer, _)| *peer);
        for peer in public.collect::<Vec<_>>() {
            self.send_kept(now, peer, slot);
        }
    }

    /// Announces the kept references that do not rest to a public node that has connected.
    pub(super) fn send_all_kept(&mut self, now: Now, peer: NodeId) {
        for slot in self.known.up_to(RemoteGroup::Announcing, u64::MAX) {
            self.send_kept(now, peer, slot);
        }
    }

    fn send_kept(&mut self, now: Now, peer: NodeId, slot: Slot) {
        let Some(entry) = self.known.get_mut(&slot) else { return };
        let Some(reference) = entry.known.reference.as_ref().filter(|it| it.stands(now.wall))
        else {
            return;
        };
        entry.announced.insert(peer, reference.record.ends());
        let announcement = Announce { reference: ByteVec::from(reference.to_bytes()), keep: None };
        self.send_paced(now, peer, ReferenceMessage::Announce(announcement));
    }

    /// Asks a reconnected owner for updates to the references kept for it.
    pub(super) fn ask_for_kept_of(&mut self, peer: NodeId) {
        let of_peer =
            |key: &ReferenceKey| matches!(key, ReferenceKey::Bound { owner, .. } if *owner == peer);
        let awake = self.known.group(RemoteGroup::Announcing).filter(|k| k.counted().is_some());
        let kept = awake.filter_map(|k| k.known.kept.as_ref().map(|k| &k.key));
        let keys: Vec<ReferenceKey> = kept.filter(|k| of_peer(k)).cloned().collect();
        keys.iter().for_each(|key| self.ask_owner(key));
    }

    /// Returns the IPNS name that a local reference has, or will have once published.
    #[must_use]
    pub fn ipns_name(&self, name: &homing_types::ReferenceName) -> homing_types::IpnsName {
        let own = self.own.get(name).map(|own| *own.stored.reference.record.name());
        own.unwrap_or_else(|| first_name(&self.key, name))
    }
}
