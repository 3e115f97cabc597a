//! Decides how large the windows of streams and connections are. It does no I/O.

use std::time::Duration;

use homing_types::Mono;

use super::budget::Share;
use super::limits::{
    LONG_RTT, LONG_RTT_SMOOTHED, RESERVE_BYTES, ROUND_TRIPS_PER_WINDOW, SAMPLE_BYTES,
    STRIPED_STREAMS_MAX, STRIPES, WINDOW_BYTES_MAX, WINDOW_BYTES_MIN,
};
use crate::limits::STREAMS_WINDOW_BYTES;

/// Measures one direction of a stream, a round trip at a time.
#[derive(Default)]
pub(super) struct Rounds {
    sampled: u64,
    current: Option<Round>,
}

struct Round {
    began: Mono,
    position: u64,
    rtt: Duration,
}

impl Rounds {
    /// Returns whether enough bytes have passed for another sample.
    pub(super) fn is_due(&self, position: u64) -> bool {
        position >= self.sampled + SAMPLE_BYTES
    }

    /// Returns the bytes per round trip, if a round has ended.
    pub(super) fn sample(
        &mut self,
        now: Mono,
        position: u64,
        rtt: impl FnOnce() -> Duration,
    ) -> Option<u64> {
        self.sampled = position;
        if self.current.as_ref().is_some_and(|it| now.since(it.began) < it.rtt.max(LONG_RTT)) {
            return None;
        }
        let ended = self.current.replace(Round { began: now, position, rtt: rtt() })?;
        let bytes = u128::from(position - ended.position);
        u64::try_from(bytes * ended.rtt.as_micros() / now.since(ended.began).as_micros()).ok()
    }
}

/// Returns whether a path is long enough for a window to matter. On a short one, the smoothed round
/// trip mostly measures a queue, which a larger window would only lengthen.
pub(super) fn is_long(smoothed: Duration, shortest: impl FnOnce() -> Option<Duration>) -> bool {
    smoothed >= LONG_RTT_SMOOTHED || (smoothed >= LONG_RTT && shortest() >= Some(LONG_RTT))
}

/// The receive window of one stream. It follows what the reader takes, as TCP's does.
pub(super) struct Growth {
    share: Share,
    /// The most bytes per round trip since the last [`Growth::shrink`].
    peak: u64,
}

impl Growth {
    pub(super) fn new(share: Share) -> Self {
        Self { share, peak: 0 }
    }

    /// Returns the bytes beyond the smallest window.
    pub(super) fn bytes(&self) -> u64 {
        self.share.bytes()
    }

    pub(super) fn on_round(&mut self, bytes: u64) {
        self.peak = self.peak.max(bytes);
    }

    pub(super) fn grow(&mut self) {
        self.share.resize(self.wanted().max(self.bytes()));
    }

    /// Gives back what was not needed since the last call.
    pub(super) fn shrink(&mut self) {
        self.share.resize(self.wanted().min(self.bytes()));
        self.peak = 0;
    }

    pub(super) fn release(&mut self) {
        self.peak = 0;
        self.shrink();
    }

    fn wanted(&self) -> u64 {
        (self.peak * ROUND_TRIPS_PER_WINDOW).min(WINDOW_BYTES_MAX).saturating_sub(WINDOW_BYTES_MIN)
    }
}

/// What one stream asks of its connection's window.
#[derive(Clone, Copy, Default)]
pub(super) struct Claim {
    /// Whether the reader has not come back for more, so that its window may be full.
    pub is_behind: bool,
    pub is_striped: bool,
    pub grown_bytes: u64,
}

/// The receive window of a connection. It stays clear of all that its readers may leave unread.
pub(super) struct ConnectionWindow {
    readers_behind: u64,
    striped: usize,
    grown_bytes: u64,
    stalls: Share,
    bytes: u32,
    /// The bytes that must be read before the last reduction has taken effect.
    debt: u64,
}

impl ConnectionWindow {
    pub(super) fn new(stalls: Share) -> Self {
        let bytes = STREAMS_WINDOW_BYTES;
        Self { readers_behind: 0, striped: 0, grown_bytes: 0, stalls, bytes, debt: 0 }
    }

    pub(super) fn bytes(&self) -> u32 {
        self.bytes
    }

    /// Returns whether a stream that carries so many bytes per round trip should be striped.
    pub(super) fn should_stripe(&self, bytes: u64) -> bool {
        // QUIC gives each stripe a turn, so a plain stream beside them could never become fast.
        let handicap = (self.striped * STRIPES).max(1) as u64;
        self.striped < STRIPED_STREAMS_MAX
            && bytes * handicap * ROUND_TRIPS_PER_WINDOW > WINDOW_BYTES_MIN
    }

    /// Replaces the claim of a stream that has `read` more bytes. Returns the window if it changes.
    pub(super) fn update(&mut self, old: Claim, new: Claim, read: u64) -> Option<u32> {
        self.readers_behind += u64::from(new.is_behind);
        self.readers_behind -= u64::from(old.is_behind);
        self.striped = self.striped + usize::from(new.is_striped) - usize::from(old.is_striped);
        self.grown_bytes = self.grown_bytes + new.grown_bytes - old.grown_bytes;
        self.debt = self.debt.saturating_sub(read);
        let first = u64::from(STREAMS_WINDOW_BYTES);
        let needed = with_slack(self.readers_behind * WINDOW_BYTES_MIN) + RESERVE_BYTES;
        let room = self.stalls.resize(needed.saturating_sub(first).next_multiple_of(RESERVE_BYTES));
        let bytes = u32::try_from(first + room + with_slack(self.grown_bytes)).ok()?;
        // QUIC cannot take credit back, so a window that went up and down would add up.
        if bytes == self.bytes || (bytes < self.bytes && self.debt > 0) {
            return None;
        }
        self.debt += u64::from(self.bytes.saturating_sub(bytes));
        self.bytes = bytes;
        Some(bytes)
    }
}

/// Adds the eighth of a window that must be read before noq announces more room.
fn with_slack(bytes: u64) -> u64 {
    bytes + bytes / 7
}
