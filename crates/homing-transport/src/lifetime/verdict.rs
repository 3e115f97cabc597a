//! Decides what becomes of a stream connection that no link vouches for. It does no I/O.

use std::time::Duration;

use homing_core::limits::{SILENCE_GRACE, SILENCE_HELD, SILENCE_PROBE};
use homing_types::Mono;

use crate::limits::{
    DEPARTURE_GAP_MAX, PAUSE_MIN, STREAM_CHECK_PERIOD, STREAM_EXIT_GRACE, STREAM_LINGER,
    STREAM_OUTAGE_MAX, STREAM_PING_AFTER, STREAM_WAKE_GRACE,
};

/// A connection's totals since its start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) signs_of_life: u64,
    pub(super) acknowledgements: u64,
    pub(super) stream_frames_sent: u64,
}

/// What is known about a silent peer's process.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evidence {
    /// A newer instance has appeared, so this one was about to stop.
    pub(super) is_superseded: bool,
    /// It ran on this host, and its UDP port is closed.
    pub(super) is_port_closed: bool,
    /// When a relay said that its connection had ended.
    pub(super) left_relay_at: Option<Mono>,
    /// Until when all its streams were silent, so that its link may have been probed rarely.
    pub(super) silent_until: Option<Mono>,
}

/// The outcome of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The peer has acknowledged something.
    Working,
    /// Nothing is overdue.
    Waiting,
    /// The peer is pinged. After an outage, its answer makes QUIC repeat what was lost at once.
    Doubtful,
    /// All that was written has arrived, so a close loses nothing.
    Delivered,
    /// The peer's process has ended.
    Exited,
    /// The outage has lasted so long that the peer has dropped the connection.
    Expired,
}

/// What the checks have seen. Each adds one period to the durations, however long this process was paused.
#[derive(Debug, Default)]
pub(super) struct History {
    counts: Counts,
    pub(super) checked_at: Mono,
    /// The check before the latest acknowledgement, which may be older than a pause that followed.
    outage_began: Mono,
    heard_at: Mono,
    silent: Duration,
    unacknowledged: Duration,
    /// The time since the first acknowledgement that followed the last stream data.
    settled: Option<Duration>,
}

impl History {
    pub(super) fn new(now: Mono) -> Self {
        Self { checked_at: now, outage_began: now, ..Self::default() }
    }

    /// Starts again, after a link that last heard the peer at `heard_at`.
    pub(super) fn restart(&mut self, now: Mono, heard_at: Mono, counts: Counts) {
        let heard_at = heard_at.max(self.heard_at);
        // A link that has lagged ends late, which must not put off the verdict as well.
        let silent = now.since(heard_at).saturating_sub(SILENCE_PROBE + SILENCE_GRACE);
        *self = Self { counts, heard_at, silent, ..Self::new(now) };
    }

    /// Takes the counts once in every [`STREAM_CHECK_PERIOD`].
    pub(super) fn check(
        &mut self,
        now: Mono,
        counts: Counts,
        evidence: impl FnOnce() -> Evidence,
    ) -> Verdict {
        let before = std::mem::replace(&mut self.counts, counts);
        let has_sent = counts.stream_frames_sent != before.stream_frames_sent;
        self.settled =
            if has_sent { None } else { self.settled.map(|time| time + STREAM_CHECK_PERIOD) };
        self.silent += STREAM_CHECK_PERIOD;
        self.unacknowledged += STREAM_CHECK_PERIOD;

        if counts.signs_of_life != before.signs_of_life {
            self.silent = Duration::ZERO;
            self.heard_at = now;
        }

        // The outage counts from the check before, because a pause may have followed the
        // acknowledgement.
        let previous = std::mem::replace(&mut self.checked_at, now);
        let is_acknowledged = counts.acknowledgements != before.acknowledgements;
        if is_acknowledged {
            self.outage_began = previous;
        }

        // After a pause of this process, the silence says nothing about the peer.
        if now.since(previous) >= PAUSE_MIN {
            self.unacknowledged = Duration::ZERO;
            self.settled = None;
            Verdict::Doubtful
        } else if is_acknowledged {
            self.on_acknowledgement()
        } else if self.silent >= STREAM_EXIT_GRACE && self.shows_exit(evidence()) {
            Verdict::Exited
        } else if self.outage() >= STREAM_OUTAGE_MAX && self.unacknowledged >= STREAM_WAKE_GRACE {
            Verdict::Expired
        } else if self.unacknowledged >= STREAM_PING_AFTER || self.is_long_outage() {
            Verdict::Doubtful
        } else {
            Verdict::Waiting
        }
    }

    /// Returns whether the peer may have dropped the connection's paths, or all of it.
    pub(super) fn is_long_outage(&self) -> bool {
        self.outage() >= PAUSE_MIN
    }

    fn outage(&self) -> Duration {
        self.checked_at.since(self.outage_began)
    }

    fn on_acknowledgement(&mut self) -> Verdict {
        // Right after an outage, lost bytes have not been sent again yet.
        if std::mem::take(&mut self.unacknowledged) > STREAM_LINGER {
            self.settled = None;
        }
        let settled = *self.settled.get_or_insert_default();
        if settled >= STREAM_LINGER { Verdict::Delivered } else { Verdict::Working }
    }

