//! Keeps the two names of a reference, `OWNER/NAME` and its IPNS name, at the same value.
//!
//! A delegate or an IPFS tool may publish a bare IPNS record. The owner's binding covers every
//! record signed with that key, so any node that holds both can combine them.

use homing_types::reference::EMPTY_PATH;
use homing_types::{IpnsName, IpnsRecord, Now, Reference};
use minicbor::bytes::ByteVec;

use super::kept::RemoteGroup;
use super::limits::LIFETIME_MAX;
use super::wire::{Announce, ReferenceMessage};
use super::{References, ReferencesOutput};
use crate::io::{Kind, ReferenceKey, Slot};

impl References {
    /// Updates every bound reference with the record's IPNS name, and announces those that changed.
    pub(super) fn merge_record(&mut self, now: Now, record: &IpnsRecord) {
        self.follow_delegate(now, record);
        let known = self.known.group(RemoteGroup::Point(record.name().point()));
        let known = known.filter_map(|known| known.known.reference.as_ref());
        let outdated = known.filter(|bound| supersedes(record, bound) && can_bind(now, record));
        let updated: Vec<Reference> = outdated
            .map(|bound| Reference { record: record.clone(), binding: bound.binding.clone() })
            .collect();
        for reference in updated {
            let slot = Slot::reference(&reference);
            self.adopt(now, slot, &reference);
            if let Some(known) = self.known.get_mut(&slot).filter(|_| self.settings.gossip) {
                known.schedule_forward(now, None);
            }
            if let Some((owner, _)) = reference.owner().filter(|(o, _)| self.peers.contains_key(o))
            {
                let announcement =
                    Announce { reference: ByteVec::from(reference.to_bytes()), keep: None };
                self.send(owner, ReferenceMessage::Announce(announcement));
            }
            self.outputs.push_back(ReferencesOutput::Put(Box::new(reference)));
        }
    }

    /// Returns the latest version in `slot`, first merging in what is known under its other name.
    pub(super) fn merged(&mut self, now: Now, slot: &Slot) -> Option<Reference> {
        let latest = self.newest(&ipns_slot(&self.newest(slot)?))?;
        self.merge_record(now, &latest.record);
        self.newest(slot)
    }

    /// Returns the last record of an IPNS name whose reference is known to be withdrawn. Anyone can
    /// bind a name, so this counts only if the name's own key has signed a tombstone: the empty
    /// file, without the mark that a published value has.
    #[must_use]
    pub fn withdrawal(&self, name: &IpnsName) -> Option<IpnsRecord> {
        let known = self.known.group(RemoteGroup::Point(name.point()));
        let known = known.filter_map(|known| known.known.reference.as_ref());
        let all = known.chain(self.own_in(&ReferenceKey::Ipns(*name).slot()));
        let ended = all.filter(|it| {
            it.is_withdrawn()
                && it.record.value_text() == EMPTY_PATH
                && it.record.lasting_mark().is_none()
        });
        ended.map(|it| &it.record).max_by(|a, b| a.precedence(b)).cloned()
    }

    /// Looks a reference up in the DHT under both of its names.
    pub(super) fn find_by_both_names(&mut self, slot: Slot) {
        self.outputs.push_back(ReferencesOutput::Find(slot));
        if let Some(reference) = self.newest(&slot).filter(|_| slot.kind == Kind::Bound) {
            self.outputs.push_back(ReferencesOutput::Find(ipns_slot(&reference)));
        }
    }
}

/// Returns whether `record` is a newer version of `bound`. No record can undo a withdrawal.
pub(super) fn supersedes(record: &IpnsRecord, bound: &Reference) -> bool {
    bound.binding.is_some()
        && !bound.is_withdrawn()
        && bound.record.name() == record.name()
        && record.precedence(&bound.record).is_gt()
}

/// Returns whether other nodes would accept the record's lifetime in a bound reference.
pub(super) fn can_bind(now: Now, record: &IpnsRecord) -> bool {
    record.ends() <= now.wall.after(LIFETIME_MAX)
}

pub(super) fn ipns_slot(reference: &Reference) -> Slot {
    ReferenceKey::Ipns(*reference.record.name()).slot()
}
