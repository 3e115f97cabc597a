//! Follows the versions that delegates publish under this agent's references.

use std::time::Duration;

use homing_types::ipns::{IpnsContent, Trail, validity_text};
use homing_types::{IpnsRecord, Now, ReferenceName};

use super::limits::LIFETIME_MIN;
use super::merge::{can_bind, supersedes};
use super::own::check;
use super::{References, ReferencesOutput};
use crate::io::{OwnReference, ReferenceEvent, ReferenceKey, ReferenceWrite, Version};

impl References {
    /// Adopts a newer record that a delegate signed with one of this agent's reference keys.
    pub(super) fn follow_delegate(&mut self, now: Now, record: &IpnsRecord) {
        let Some(name) = self.own_slots.get(&ReferenceKey::Ipns(*record.name()).slot()) else {
            return;
        };
        let outdated = self.own.get(name).filter(|own| supersedes(record, &own.stored.reference));
        let Some(own) = outdated else { return };
        let (name, mut stored) = (name.clone(), own.stored.clone());
        let ours = &stored.reference.record;
        let moved = (record.sequence, &record.value) != (ours.sequence, &ours.value);
        let is_inherited = self.predates_home(record, ours);
        stored.reference.record = if can_bind(now, record) {
            record.clone()
        } else {
            // IPFS tools allow longer lifetimes than bindings do, so re-sign with a shorter one.
            let validity = validity_text(now.wall.after(stored.lifetime));
            let sequence = record.sequence.saturating_add(1);
            let content = IpnsContent { validity, sequence, ..(**record).clone() };
            match content.sign_marked(
                &name.derive_key(&self.key, stored.generation),
                Some(stored.is_lasting()),
            ) {
                Ok(shortened) if moved => shortened,
                _ => return,
            }
        };
        let value = record.value_text();
        if is_inherited {
            self.inherit_version(now, &mut stored);
        }
        if !moved || is_inherited {
            return self.commit_own(now, &name, stored, None);
        }

        let mut version = self.version(now, &stored, &value, false);
        if let Some(trail) = record.trail() {
            self.log_trail(&name, &mut stored, trail, &version);
            version.previous = trail.last().map(|(_, value)| value.clone());
        }
        self.commit_own(now, &name, stored, Some(version));
    }

    /// Adds the versions that delegates have published before `latest` to the history.
    ///
    /// Each names the one that its delegate has seen, so the history shows if any is still missing.
    pub(super) fn log_trail(
        &mut self,
        name: &ReferenceName,
        stored: &mut OwnReference,
        trail: &Trail,
        latest: &Version,
    ) {
        let mut previous = None;
        for (sequence, value) in trail {
            let previous = previous.replace(value.clone());
            let is_new = stored.history.last().is_none_or(|last| last.sequence < *sequence);
            if !is_new
                || *sequence >= latest.sequence
                || check(value, LIFETIME_MIN, Duration::ZERO, &[]).is_err()
            {
                continue;
            }

            let version =
                Version { sequence: *sequence, value: value.clone(), previous, ..latest.clone() };
            self.log_version(name, stored, version);
        }
    }

    /// Logs a delegate's version. The latest record is its evidence, since its signature covers the trail.
    pub(super) fn log_version(
        &mut self,
        name: &ReferenceName,
        stored: &mut OwnReference,
        version: Version,
    ) {
        stored.history.push(version.clone());
        self.persist(ReferenceWrite::Version { name: name.clone(), version: version.clone() });
        let reference = Box::new(stored.reference.clone());
        let event = ReferenceEvent::Updated { name: name.clone(), version, reference };
        self.outputs.push_back(ReferencesOutput::Notify(event));
    }
}