    fn shows_exit(&self, evidence: Evidence) -> bool {
        // A kernel closes the connections of a killed process as that falls silent. A relay also
        // drops a peer that is paused or cut off, but only after a timeout.
        let was_held = evidence.silent_until >= Some(self.heard_at);
        let slowdown = if was_held { SILENCE_HELD - SILENCE_PROBE } else { Duration::ZERO };
        let is_sudden = |left: Mono| {
            left.since(self.heard_at) <= DEPARTURE_GAP_MAX + slowdown
                && self.heard_at.since(left) <= DEPARTURE_GAP_MAX
        };
        evidence.is_superseded
            || evidence.is_port_closed
            || evidence.left_relay_at.is_some_and(is_sudden)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Counts = Counts { signs_of_life: 0, acknowledgements: 0, stream_frames_sent: 0 };
    const ONE_WAY: Counts = Counts { signs_of_life: 1, ..SILENCE };
    const ANSWERS: Counts = Counts { acknowledgements: 1, ..ONE_WAY };
    const DATA: Counts = Counts { stream_frames_sent: 1, ..ANSWERS };

    #[test]
    fn silence_alone_ends_nothing() {
        assert_eq!(after(&[(120, SILENCE)], Evidence::default()), Verdict::Doubtful);
    }

    #[test]
    fn a_peer_that_has_exited_is_given_up_after_a_grace() {
        let superseded = Evidence { is_superseded: true, ..Evidence::default() };
        let closed = Evidence { is_port_closed: true, ..Evidence::default() };
        for evidence in [superseded, closed, left_at(4_600), left_at(5_800)] {
            assert_eq!(after(&[(5, DATA), (10, SILENCE)], evidence), Verdict::Doubtful);
            assert_eq!(after(&[(5, DATA), (11, SILENCE)], evidence), Verdict::Exited);
        }
    }

    #[test]
    fn a_peer_that_left_its_relay_before_or_during_an_outage_has_not_exited() {
        for evidence in [left_at(3_000), left_at(7_000)] {
            assert_eq!(after(&[(5, DATA), (120, SILENCE)], evidence), Verdict::Doubtful);
        }
    }

    #[test]
    fn the_link_of_silent_streams_may_have_missed_the_peers_last_seconds() {
        let verdict = |left, silent_until| {
            let evidence = Evidence { silent_until: Some(silent_until), ..left_at(left) };
            after(&[(5, DATA), (11, SILENCE)], evidence)
        };
        assert_eq!(verdict(9_500, Mono::MAX), Verdict::Exited);
        assert_eq!(verdict(9_500, Mono(10_000_000)), Verdict::Exited, "a write after the kill");
        assert_eq!(verdict(9_500, Mono(1_000_000)), Verdict::Doubtful);
        assert_eq!(verdict(15_000, Mono::MAX), Verdict::Doubtful);
    }

    #[test]
    fn data_counts_as_delivered_only_after_a_time_of_answers() {
        let none = Evidence::default();
        assert_eq!(after(&[(60, DATA)], none), Verdict::Working);
        for outage in [SILENCE, ONE_WAY] {
            assert_eq!(after(&[(1, DATA), (60, outage), (1, ANSWERS)], none), Verdict::Working);
            assert_eq!(after(&[(1, DATA), (60, outage), (5, ANSWERS)], none), Verdict::Delivered);
        }
    }

    #[test]
    fn time_asleep_counts_towards_an_outage() {
        use Verdict::{Doubtful, Expired};
        assert_eq!(after_sleep(60, [0, 0, 0, 0]), [Doubtful; 4]);
        assert_eq!(after_sleep(128, [0; 5]), [Doubtful, Doubtful, Doubtful, Doubtful, Expired]);
        // An acknowledgement that the first check finds may be from the evening before.
        for count in [0, 1] {
            assert_eq!(after_sleep(30_000, [count; 3]), [Doubtful, Doubtful, Expired]);
        }
    }

    #[test]
    fn a_peer_that_has_slept_too_keeps_its_streams() {
        use Verdict::{Doubtful, Waiting, Working};
        assert_eq!(after_sleep(30_000, [0, 0, 1, 1]), [Doubtful, Doubtful, Working, Waiting]);
    }

    /// Returns the verdicts of the checks that find these totals of acknowledgements.
    fn after_sleep<const N: usize>(seconds: u64, totals: [u64; N]) -> [Verdict; N] {
        let mut history = History::default();
        let mut now = Mono::default().after(Duration::from_secs(seconds));
        totals.map(|acknowledgements| {
            let counts = Counts { acknowledgements, ..SILENCE };
            let verdict = history.check(now, counts, Evidence::default);
            now = now.after(STREAM_CHECK_PERIOD);
            verdict
        })
    }

    fn left_at(millis: u64) -> Evidence {
        Evidence { left_relay_at: Some(Mono(millis * 1_000)), ..Evidence::default() }
    }

    /// Returns the last verdict. Each phase has its seconds, and what every check adds.
    fn after(phases: &[(u64, Counts)], evidence: Evidence) -> Verdict {
        let mut history = History::default();
        let mut now = Mono::default();
        let mut counts = Counts::default();
        let mut verdict = Verdict::Waiting;
        for (seconds, step) in phases {
            let end = now.after(Duration::from_secs(*seconds));
            while now < end {
                now = now.after(STREAM_CHECK_PERIOD);
                counts.signs_of_life += step.signs_of_life;
                counts.acknowledgements += step.acknowledgements;
                counts.stream_frames_sent += step.stream_frames_sent;
                verdict = history.check(now, counts, || evidence);
            }
        }
        verdict
    }
}
