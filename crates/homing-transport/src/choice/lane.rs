//! Decides when the streams with one peer leave their TCP lanes, and when they try again.
//!
//! ```text
//! on lanes ──TCP holds back the sender──► race ──QUIC is twice as fast──► pause ──► on lanes
//!     │                                     └──it is not──► keep them        ▲
//!     └──TCP does not connect, ends or stalls────────────────────────────────┘
//! ```
//! The receiver judges, because only it can tell a slow lane from a slow reader. QUIC is measured
//! before the move, because a lane that is left hands it megabytes that cannot be taken back.

use std::time::Duration;

use homing_congestion::Traffic;
use homing_types::Mono;
use homing_types::backoff::Backoff;

use super::gauge::{Gauge, SAMPLE_PERIOD};
use crate::health::LaneFault;

/// The bytes per second from which lanes are not worth a race: 120 Mbit/s.
const FAST_ENOUGH: u64 = 15_000_000;
/// How many times as fast QUIC must be.
const LEAD_MIN: u64 = 2;
/// The length of a race, with eight round trips on top for QUIC's slow start.
const RACE_TIME_MIN: Duration = Duration::from_millis(500);
const RACE_TIME_MAX: Duration = Duration::from_secs(2);
/// How long the padding of a race may hold up TCP.
const RACE_SILENCE: Duration = Duration::from_secs(1);
/// The least padding in a race. A policer lets less than this through in one burst.
const RACE_BYTES_MIN: u64 = 64 << 10;
/// The most padding in a race.
pub(crate) const RACE_BYTES_MAX: u64 = LEAD_MIN * FAST_ENOUGH * RACE_TIME_MAX.as_secs();
/// How long lanes are kept after QUIC has lost. It grows with each further race.
const KEEP: Backoff = Backoff::new(Duration::from_secs(4), PAUSE_MAX).with_factor(4);
/// The pause after a first failure. It grows fourfold with each further one.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The same after a slow lane, which holds up its stream for a second at each attempt.
const PAUSE_SLOW_MIN: Duration = Duration::from_secs(4);
/// The longest pause between attempts, and between races.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Samples that are further apart belong to different transfers, or this process was suspended.
const GAP_MAX: Duration = Duration::from_secs(1);

/// What one lane has received since its last sample.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrivals {
    pub(crate) bytes: u64,
    /// Whether the reader waits for bytes that the peer has written.
    pub(crate) is_behind: bool,
}

/// What a lane has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Stay,
    /// Stay, and see whether QUIC brings so many bytes in this time.
    Race(u64, Duration),
    /// Stay, and bear so much more silence, because padding may fill the queues on the way.
    Bear(Duration),
    Leave,
}

/// The choice between lanes and QUIC for one peer. Its lanes share a path, so they count together.
#[derive(Debug, Default)]
pub(crate) struct Choice {
    gauge: Gauge,
    sampled: Mono,
    behind_until: Mono,
    /// The bytes per second of the lanes at the latest race.
    raced_rate: u64,
    racing_until: Mono,
    keep: Duration,
    setback: Option<Setback>,
    is_reversed: bool,
}

/// A run of failures.
#[derive(Clone, Copy, Debug)]
struct Setback {
    fault: LaneFault,
    since: Mono,
    pause: Duration,
    until: Mono,
}

impl Choice {
    /// Takes a sample of one lane.
    pub(crate) fn sample(&mut self, now: Mono, arrivals: Arrivals, rtt: Duration) -> Verdict {
        if self.pause(now) == Some(LaneFault::Slow) {
            return Verdict::Leave;
        }
        let elapsed = now.since(std::mem::replace(&mut self.sampled, now));
        if elapsed > GAP_MAX {
            self.gauge = Gauge::default();
        }
        // The peer says only now and then what it has written.
        if arrivals.is_behind {
            self.behind_until = now.after(SAMPLE_PERIOD);
        }
        let busy = if now < self.behind_until { elapsed } else { Duration::ZERO };
        self.gauge.sample(
            now,
            Traffic { delivered: arrivals.bytes, busy, ..Traffic::default() },
            rtt,
        );
        match self.gauge.limit() {
            Some(rate) if self.is_worth_a_race(now, rate) => self.race(now, rate, rtt),
            _ if now < self.racing_until => Verdict::Bear(RACE_SILENCE),
            _ => Verdict::Stay,
        }
    }

    /// Notes that QUIC has won a race, in either direction.
    pub(crate) fn on_outrun(&mut self, now: Mono) {
        self.gauge = Gauge::default();
        self.keep = Duration::ZERO;
        if self.pause(now) != Some(LaneFault::Slow) {
            self.begin_pause(now, LaneFault::Slow);
        }
    }

    /// Notes a failed lane. Those that fail together count once.
    pub(crate) fn on_failure(&mut self, now: Mono, fault: LaneFault, has_listened: bool) {
        if self.pause(now).is_none() {
            // A firewall may admit the other direction.
            self.is_reversed = has_listened != (fault == LaneFault::Unconnected);
            self.begin_pause(now, fault);
        }
    }

    /// Notes that a lane has worked for a while, or to its end.
    pub(crate) fn on_success(&mut self, now: Mono) {
        self.setback.take_if(|setback| now >= setback.until);
    }

    /// Returns the fault for which no lane is to be opened now.
    pub(crate) fn pause(&self, now: Mono) -> Option<LaneFault> {
        self.setback.filter(|setback| now < setback.until).map(|setback| setback.fault)
    }

    /// Returns why the latest lane was given up, until another one works.
    pub(crate) fn fault(&self) -> Option<LaneFault> {
        self.setback.map(|setback| setback.fault)
    }

    /// Returns whether the host is to dial, because the opener could not reach it.
    pub(crate) fn is_reversed(&self) -> bool {
        self.is_reversed
    }

    fn is_worth_a_race(&self, now: Mono, rate: u64) -> bool {
        let has_slumped = rate < self.raced_rate / LEAD_MIN;
        let keep = if has_slumped { Duration::ZERO } else { self.keep };
        rate < FAST_ENOUGH && now >= self.racing_until.after(keep)
    }

    fn race(&mut self, now: Mono, rate: u64, rtt: Duration) -> Verdict {
        let time = RACE_TIME_MAX.min(RACE_TIME_MIN + 8 * rtt);
        self.raced_rate = rate;
        // Padding slows the lanes if they share a bottleneck, which must not look like a slump.
        self.racing_until = now.after(time + 2 * (GAP_MAX + 2 * rtt));
        self.keep = KEEP.after(self.keep);
        let bytes = LEAD_MIN * rate * time.as_millis() as u64 / 1_000;
        Verdict::Race(bytes.max(RACE_BYTES_MIN), time)
    }

    fn begin_pause(&mut self, now: Mono, fault: LaneFault) {
        // The more an attempt costs the stream, the rarer it is.
        let (least, usual) = match fault {
            LaneFault::Unconnected => (PAUSE_MIN, Duration::from_secs(4)),
            LaneFault::Broken => (PAUSE_MIN, Duration::from_secs(8)),
            LaneFault::Slow => (PAUSE_SLOW_MIN, Duration::from_secs(16)),
        };
        let since = self.setback.map_or(now, |setback| setback.since);
        let last = self.setback.map_or(Duration::ZERO, |setback| setback.pause);
        let most = (now.since(since) / 12).clamp(usual, PAUSE_MAX);
        let pause = Backoff::new(least, most).with_factor(4).after(last);
        self.setback = Some(Setback { fault, since, pause, until: now.after(pause) });
    }
}

#[cfg(test)]
mod tests;
