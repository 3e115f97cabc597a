//! Lets all but an owner's newest references rest, so that thousands cost no more than a few.
//!
//! A resting reference is stored and sent to whoever asks for it, but is announced only to
//! relays, once for each of its rare renewals.
//! Only withdrawals are ever forgotten, and a relay's copies.

use homing_types::{Now, Reference, ReferenceName};

use super::References;
use super::kept::RemoteGroup;
use super::limits::{
    ANNOUNCED_MAX, REPEAT_PAUSE, REPEATED_MAX, RESOLVED_MAX, RESTING_RENEWAL, START_WAIT,
};
use super::own::OwnGroup;
use super::table::{Row, Table};
use crate::io::{ReferenceWrite, Slot};

impl References {
    /// Lets the oldest of this agent's references rest, if there are too many.
    pub(super) fn rest_own(&mut self, now: Now) {
        let awake = |is_withdrawn| OwnGroup::Awake { is_withdrawn };
        let oldest = surplus(&self.own, awake, ANNOUNCED_MAX);
        for (turn, name) in (1..).zip(oldest) {
            let interval = self.jitter(RESTING_RENEWAL);
            let Some(own) = self.own.get_mut(&name) else { continue };
            (own.is_resting, own.announce_at) = (true, None);
            // Those that are overdue after a long absence take turns, at the pace of a link.
            if own.stored.reference.is_lasting() && own.renew_at.is_some() {
                let wait = interval
                    .saturating_sub(own.stored.age(now))
                    .max(START_WAIT + 2 * turn * REPEAT_PAUSE);
                own.renew_at = Some(now.mono.after(wait));
            }
        }
    }

    /// Does the same for the references that are kept for the owner of `sibling`.
    pub(super) fn rest_kept(&mut self, sibling: &Reference) {
        let Some(binding) = &sibling.binding else { return };
        let awake = |is_withdrawn| RemoteGroup::Awake { owner: binding.owner, is_withdrawn };
        let oldest = surplus(&self.known, awake, REPEATED_MAX);
        self.known.edit(oldest, |entry| entry.announce_at = None);
    }

    /// Lists what a relay has of the owner of `sibling` beyond the newest, once that would crowd out
    /// other owners.
    pub(super) fn surplus_of_owner(&self, sibling: &Reference) -> Vec<Slot> {
        let Some(binding) = &sibling.binding else { return Vec::new() };
        let cached = |is_withdrawn| RemoteGroup::Cached { owner: binding.owner, is_withdrawn };
        let is_crowded = self.known.count(RemoteGroup::Resolved) > RESOLVED_MAX / 2;
        surplus(&self.known, cached, if is_crowded { ANNOUNCED_MAX } else { RESOLVED_MAX })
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
