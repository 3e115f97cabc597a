//! Tells which packets have waited in a socket while this process was paused.
//!
//! Their acknowledgements would look fresh, yet the peer would take the whole pause for a round
//! trip. So they count as lost, as in an outage.

use std::time::Duration;

use homing_types::Mono;
use parking_lot::Mutex;

use crate::pauses::{PRECISION, Pauses};

/// How long a connection discards packets, from its first one after a pause.
const DISCARD_TIME: Duration = Duration::from_millis(200);
/// By then a busy process has read its sockets, so a connection's first packet is a new one.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(2);

/// The state of one key of a connection.
pub(super) struct Backlog {
    created: Mono,
    /// When the first packet after the latest pause was read.
    first_read: Mutex<Mono>,
}

impl Backlog {
    pub(super) fn new(pauses: &Pauses, now: Mono) -> Self {
        // A key that is made right after a pause has no backlog.
        pauses.note(now);
        Self { created: now, first_read: Mutex::new(now) }
    }

    /// Returns whether a packet that is read now has probably waited through a pause.
    pub(super) fn has_waited(&self, pauses: &Pauses, now: Mono) -> bool {
        let woke = pauses.note(now).ended;
        if woke.since(self.created) < PRECISION || now.since(woke) >= BACKLOG_TIME_MAX {
            return false;
        }
        let mut first_read = self.first_read.lock();
        if *first_read < woke {
            *first_read = now;
        }
        now.since(*first_read) < DISCARD_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Mono {
        Mono::default().after(Duration::from_millis(100_000 + millis))
    }

    #[test]
    fn only_the_first_packets_after_each_pause_have_waited() {
        let pauses = Pauses::new();
        let backlog = Backlog::new(&pauses, at(0));
        let times = [0, 5_000, 10_000, 30_000, 30_150, 30_250, 35_000, 60_000, 60_300];
        let mut waited = times.to_vec();
        waited.retain(|time| backlog.has_waited(&pauses, at(*time)));
        assert_eq!(waited, [30_000, 30_150, 60_000]);
    }

    #[test]
    fn a_silence_in_which_the_process_runs_is_no_pause() {
        let pauses = Pauses::new();
        let backlog = Backlog::new(&pauses, at(0));
        for second in (0..60).step_by(5) {
            pauses.note(at(second * 1_000));
        }
        assert!(!backlog.has_waited(&pauses, at(60_000)));
    }

    #[test]
    fn a_new_or_quiet_connection_loses_nothing() {
        let pauses = Pauses::new();
        let quiet = Backlog::new(&pauses, at(0));
        let new = Backlog::new(&pauses, at(30_000));
        assert!(!new.has_waited(&pauses, at(30_001)));
        assert!(!quiet.has_waited(&pauses, at(33_000)));
    }
}
