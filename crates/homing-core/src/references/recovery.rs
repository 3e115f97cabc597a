//! Gives an agent that has moved with only its key, or has been restored, its references back.
//!
//! Relays return what members have announced when the owner connects, and the shell offers what its
//! keepers have. The keys are derived from the identity, so the signed record is all that is needed.

use homing_types::{IpnsName, IpnsRecord, NodeId, Now, Reference, ReferenceName, Wall};
use minicbor::bytes::ByteVec;

use super::References;
use super::kept::RemoteGroup;
use super::limits::{GENERATIONS_SEARCHED, LIFETIME_LASTING, LIFETIME_MAX, RESOLVED_MAX};
use super::own::{PublishOptions, stored_lifetime};
use super::wire::{Announce, ReferenceMessage};
use crate::io::{OwnReference, ReferenceView, ReferenceWrite, Version};

impl References {
    /// Returns the date of this agent's latest version of a name, if an earlier host has published it.
    pub(crate) fn inherited(&self, name: &ReferenceName) -> Option<Wall> {
        let own = self.own.get(name)?;
        let published = Wall(own.stored.reference.record.sequence);
        let began = self.settings.stored_since;
        (own.is_recovered || published < began).then_some(published.min(began))
    }

    /// Describes one of this agent's references.
    #[must_use]
    pub fn own_view(&self, now: Now, name: &ReferenceName) -> Option<ReferenceView> {
        Some(self.own.get(name)?.view(self.me, name, now))
    }

    /// Lists the IPNS names that one of this agent's references has had, one for each withdrawal.
    #[must_use]
    pub fn ipns_names(&self, name: &ReferenceName) -> Vec<IpnsName> {
        let Some(latest) = self.own.get(name).map(|own| own.stored.generation) else {
            return Vec::new();
        };
        let generations = latest.saturating_sub(GENERATIONS_SEARCHED)..=latest;
        generations.map(|it| IpnsName::of(name.derive_key(&self.key, it).public())).collect()
    }

    /// Returns whether a record that supersedes `ours` dates from before this home. A sequence is
    /// the time of publication, except that IPFS tools add one.
    pub(super) fn predates_home(&self, record: &IpnsRecord, ours: &IpnsRecord) -> bool {
        (ours.sequence.saturating_add(2)..self.settings.stored_since.0).contains(&record.sequence)
    }

    /// Starts the history with a version that an earlier host has published. It is neither stored
    /// nor logged as new, but is the previous value of the next one.
    ///
    /// A delegate's versions are logged, though, since the earlier host may have been gone by then.
    pub(super) fn inherit_version(&mut self, now: Now, stored: &mut OwnReference) {
        stored.history.clear();
        let (record, owner) = (stored.reference.record.clone(), stored.reference.owner());
        let name = owner.map(|(_, name)| name.clone());
        let version = self.version(now, stored, &record.value_text(), true);
        let Some((name, trail)) = name.zip(record.trail()) else {
            return stored.history.push(version);
        };

        // A trail begins with the last version that the owner has signed, and so has logged.
        if let Some((sequence, value)) = trail.first().cloned() {
            stored.history.push(Version { sequence, value, ..version.clone() });
        }
        self.log_trail(&name, stored, trail, &version);
        let previous = trail.last().map(|(_, value)| value.clone());
        self.log_version(&name, stored, Version { previous, ..version });
    }

    /// Returns whether there are so many references that some may have been dropped for others.
    pub(crate) fn may_have_evicted(&self) -> bool {
        self.known.count(RemoteGroup::Resolved) >= RESOLVED_MAX
    }

