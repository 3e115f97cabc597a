//! Decides which stored values another node is offered, so that copies follow the closest nodes.

use homing_types::{Mono, Now};

use super::Dht;
use super::contact::{Contact, Distance, Locator};
use super::limits::OFFER_MAX;
use super::message::Body;
use super::request::Purpose;
use super::store::digest;
use super::value::{Slot, Value};

/// How many of a value's closest holders offer it to a newcomer.
const HANDOFF_HOLDERS: usize = 2;

impl<P: Locator, V: Value> Dht<P, V> {
    /// Picks a random stored value and syncs with a node close to its key. This also migrates
    /// copies as the network grows.
    pub(super) fn sync(&mut self, now: Now) {
        if self.values.is_empty() {
            return;
        }
        let nth = self.below(self.values.len());
        let Some(key) = self.values.iter().nth(nth).map(|(slot, _)| slot.key) else { return };
        let mut near = self.table.closest(&key, self.config.k, None);
        if near.is_empty() {
            return;
        }
        let partner = near.swap_remove(self.below(near.len()));
        let digests = self.offers_for(&partner, false, now.mono);
        self.offer(&partner, digests, now);
    }

    /// Returns digests of the values that `contact` should store. With `closest_only`, includes
    /// only those that this node is responsible for handing over.
    pub(super) fn offers_for(
        &self,
        contact: &Contact<P>,
        closest_only: bool,
        now: Mono,
    ) -> Vec<u64> {
        let (mut digests, mut last): (Vec<u64>, Option<(Slot, bool)>) = (Vec::new(), None);
        for (slot, held) in self.values.iter() {
            let wanted = match last {
                Some((same, wanted)) if same == *slot => wanted,
                _ => self.should_offer(slot, contact, closest_only, now),
            };
            last = Some((*slot, wanted));
            if wanted {
                digests.push(digest(slot, &held.value));
            }
            if digests.len() == OFFER_MAX {
                break;
            }
        }
        digests
    }

    fn should_offer(
        &self,
        slot: &Slot,
        contact: &Contact<P>,
        closest_only: bool,
        now: Mono,
    ) -> bool {
        let spare = self.table.entry(&contact.id).is_some_and(|e| !self.is_core(e, now));
        if spare {
            return false;
        }
        if closest_only && !self.is_close_holder(slot, contact) {
            return false;
        }
        self.core_closer(slot, contact, now) < self.config.k
    }

    /// Returns whether we are among the [`HANDOFF_HOLDERS`] nodes nearest a slot, ignoring the
    /// newcomer.
    fn is_close_holder(&self, slot: &Slot, newcomer: &Contact<P>) -> bool {
        let ours = Distance::between(&self.me.id, &slot.key);
        let mut closer = 0;
        self.table.visit_closest(&slot.key, |e| {
            let before_us = Distance::between(&e.contact.id, &slot.key) < ours;
            closer += usize::from(before_us && e.failures == 0 && e.contact.id != newcomer.id);
            before_us && closer < HANDOFF_HOLDERS
        });
        closer < HANDOFF_HOLDERS
    }

    pub(super) fn offer(&mut self, to: &Contact<P>, digests: Vec<u64>, now: Now) {
        if !digests.is_empty() {
            self.ask(to.clone(), Body::Offer { digests }, Purpose::Offer, now);
        }
    }
}
