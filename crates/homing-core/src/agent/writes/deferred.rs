//! Delays writes that are safe to lose, by at most a minute.
//!
//! The DHT saves its contacts on every table change, which does not justify a disk sync. The latest
//! list joins the next urgent batch, or is written alone after a delay that doubles from
//! the first [`WAIT`] to the last. The delay starts short so that an agent killed soon after
//! starting has more than its bootstrap contacts.

use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;

use crate::{Batch, Write};

/// The delays between deferred writes.
const WAIT: Backoff = Backoff::from_millis(100, 60_000);

/// Holds back a write that is safe to lose, to save a disk sync.
#[derive(Debug, Default)]
pub(super) struct DeferredWrite {
    waiting: Option<Write>,
    /// The time of the last deferred write.
    written: Option<Mono>,
    /// The delay before the next write; initially zero.
    wait: Duration,
}

impl DeferredWrite {
    /// Holds back deferrable writes and returns the batch to commit now.
    pub(super) fn sort(&mut self, batch: Batch, now: Mono) -> Batch {
        let (may_wait, mut urgent): (Batch, Batch) =
            batch.into_iter().partition(|write| matches!(write, Write::DhtContacts(_)));
        if let Some(newest) = may_wait.into_iter().last() {
            self.waiting = Some(newest);
        }
        if !urgent.is_empty() {
            urgent.extend(self.take(now));
        }
        urgent
    }

    /// Returns when the pending write is due.
    pub(super) fn due(&self) -> Option<Mono> {
        self.waiting.as_ref()?;
        Some(self.written.map_or(Mono::default(), |written| written.after(self.wait)))
    }

    /// Takes the waiting write if its delay has passed; otherwise the batch is empty.
    pub(super) fn take_due(&mut self, now: Mono) -> Batch {
        let due = self.due().is_some_and(|due| due <= now);
        if due { self.take(now).into_iter().collect() } else { Batch::new() }
    }

    /// Takes the waiting write even if it is not due, and doubles the next delay up to its limit.
    pub(super) fn take(&mut self, now: Mono) -> Option<Write> {
        let taken = self.waiting.take()?;
        self.written = Some(now);
        self.wait = WAIT.after(self.wait);
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use homing_types::{NodeId, Wall};

    use super::*;

    fn contacts() -> Write {
        Write::DhtContacts(Vec::new())
    }

    fn promise() -> Write {
        Write::LastSeen { peer: NodeId([7; 32]), at: Wall(1) }
    }

    fn at(seconds: u64) -> Mono {
        Mono::default().after(Duration::from_secs(seconds))
    }

    #[test]
    fn contacts_alone_are_written_soon_at_first_and_once_a_minute_in_the_end() {
        let mut deferred = DeferredWrite::default();
        let mut written = Vec::new();
        for second in 0..300 {
            assert!(deferred.sort(vec![contacts()], at(second)).is_empty());
            if !deferred.take_due(at(second)).is_empty() {
                written.push(second);
            }
        }
        assert_eq!(written, [0, 1, 2, 3, 4, 6, 10, 17, 30, 56, 108, 168, 228, 288]);
    }

    #[test]
    fn an_urgent_write_also_flushes_the_contacts() {
        let mut deferred = DeferredWrite::default();
        deferred.sort(vec![contacts()], at(0));
        assert_eq!(deferred.take_due(at(0)).len(), 1);
        assert_eq!(deferred.sort(vec![promise()], at(1)), vec![promise()]);
        deferred.sort(vec![contacts()], at(2));
        assert_eq!(deferred.sort(vec![promise()], at(3)), vec![promise(), contacts()]);
        assert_eq!(deferred.due(), None);
    }
}
