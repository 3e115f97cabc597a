//! A peer's pending announcements, indexed by record and by due time.
//!
//! ```text
//! first   never announced: sent with the next batch, or after a short delay
//! later   pushed but unacknowledged, or announced before: ordered by time
//! ```
//! An unresponsive peer can have thousands pending, so only due ones are visited. `push` decides
//! what to announce and how often.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;

use super::limits::{HAVE_QUEUE_MAX, ITEMS_MAX};

/// A pending announcement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Announcement {
    pub(super) due: Mono,
    /// The number of times it has been sent.
    pub(super) made: u8,
    /// The maximum number of times to send it without an acknowledgement.
    pub(super) most: u8,
    pub(super) sync: bool,
    /// When the record was pushed. It is resent once before being announced.
    pub(super) pushed: Option<Mono>,
}

impl Announcement {
    /// Returns whether the record has been neither announced nor pushed.
    pub(super) fn is_first(&self) -> bool {
        self.made == 0 && self.pushed.is_none()
    }

    fn key(&self, place: u64) -> (bool, Mono, u64) {
        (!self.is_first(), self.due, place)
    }
}

/// Announcements and retransmissions that are due.
#[derive(Debug, Default)]
pub(super) struct DueBatch {
    /// The fresh and the reconciled records to announce, at most [`ITEMS_MAX`] of each.
    pub(super) announce: [Vec<u64>; 2],
    /// Unacknowledged pushes to resend, at most [`ITEMS_MAX`].
    pub(super) resend: Vec<u64>,
}

impl DueBatch {
    fn list(&mut self, announcement: &Announcement) -> &mut Vec<u64> {
        match announcement.pushed.is_some() && announcement.made == 0 {
            true => &mut self.resend,
            false => &mut self.announce[usize::from(announcement.sync)],
        }
    }
}

/// A peer's announcement queue, limited to [`HAVE_QUEUE_MAX`] entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Announcements {
    waiting: BTreeMap<u64, Announcement>,
    /// Ordered by (is a repeat, due time, prefix).
    order: BTreeSet<(bool, Mono, u64)>,
}

impl Announcements {
    /// Adds or replaces an announcement. Does nothing if the queue is full.
    pub(super) fn put(&mut self, place: u64, announcement: Announcement) {
        if self.waiting.len() >= HAVE_QUEUE_MAX && !self.waiting.contains_key(&place) {
            return;
        }
        if let Some(old) = self.waiting.insert(place, announcement) {
            self.order.remove(&old.key(place));
        }
        self.order.insert(announcement.key(place));
    }

    pub(super) fn remove(&mut self, place: u64) -> Option<Announcement> {
        let gone = self.waiting.remove(&place)?;
        self.order.remove(&gone.key(place));
        Some(gone)
    }

    /// Limits an unsent announcement to one transmission, and returns whether it was unsent.
    pub(super) fn limit_first(&mut self, place: u64) -> bool {
        let first = self.waiting.get_mut(&place).filter(|waiting| waiting.is_first());
        first.map(|waiting| waiting.most = 1).is_some()
    }

    pub(super) fn next_due(&self) -> Option<Mono> {
        let first = self.order.first().map(|(_, due, _)| *due);
        let later = self.order.range((true, Mono(0), 0)..).next().map(|(_, due, _)| *due);
        first.into_iter().chain(later).min()
    }

    /// Takes the due announcements and all unsent ones. Repeats are requeued with exponential
    /// backoff, starting at twice `timeout`.
    pub(super) fn take_due(&mut self, now: Mono, timeout: Duration) -> DueBatch {
        let mut due = DueBatch::default();
        let ready = self.order.range(..=(true, now, u64::MAX)).map(|(.., place)| *place);
        for place in ready.collect::<Vec<u64>>() {
            self.make(place, now, timeout, &mut due);
        }
        due
    }

    fn make(&mut self, place: u64, now: Mono, timeout: Duration, due: &mut DueBatch) {
        let Some(waiting) = self.waiting.get(&place).copied() else { return };
        let list = due.list(&waiting);
        if list.len() >= ITEMS_MAX {
            return;
        }
        list.push(place);
        let made = waiting.made + 1;
        if made >= waiting.most {
            self.remove(place);
        } else {
            let wait = Backoff::unlimited(timeout).nth(made.into());
            self.put(place, Announcement { due: now.after(wait), made, ..waiting });
        }
    }
}