    /// Takes a reference back if this identity has bound it, and returns whether it has.
    pub(super) fn recover(&mut self, now: Now, reference: &Reference) -> bool {
        let Some((owner, name)) = reference.owner() else { return false };
        let Some(binding) = reference.binding.as_ref().filter(|_| owner == self.me) else {
            return false;
        };

        let rank = |it: &Reference| it.binding.as_ref().map(|b| (b.generation(), b.sequence));
        let is_wanted = match self.own.get(name) {
            Some(own) if own.is_recovered => {
                own.stored.reference.binding != reference.binding
                    && reference.precedence(&own.stored.reference).is_gt()
            }
            Some(own) => rank(reference) > rank(&own.stored.reference),
            None => reference.is_withdrawn() || self.has_room_for_own(),
        };
        if !is_wanted || self.is_stolen(reference) || reference.generation() > self.key.generation()
        {
            return false;
        }

        // The record does not say from which generation its key was derived, so that is searched
        // for.
        let has_key =
            |generation: &u32| name.derive_key(&self.key, *generation).public() == binding.key;
        let Some(generation) = (0..GENERATIONS_SEARCHED).find(has_key) else { return false };

        // The record does not say how long it was meant to last, only how long it still does.
        let left = reference.record.ends().since(now.wall);
        let lifetime = if reference.is_withdrawn() {
            self.settings.lifetime
        } else if reference.is_lasting() {
            LIFETIME_LASTING
        } else {
            stored_lifetime(self.settings.lifetime.max(left).min(LIFETIME_MAX))
        };
        let stored = OwnReference {
            generation,
            lifetime,
            ttl: reference.record.ttl.min(lifetime),
            keepers: Vec::new(),
            reference: reference.clone(),
            history: Vec::new(),
        };

        if let Some(own) = self.own.get(name).filter(|own| !own.is_recovered) {
            self.catch_up(now, name, own.stored.clone(), stored);
            return true;
        }

        let Some(mut stored) = self.take_over(now, name, stored) else { return false };
        self.inherit_version(now, &mut stored);
        self.commit_own(now, name, stored, None);
        if let Some(own) = self.own.get_mut(name) {
            own.is_recovered = true;
        }
        true
    }

    /// Follows a withdrawal or a new start that this home has missed, as after a restore.
    ///
    /// Keepers refuse every version under the earlier binding, so the later one has to be taken. A
    /// thief could have signed it, so it is treated like a delegate's version: the history stays,
    /// and so does the date of the version to which the reference returns after a theft.
    fn catch_up(&mut self, now: Now, name: &ReferenceName, old: OwnReference, new: OwnReference) {
        let is_later = |it: &&Version| {
            // Only this agent's own versions are noted at the time that their sequence gives.
            !it.withdrawn && it.at.0 == it.sequence && it.sequence > new.reference.record.sequence
        };
        let saved_since = old.history.last().filter(is_later).map(|it| it.value.clone());
        let mut stored = OwnReference { keepers: old.keepers, history: old.history, ..new };
        if let Some(binding) = old.reference.binding.filter(|_| self.key.certificate().is_some()) {
            self.date_binding(&mut stored.reference, binding.issued);
        }
        let version = self.version(now, &stored, &stored.reference.record.value_text(), true);
        self.commit_own(now, name, stored, Some(version));
        if let Some(value) = saved_since {
            let options = PublishOptions { lifetime: None, ttl: None, keepers: None, adopts: None };
            if let Err(error) = self.publish(now, name.clone(), value, options) {
                tracing::warn!(%name, ?error, "cannot publish the latest version again");
            }
        }
    }

    /// Handles an announcement that a fleet's member has made to this public node, and stores it.
    ///
    /// If a restart lost it, a new host would find no checkpoint, or take an earlier one for the latest.
    pub fn handle_members_announcement(&mut self, now: Now, from: NodeId, announcement: &Announce) {
        let role = self.peers.get(&from).copied();
        let slot = role.and_then(|role| self.on_announce(now, from, role, announcement));
        self.due = self.soonest();
        let Some(known) = slot.and_then(|slot| self.known.get(&slot)).map(|it| it.known.clone())
        else {
            return;
        };
        // A kept reference has been stored already.
        let bound = known.reference.as_ref().filter(|it| it.binding.is_some());
        let Some(reference) = bound.filter(|_| known.kept.is_none()) else { return };
        let surplus = self.surplus_of_owner(reference);
        self.note_use(now, known.slot);
        self.persist(ReferenceWrite::Known(Box::new(known)));
        self.forget_known(surplus);
    }

    /// Sends a peer its own references, which it may have lost. It renews those that have expired.
    pub(super) fn return_references(&mut self, now: Now, peer: NodeId) {
        let known = self.known.values().filter(|entry| !entry.is_resting());
        let known = known.filter_map(|entry| entry.known.reference.as_ref());
        let owned = known.filter(|it| it.owner().is_some_and(|(owner, _)| owner == peer));
        let mut owned: Vec<_> = owned.collect();
        owned.sort_by_key(|it| (it.is_withdrawn(), std::cmp::Reverse(it.record.sequence)));
        // It asks for older ones by name.
        let live = owned.partition_point(|reference| !reference.is_withdrawn());
        owned.drain(live.min(super::limits::BACKLOG_MAX - super::limits::REPEATED_MAX)..live);
        for bytes in owned.into_iter().map(Reference::to_bytes).collect::<Vec<_>>() {
            let announcement = Announce { reference: ByteVec::from(bytes), keep: None };
            self.send_paced(now, peer, ReferenceMessage::Announce(announcement));
        }
    }
}
