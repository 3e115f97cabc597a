//! Lets all but an owner's newest references rest, so that thousands cost no more than a few.
//!
//! A resting reference is stored and sent to whoever asks for it, but is not announced.
//! Only withdrawals are ever forgotten, and a relay's copies.

use homing_types::{Reference, ReferenceName};

use super::References;
use super::kept::RemoteGroup;
use super::limits::{ANNOUNCED_MAX, REPEATED_MAX};
use super::own::OwnGroup;
use super::table::{Row, Table};
use crate::io::{ReferenceWrite, Slot};

impl References {
    /// Lets the oldest of this agent's references rest, if there are too many.
    pub(super) fn rest_own(&mut self) {
        let awake = |is_withdrawn| OwnGroup::Awake { is_withdrawn };
        let oldest = surplus(&self.own, awake, ANNOUNCED_MAX);
        self.own.edit(oldest, |own| {
            (own.is_resting, own.announce_at) = (true, None);
            if own.stored.reference.is_lasting() {
                own.renew_at = None;
            }
        });
    }

    /// Does the same for the references that are kept for the owner of `sibling`.
    pub(super) fn rest_kept(&mut self, sibling: &Reference) {
        let Some(binding) = &sibling.binding else { return };
        let awake = |is_withdrawn| RemoteGroup::Awake { owner: binding.owner, is_withdrawn };
        let oldest = surplus(&self.known, awake, REPEATED_MAX);
        self.known.edit(oldest, |entry| entry.announce_at = None);
    }

    /// Lists what a relay has of the owner of `sibling` beyond the newest.
    pub(super) fn surplus_of_owner(&self, sibling: &Reference) -> Vec<Slot> {
        let Some(binding) = &sibling.binding else { return Vec::new() };
        let cached = |is_withdrawn| RemoteGroup::Cached { owner: binding.owner, is_withdrawn };
        surplus(&self.known, cached, ANNOUNCED_MAX)
    }

    /// Forgets this agent's oldest withdrawals, but not the one that has just been stored.
    pub(super) fn forget_own_withdrawals(&mut self, stored: &ReferenceName) {
        let oldest = self.own.surplus(OwnGroup::All { is_withdrawn: true }, self.withdrawn_max);
        for name in oldest.into_iter().filter(|name| name != stored) {
            self.unindex_own(&name);
            self.own.remove(&name);
            self.persist(ReferenceWrite::ForgetOwn { owner: self.me, name });
        }
    }

    pub(super) fn forget_known(&mut self, slots: Vec<Slot>) {
        for slot in slots {
            self.known.remove(&slot);
            self.persist(ReferenceWrite::Forget(slot));
        }
    }
}

/// Returns the keys of all but the newest references. Withdrawn ones displace only each other.
fn surplus<K: Clone + Ord, V: Row>(
    table: &Table<K, V>,
    group: impl Fn(bool) -> V::Group,
    live_max: usize,
) -> Vec<K> {
    let mut oldest = table.surplus(group(true), REPEATED_MAX);
    oldest.extend(table.surplus(group(false), live_max));
    oldest
}
