//! Tells which packets have waited in a socket while this process was paused.
//!
//! Their acknowledgements would look fresh, yet the peer would take the whole pause for a round
//! trip. So they count as lost, as in an outage.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use homing_base::Mono;
use parking_lot::Mutex;

/// More than lies between two keep-alives, and less than a peer keeps a silent path.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// How long a connection discards packets, from its first one after a pause.
const DISCARD_TIME: Duration = Duration::from_millis(200);
/// By then a busy process has read its sockets, so a connection's first packet is a new one.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(2);
/// Keeps threads from writing to shared memory for each packet.
const PRECISION: Duration = Duration::from_secs(1);

/// When a process has handled packets.
pub(super) struct Activity {
    latest: AtomicU64,
    woke: AtomicU64,
}

impl Activity {
    pub(super) const fn new() -> Self {
        Self { latest: AtomicU64::new(0), woke: AtomicU64::new(0) }
    }

    /// Notes that the process runs, and returns when its last pause ended.
    pub(super) fn note(&self, now: Mono) -> Mono {
        let silence = now.since(Mono(self.latest.load(Acquire)));
        if silence >= PAUSE_MIN {
            self.woke.store(now.0, Relaxed);
        }
        if silence >= PRECISION {
            self.latest.store(now.0, Release);
        }
        Mono(self.woke.load(Relaxed))
    }
}

/// The state of one key of a connection.
pub(super) struct Backlog {
    created: Mono,
    /// When the first packet after the latest pause was read.
    first_read: Mutex<Mono>,
}

impl Backlog {
    pub(super) fn new(activity: &Activity, now: Mono) -> Self {
        // A process without connections is silent too, and its first new one must not suffer.
        activity.note(now);
        Self { created: now, first_read: Mutex::new(now) }
    }

    /// Returns whether a packet that is read now has probably waited through a pause.
    pub(super) fn has_waited(&self, activity: &Activity, now: Mono) -> bool {
        let woke = activity.note(now);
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
        let activity = Activity::new();
        let backlog = Backlog::new(&activity, at(0));
        let times = [0, 5_000, 10_000, 30_000, 30_150, 30_250, 35_000, 60_000, 60_300];
        let mut waited = times.to_vec();
        waited.retain(|time| backlog.has_waited(&activity, at(*time)));
        assert_eq!(waited, [30_000, 30_150, 60_000]);
    }

    #[test]
    fn an_outage_in_which_the_process_sends_is_no_pause() {
        let activity = Activity::new();
        let backlog = Backlog::new(&activity, at(0));
        for second in (0..60).step_by(5) {
            activity.note(at(second * 1_000));
        }
        assert!(!backlog.has_waited(&activity, at(60_000)));
    }

    #[test]
    fn a_new_or_quiet_connection_loses_nothing() {
        let activity = Activity::new();
        let quiet = Backlog::new(&activity, at(0));
        let new = Backlog::new(&activity, at(30_000));
        assert!(!new.has_waited(&activity, at(30_001)));
        assert!(!quiet.has_waited(&activity, at(33_000)));
    }
}
