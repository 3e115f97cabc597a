//! Publishes, renews, withdraws and announces this agent's references.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::ipns::{IpnsContent, validity_text};
use homing_types::limits::IPNS_VALUE_BYTES_MAX;
use homing_types::reference::{Binding, EMPTY_PATH};
use homing_types::{IdentityKey, IpnsName, Mono, NodeId, Now, Reference, ReferenceName, Seq, Wall};
use minicbor::bytes::ByteVec;

use super::gossip::update;
use super::limits::{
    AWAY_SHARE, HISTORY_MAX, KEEPERS_MAX, LIFETIME_LASTING, LIFETIME_MAX, LIFETIME_MIN, OWN_MAX,
    SETTLE_TIME, START_WAIT, TTL_DEFAULT,
};
use super::merge::ipns_slot;
use super::table::Row;
use super::wire::{Announce, Receipt, ReferenceMessage};
use super::{References, ReferencesOutput, Replication};
use crate::io::{
    Answer, Failure, OwnReference, ReferenceEvent, ReferenceKey, ReferenceView, ReferenceWrite,
    Slot, Version,
};

/// Optional settings for a publication; `None` keeps the previous value or the default.
pub(super) struct PublishOptions {
    pub(super) lifetime: Option<Duration>,
    pub(super) ttl: Option<Duration>,
    pub(super) keepers: Option<Vec<NodeId>>,
    pub(super) adopts: Option<Seq>,
}

/// A reference owned by this agent.
pub(super) struct OwnEntry {
    pub(super) stored: OwnReference,
    /// The time of the next renewal; `None` if it is withdrawn.
    pub(super) renew_at: Option<Mono>,
    /// The time of the next announcement; `None` for an expired tombstone.
    pub(super) announce_at: Option<Mono>,
    pub(super) replication: Replication,
    /// The expiry of the record last sent to each connected peer.
    pub(super) announced: BTreeMap<NodeId, Wall>,
    /// The latest receipt from each peer.
    pub(super) held: BTreeMap<NodeId, Receipt>,
    /// How long it had gone without renewal at the last startup.
    away: Option<Duration>,
    /// When it was created or loaded.
    since: Mono,
    /// Whether it came back from another node in this run, and has not been published since.
    pub(super) is_recovered: bool,
    pub(super) is_resting: bool,
    /// Whether it rests, and no relay has been sent its latest renewal.
    is_unsent: bool,
}

/// The lists of this agent's references.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OwnGroup {
    /// By the time of the next renewal or announcement.
    Due,
    /// By sequence.
    All { is_withdrawn: bool },
    /// Those that do not rest, by sequence.
    Awake { is_withdrawn: bool },
}

impl Row for OwnEntry {
    type Group = OwnGroup;

    fn places(&self) -> Vec<(OwnGroup, u64)> {
        let reference = &self.stored.reference;
        let (is_withdrawn, sequence) = (reference.is_withdrawn(), reference.record.sequence);
        let deadline = self.renew_at.into_iter().chain(self.announce_at).min();
        let mut places = vec![(OwnGroup::All { is_withdrawn }, sequence)];
        places.extend((!self.is_resting).then_some((OwnGroup::Awake { is_withdrawn }, sequence)));
        places.extend(deadline.map(|at| (OwnGroup::Due, at.0)));
        places
    }
}

impl OwnEntry {
    fn new(stored: OwnReference, since: Mono) -> Self {
        Self {
            since,
            stored,
            renew_at: None,
            announce_at: None,
            replication: Replication::default(),
            announced: BTreeMap::new(),
            held: BTreeMap::new(),
            away: None,
            is_recovered: false,
            is_resting: false,
            is_unsent: false,
        }
    }

    fn ends(&self) -> Wall {
        self.stored.reference.record.ends()
    }

    pub(super) fn on_stored(&mut self, now: Now, replicas: usize, asked: usize, wait: Duration) {
        let next = self.replication.on_stored(now, (replicas, asked), self.ends(), wait);
        self.announce_at = self.announce_at.map(|at| next.unwrap_or(at));
    }

