//! Carries this agent's references over to a new working key, and refuses those of stolen keys.
//!
//! A thief has the reference keys, so the owner adopts his values like those of a delegate. A
//! working key therefore gives its binding the date of the version that it has published itself,
//! and after a theft the reference returns to that version.

use std::collections::BTreeSet;

use homing_types::reference::{Binding, EMPTY_PATH};
use homing_types::{Generation, NodeId, Now, Reference, ReferenceName, Wall};

use super::References;
use super::own::content;
use crate::io::{OwnReference, ReferenceWrite};

impl References {
    /// Drops what the owner's keys before `epoch` have bound, and refuses it from then on.
    pub(crate) fn note_epoch(&mut self, owner: NodeId, epoch: Generation) {
        if epoch <= self.epochs.get(&owner).copied().unwrap_or_default() {
            return;
        }
        self.epochs.insert(owner, epoch);
        let known = self.known.values().map(|entry| &entry.known);
        let stolen = known.filter(|k| k.reference.as_ref().is_some_and(|r| self.is_stolen(r)));
        for slot in stolen.map(|known| known.slot).collect::<Vec<_>>() {
            if let Some(entry) = self.known.get_mut(&slot).filter(|e| e.known.kept.is_some()) {
                (entry.known.reference, entry.point) = (None, None);
                let write = ReferenceWrite::Known(Box::new(entry.known.clone()));
                self.persist(write);
            } else {
                self.known.remove(&slot);
                self.persist(ReferenceWrite::Forget(slot));
            }
        }
    }

    /// Counts the owners that are known to have had a key stolen.
    pub(crate) fn thefts(&self) -> usize {
        self.epochs.len()
    }

    pub(crate) fn retain_thefts(&mut self, owners: &BTreeSet<NodeId>) {
        self.epochs.retain(|owner, _| owners.contains(owner));
    }

    pub(super) fn is_stolen(&self, reference: &Reference) -> bool {
        let epoch = reference.owner().and_then(|(owner, _)| {
            if owner == self.me { Some(self.key.epoch()) } else { self.epochs.get(&owner).copied() }
        });
        epoch.is_some_and(|epoch| reference.generation() < epoch)
    }

    /// Signs the binding with the date of the latest version that this agent has published.
    pub(super) fn date_binding(&self, reference: &mut Reference, issued: Wall) {
        if let Some(binding) = &mut reference.binding {
            *binding = Binding { issued, ..Binding::clone(binding) }.sign(&self.key);
        }
    }

    /// Binds a stored reference again if an earlier key of this agent has bound it.
    ///
    /// Returns `None` if no value is known to be the owner's. A withdrawal would delete the copies.
    pub(super) fn take_over(
        &mut self,
        now: Now,
        name: &ReferenceName,
        mut own: OwnReference,
    ) -> Option<OwnReference> {
        let is_earlier = own.reference.generation() < self.key.generation();
        let Some(old) = own.reference.binding.as_ref().filter(|_| is_earlier) else {
            return Some(own);
        };

        let unprotected = own.history.last().filter(|_| old.generation() == Generation::ROOT);
        let published = unprotected.map_or(old.issued, |version| version.at);
        let key = name.derive_key(&self.key, own.generation);

        // If the reference key has stayed the same, its record is still valid, and only the binding
        // is signed again.
        if old.key == key.public() {
            self.date_binding(&mut own.reference, published.min(now.wall));
            self.persist(ReferenceWrite::Own(Box::new(own.clone())));
            return Some(own);
        }

        let version = own.history.iter().find(|version| version.at == published);
        // A withdrawal that this home has only heard of has a later date, and may be the thief's.
        let has_withdrawn = own.history.iter().any(|it| it.withdrawn && it.at == published);
        let version = version.filter(|_| !has_withdrawn);
        if version.is_none() && !own.reference.is_withdrawn() {
            return None;
        }

        let value = version.map_or(EMPTY_PATH, |version| &version.value).to_owned();
        let content = content(&value, now.wall.0, now.wall.after(own.lifetime), own.ttl);
        let Ok(record) = content.sign_marked(&key, Some(own.is_lasting())) else {
            return Some(own);
        };
        let binding = Binding {
            withdrawn: version.is_none().then_some(true),
            adopted: old.adopted,
            ..self.binding(now, name, &key, None)
        };
        own.reference = Reference { record, binding: Some(binding.sign(&self.key)) };
        let version = self.version(now, &own, &value, false);
        self.commit_own(now, name, own, Some(version));
        Some(self.own[name].stored.clone())
    }
}