    /// Returns the expiry of the latest record held by another node.
    fn outside(&self) -> Option<Wall> {
        self.held.values().map(|h| h.ends).chain(self.replication.stored).max()
    }

    pub(super) fn view(&self, me: NodeId, name: &ReferenceName, now: Now) -> ReferenceView {
        let holds = |peer: &NodeId| self.held.get(peer).filter(|h| h.keeps).map(|h| h.ends);
        let keepers = self.stored.keepers.iter().map(|peer| (*peer, holds(peer)));
        let next = self.renew_at.or(self.announce_at);
        ReferenceView {
            key: ReferenceKey::Bound { owner: me, name: name.clone() },
            reference: Some(self.stored.reference.clone()),
            own: true,
            lifetime: self.stored.lifetime,
            keepers: keepers.collect(),
            replicas: self.replication.replicas,
            outside: self.outside(),
            next: next.map(|at| now.wall.after(at.since(now.mono))),
            history: self.stored.history.clone(),
            in_grace_period: self.outside().is_none() && now.mono.since(self.since) < SETTLE_TIME,
            is_resting: self.is_resting,
            away: self.away.filter(|_| !self.is_resting && !self.held.values().any(|h| h.keeps)),
        }
    }
}

impl OwnReference {
    pub(super) fn is_lasting(&self) -> bool {
        self.lifetime == LIFETIME_LASTING
    }

    fn slots(&self) -> [Slot; 2] {
        [Slot::reference(&self.reference), ipns_slot(&self.reference)]
    }

    fn values(&self) -> impl Iterator<Item = String> {
        let earlier = self.history.iter().map(|version| version.value.clone());
        earlier.chain([self.reference.record.value_text()])
    }
}

impl References {
    pub(super) fn has_room_for_own(&self) -> bool {
        self.own.count(OwnGroup::All { is_withdrawn: false }) < OWN_MAX
    }

    /// Makes the slots and values of a reference lead to its name, before it replaces the earlier one.
    fn index_own(&mut self, name: &ReferenceName, stored: &OwnReference) {
        self.unindex_own(name);
        self.own_slots.extend(stored.slots().map(|slot| (slot, name.clone())));
        for value in stored.values() {
            self.own_values.entry(value).or_default().insert(name.clone());
        }
    }

    pub(super) fn unindex_own(&mut self, name: &ReferenceName) {
        let Some(own) = self.own.get(name) else { return };
        for slot in own.stored.slots() {
            self.own_slots.remove(&slot);
        }
        for value in own.stored.values() {
            let Some(names) = self.own_values.get_mut(&value) else { continue };
            names.remove(name);
            if names.is_empty() {
                self.own_values.remove(&value);
            }
        }
    }

    pub(super) fn publish(
        &mut self,
        now: Now,
        name: ReferenceName,
        value: String,
        options: PublishOptions,
    ) -> Result<Answer, Failure> {
        let before = self.own.get(&name).map(|own| own.stored.clone());
        let fresh = before.as_ref().is_none_or(|b| b.reference.is_withdrawn());
        if fresh && !self.has_room_for_own() {
            return Err(Failure::Limit { what: "references that are not withdrawn", max: OWN_MAX });
        }
        let usual = before.as_ref().map_or(self.settings.lifetime, |b| b.lifetime);
        let lifetime = options.lifetime.map_or(usual, stored_lifetime);
        // A default TTL is clamped; only an explicit one can be rejected.
        let usual_ttl = before.as_ref().map_or(TTL_DEFAULT, |b| b.ttl).min(lifetime);
        let ttl = options.ttl.unwrap_or(usual_ttl);
        let keepers = options.keepers.or_else(|| before.as_ref().map(|b| b.keepers.clone()));
        let mut keepers = keepers.unwrap_or_default();
        keepers.retain(|peer| *peer != self.me);
        keepers.sort();
        keepers.dedup();
        check(&value, lifetime, ttl, &keepers)?;

        let same = |b: &&OwnReference| b.reference.record.value == value.as_bytes();
        let unchanged = !fresh && before.as_ref().is_some_and(|b| same(&b));
        let generation = before.as_ref().map_or(0, |b| b.generation + u32::from(fresh));
        let sequence = match &before {
            Some(b) if unchanged => b.reference.record.sequence,
            Some(b) if !fresh => next_sequence(now, &b.reference),
            // The current time exceeds any sequence published before the store was lost.
            _ => now.wall.0,
        };
        let key = name.derive_key(&self.key, generation);
        let bound = before.as_ref().filter(|_| !fresh).and_then(|b| b.reference.binding.clone());
        let old = before.as_ref().and_then(|b| b.reference.binding.as_ref().map(|b| b.sequence));
        let binding = match (bound, options.adopts) {
            (Some(bound), None) => bound,
            (_, adopts) => {
                let binding = self.binding(now, &name, &key, old.max(adopts));
                Binding { adopted: adopts.map(|_| true), ..binding }.sign(&self.key)
            }
        };
        let content = content(&value, sequence, now.wall.after(lifetime), ttl);
        let record = content
            .sign_marked(&key, Some(lifetime == LIFETIME_LASTING))
            .map_err(|e| Failure::Invalid(e.to_string()))?;
        let reference = Reference { record, binding: Some(binding) };
        let history = before.map_or(Vec::new(), |b| b.history);
        let mut stored = OwnReference { generation, lifetime, ttl, keepers, reference, history };
        let version = (!unchanged).then(|| self.version(now, &stored, &value, fresh));
        if self.key.certificate().is_some() {
            let published = version.as_ref().or(stored.history.last()).map_or(now.wall, |v| v.at);
            self.date_binding(&mut stored.reference, published.min(now.wall));
        }
        self.commit_own(now, &name, stored, version);
        if let Some(own) = self.own.get_mut(&name) {
            own.is_recovered = false;
        }
        self.own_answer(now, &name)
    }

    /// Prepares a binding for `name` that is newer than `old`.
    pub(super) fn binding(
        &self,
        now: Now,
        name: &ReferenceName,
        key: &IdentityKey,
        old: Option<Seq>,
    ) -> Binding {
        Binding {
            owner: self.key.public(),
            name: name.clone(),
            key: key.public(),
            sequence: Seq(old.map_or(0, |old| old.0.saturating_add(1)).max(now.wall.0)),
            issued: now.wall,
            withdrawn: None,
            adopted: None,
        }
    }

    pub(super) fn version(
        &self,
        now: Now,
        stored: &OwnReference,
        value: &str,
        first: bool,
    ) -> Version {
        let last = stored.history.last().filter(|v| !first || !v.withdrawn);
        Version {
            sequence: stored.reference.record.sequence,
            value: value.to_owned(),
            previous: last.map(|v| v.value.clone()),
            at: now.wall,
            ipns: *stored.reference.record.name(),
            withdrawn: stored.reference.is_withdrawn(),
        }
    }

    /// Persists a signed record, then announces it.
    pub(super) fn commit_own(
        &mut self,
        now: Now,
        name: &ReferenceName,
        mut stored: OwnReference,
        version: Option<Version>,
    ) {
        let has_returned = version.is_none() && !self.own.contains_key(name);
        let renew = self.renew_after(now, &stored);
        if let Some(version) = &version {
            stored.history.push(version.clone());
            let over = stored.history.len().saturating_sub(HISTORY_MAX);
            stored.history.drain(..over);
        }

        self.persist(ReferenceWrite::Own(Box::new(stored.clone())));
        let event = match version {
            Some(version) => {
                let write =
                    ReferenceWrite::Version { name: name.clone(), version: version.clone() };
                self.persist(write);
                let reference = Box::new(stored.reference.clone());
                ReferenceEvent::Updated { name: name.clone(), version, reference }
            }
            None => {
                let ends = stored.reference.record.ends();
                ReferenceEvent::Renewed { name: name.clone(), ends }
            }
        };
        self.outputs.push_back(ReferencesOutput::Notify(event));

        self.index_own(name, &stored);
        let own = self.own.get_or_insert(name.clone(), || OwnEntry::new(stored.clone(), now.mono));
        if own.stored.generation != stored.generation {
            // A new generation has another key, so what peers hold of the old one does not count.
            own.replication = Replication::default();
            own.held.clear();
        }
        own.stored = stored;
        own.renew_at = renew;
        own.announced.clear();
        own.is_resting = false;
        own.announce_at = Some(now.mono);

        self.rest_own(now);
        self.forget_own_withdrawals(name);

        // References come back by the hundred, and are then announced in turn.
        if !has_returned {
            self.announce_own(now, name);
        }
    }

    /// Loads saved references and schedules overdue renewals right away.
    pub(super) fn restore_own(&mut self, stored: Vec<OwnReference>, now: Now) {
        for reference in stored {
            let Some((owner, name)) = reference.reference.owner() else { continue };
            if owner != self.me {
                continue;
            }
            let name = name.clone();
            let Some(mut reference) = self.take_over(now, &name, reference) else { continue };
            if reference.history.is_empty() {
                self.inherit_version(now, &mut reference);
            }
            self.index_own(&name, &reference);
            let renew_at =
                self.renew_after(now, &reference).map(|at| at.max(now.mono.after(START_WAIT)));
            let over = reference.reference.record.ends() <= now.wall;
            let mut own = OwnEntry::new(reference, now.mono);
            let gone = own.stored.reference.is_withdrawn() && over;
            own.announce_at = (!gone).then(|| now.mono.after(START_WAIT));
            own.renew_at = renew_at;
            let (age, usual) = (own.stored.age(now), own.stored.renewal_interval(&self.settings));
            own.away = (age > AWAY_SHARE * usual && renew_at.is_some()).then_some(age);
            self.own.insert(name, own);
        }
        self.rest_own(now);
    }

    pub(super) fn renew_now(&mut self, now: Now, name: &ReferenceName) -> Result<Answer, Failure> {
        let own = self.own.get(name).ok_or_else(|| unknown(name))?;
        if own.stored.reference.is_withdrawn() {
            return Err(Failure::ReferenceOver { what: name.to_string(), ends: None });
        }
        self.renew_record(now, name);
        self.own_answer(now, name)
    }

    /// Signs the same value and sequence with a later expiry (IPNS specification, "Record
    /// Selection").
    fn renew_record(&mut self, now: Now, name: &ReferenceName) {
        let Some(own) = self.own.get(name) else { return };
        let mut stored = own.stored.clone();
        let record = &stored.reference.record;
        let key = name.derive_key(&self.key, stored.generation);
        // A clock that was set back must not make the newer record lose.
        let ends = now.wall.after(stored.lifetime).max(Wall(record.ends().0 + 1));
        let content =
            IpnsContent { validity: validity_text(ends), ttl: stored.ttl, ..(**record).clone() };
        match content.sign_marked(&key, Some(stored.is_lasting())) {
            Ok(record) => stored.reference.record = record,
            Err(error) => return tracing::warn!(%name, %error, "cannot renew a reference"),
        }
        self.commit_own(now, name, stored, None);
    }

    pub(super) fn withdraw(&mut self, now: Now, name: &ReferenceName) -> Result<Answer, Failure> {
        let own = self.own.get(name).ok_or_else(|| unknown(name))?;
        let mut stored = own.stored.clone();
        if stored.reference.is_withdrawn() {
            return self.own_answer(now, name);
        }
        let key = name.derive_key(&self.key, stored.generation);
        let old = stored.reference.binding.as_ref().map(|b| b.sequence);
        let record = &stored.reference.record;
        // The tombstone must outlive all earlier records.
        let ends = now.wall.after(stored.lifetime).max(Wall(record.ends().0 + 1));
        let sequence = next_sequence(now, &stored.reference);
        let content = content(EMPTY_PATH, sequence, ends, stored.ttl);
        let record = content.sign(&key).map_err(|e| Failure::Invalid(e.to_string()))?;
        let adopted = stored.reference.binding.as_ref().and_then(|it| it.adopted);
        let binding =
            Binding { withdrawn: Some(true), adopted, ..self.binding(now, name, &key, old) };
        let binding = binding.sign(&self.key);
        stored.reference = Reference { record, binding: Some(binding) };
        let version = self.version(now, &stored, EMPTY_PATH, false);
        self.commit_own(now, name, stored, Some(version));
        self.own_answer(now, name)
    }

    fn own_answer(&self, now: Now, name: &ReferenceName) -> Result<Answer, Failure> {
        let own = self.own.get(name).ok_or_else(|| unknown(name))?;
        Ok(Answer::Reference(Box::new(own.view(self.me, name, now))))
    }

    pub(super) fn tick_own(&mut self, now: Now) {
        let due = |at: Option<Mono>| at.is_some_and(|at| at <= now.mono);
        let mut names = self.own.up_to(OwnGroup::Due, now.mono.0);
        for name in &names {
            if self.own.get(name).is_some_and(|own| due(own.renew_at)) {
                self.renew_record(now, name);
            }
        }
        names.retain(|name| self.own.get(name).is_some_and(|own| due(own.announce_at)));
        for name in &names {
            self.announce_own(now, name);
            // A delegate that is not our peer may have published in the meantime.
            let slot = self.own.get(name).map(|own| Slot::reference(&own.stored.reference));
            slot.into_iter().for_each(|slot| self.find_by_both_names(slot));
        }
    }

    /// Announces a reference to keepers, public neighbours, trusted peers and the DHT.
    fn announce_own(&mut self, now: Now, name: &ReferenceName) {
        let announce = self.settings.announce;
        let Some(own) = self.own.get_mut(name) else { return };
        if own.ends() <= now.wall {
            own.announce_at = None;
            return;
        }
        if own.is_resting {
            // Its IPNS name resolves only while relays have a record that has not expired.
            (own.announce_at, own.is_unsent) = (None, true);
            let relays: Vec<_> =
                self.peers.iter().filter(|(_, role)| role.public).map(|(id, _)| *id).collect();
            return relays.into_iter().for_each(|relay| self.send_own(now, relay, name));
        }
        own.announce_at = Some(now.mono.after(own.replication.retry(announce)));
        // Peers that only gossip already have the reference.
        let (all, keepers) = (&self.peers, &own.stored.keepers);
        own.announced.retain(|p, _| !keepers.contains(p) && all.get(p).is_some_and(|s| !s.public));
        let reference = own.stored.reference.clone();
        let peers: Vec<NodeId> = self.peers.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.send_own(now, peer, name));
        self.outputs.push_back(ReferencesOutput::Put(Box::new(reference)));
    }

    /// Sends the newest references to a peer that has connected.
    pub(super) fn send_all_own(&mut self, now: Now, peer: NodeId) {
        let is_relay = self.peers.get(&peer).is_some_and(|role| role.public);
        let current = |own: &OwnEntry| {
            (!own.is_resting || (is_relay && own.is_unsent))
                && own.stored.reference.stands(now.wall)
        };
        let names: Vec<_> =
            self.own.iter().filter(|(_, o)| current(o)).map(|(n, _)| n.clone()).collect();
        names.iter().for_each(|name| self.send_own(now, peer, name));
    }

    fn send_own(&mut self, now: Now, peer: NodeId, name: &ReferenceName) {
        let Some(role) = self.peers.get(&peer).copied() else { return };
        let gossips = self.gossips(role);
        let Some(own) = self.own.get_mut(name) else { return };
        let keep = role.trusted && own.stored.keepers.contains(&peer);
        let ends = own.ends();
        let may = keep || role.public || gossips;
        if !may || own.announced.get(&peer) == Some(&ends) {
            return;
        }
        own.announced.insert(peer, ends);
        own.is_unsent &= !role.public;
        if !(keep || role.public) {
            let note = update(&own.stored.reference);
            return self.send_paced(now, peer, note);
        }
        let reference = ByteVec::from(own.stored.reference.to_bytes());
        self.send_paced(
            now,
            peer,
            ReferenceMessage::Announce(Announce { reference, keep: keep.then_some(true) }),
        );
    }

    /// Handles a peer's receipt for an announcement.
    pub(super) fn on_receipt(&mut self, now: Now, from: NodeId, held: Receipt) {
        let wait = self.jitter(self.settings.announce);
        let slot = super::wire::slot(held.kind, held.key);
        let name = slot.and_then(|slot| self.own_slots.get(&slot));
        if let Some(own) = name.and_then(|name| self.own.get_mut(name)) {
            // Ignore receipts for records that were never sent to this peer.
            if own.announced.get(&from) != Some(&held.ends) {
                self.refused += 1;
                return;
            }
            if held.ends >= own.ends() && own.announce_at.is_some() {
                own.announce_at = Some(now.mono.after(wait));
                own.replication.backoff = Duration::ZERO;
            }
            let known = own.held.contains_key(&from) || own.held.len() < 4 * KEEPERS_MAX;
            if known {
                own.held.insert(from, held);
            }
        } else if let Some(known) = slot.and_then(|slot| self.known.get_mut(&slot)) {
            known.held = known.held.max(Some(held.ends));
            if held.ends == known.ends() && known.announced.get(&from) == Some(&held.ends) {
                known.announce_at = known.announce_at.map(|_| now.mono.after(wait));
            }
        }
    }
}

/// Returns the lifetime to store for a publisher's choice, in which zero means none.
///
/// Exactly the default means none in the store, so what 0.3.0 has published with it lasts too.
pub(super) fn stored_lifetime(chosen: Duration) -> Duration {
    if chosen.is_zero() {
        return LIFETIME_LASTING;
    }
    chosen.saturating_add(Duration::from_millis(u64::from(chosen == LIFETIME_LASTING)))
}

/// Returns the next sequence, using the clock to exceed any version from a delegate.
fn next_sequence(now: Now, reference: &Reference) -> u64 {
    reference.record.sequence.saturating_add(1).max(now.wall.0)
}

pub(super) fn content(value: &str, sequence: u64, ends: Wall, ttl: Duration) -> IpnsContent {
    IpnsContent { value: value.into(), sequence, validity: validity_text(ends), ttl }
}

fn unknown(name: &ReferenceName) -> Failure {
    Failure::NotFound { what: format!("a reference `{name}` of this agent"), asked: 0 }
}

/// Checks a record's lifetime and TTL.
///
/// # Errors
/// The rule that they break.
pub fn check_times(lifetime: Duration, ttl: Duration) -> Result<(), &'static str> {
    if !(LIFETIME_MIN..=LIFETIME_MAX).contains(&lifetime) {
        return Err("the lifetime must be between 30 seconds and 366 days");
    }
    if ttl > lifetime { Err("the TTL must not exceed the lifetime") } else { Ok(()) }
}

pub(super) fn check(
    value: &str,
    lifetime: Duration,
    ttl: Duration,
    keepers: &[NodeId],
) -> Result<(), Failure> {
    let bad = value.len() > IPNS_VALUE_BYTES_MAX || value.chars().any(char::is_control);
    if bad || !value.starts_with('/') {
        let why =
            format!("the value must be a content path of at most {IPNS_VALUE_BYTES_MAX} bytes");
        return Err(Failure::Invalid(why));
    }
    check_times(lifetime, ttl).map_err(|why| Failure::Invalid(why.into()))?;
    if keepers.len() > KEEPERS_MAX {
        return Err(Failure::Limit { what: "keepers of one reference", max: KEEPERS_MAX });
    }
    Ok(())
}

/// Returns the IPNS name that `identity` uses for `name` in its first generation.
#[must_use]
pub(super) fn first_name(identity: &IdentityKey, name: &ReferenceName) -> IpnsName {
    IpnsName::of(name.derive_key(identity, 0).public())
}
