//! Per-peer gossip state.

use std::collections::VecDeque;
use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;
use homing_types::rate::Bucket;

use super::announcements::{Announcement, Announcements};
use super::limits::{
    BYTES_IN, BYTES_OUT, MESSAGES_IN, NEWCOMERS_IN, PUSHES_IN, PUSHES_OUT, RANGES_IN, RETURN_MAX,
    RETURN_MIN, RETURN_UNKNOWN,
};
use super::message::RecordInTransit;

/// Estimates the acknowledgement delay (RFC 6298 §2, with different bounds).
#[derive(Clone, Copy, Debug)]
pub(super) struct AckDelay {
    /// Mean and mean deviation.
    measured: Option<(Duration, Duration)>,
    timeout: Duration,
}

impl AckDelay {
    const UNKNOWN: Self = Self { measured: None, timeout: RETURN_UNKNOWN };

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Records the delay for a message that was not retransmitted.
    pub(super) fn sample(&mut self, took: Duration) {
        let (mean, deviation) = match self.measured {
            None => (took, took / 2),
            Some((mean, deviation)) => {
                ((mean * 7 + took) / 8, (deviation * 3 + mean.abs_diff(took)) / 4)
            }
        };
        self.measured = Some((mean, deviation));
        self.timeout = (mean + deviation * 4).clamp(RETURN_MIN, RETURN_MAX);
    }

    /// Backs off after a missing acknowledgement.
    pub(super) fn missed(&mut self) {
        self.timeout = Backoff::new(RETURN_MIN, RETURN_MAX).after(self.timeout);
    }
}

/// A peer's rate limits.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    pub(super) bytes_out: Bucket,
    pub(super) pushes_out: Bucket,
    pub(super) bytes_in: Bucket,
    pub(super) messages_in: Bucket,
    pub(super) pushes_in: Bucket,
    pub(super) ranges_in: Bucket,
    pub(super) newcomers_in: Bucket,
}

/// A connected peer.
#[derive(Clone, Debug)]
pub(super) struct Peer<W> {
    /// Records are pushed over this link, not only announced.
    pub(super) eager: bool,
    /// When the peer connected.
    pub(super) since: Mono,
    pub(super) returns: AckDelay,
    /// Its last reported horizon.
    pub(super) depth: u8,
    pub(super) budget: Budget,
    /// Pushes batched during the current input.
    pub(super) pushing: Vec<RecordInTransit<W>>,
    pub(super) prune: bool,
    /// When we last made it lazy.
    pub(super) pruned: Option<Mono>,
    pub(super) have: Announcements,
    /// When the next announcement is due.
    pub(super) have_at: Option<Mono>,
    /// Records it has requested.
    pub(super) serve: VecDeque<u64>,
    /// Records it has announced that have not been requested yet.
    pub(super) offered: VecDeque<u64>,
    /// The number of outstanding requests to it.
    pub(super) asked: usize,
    /// Records pulled from it since the last reconciliation started.
    pub(super) pulled: usize,
    /// The salt of the reconciliation that this node started.
    pub(super) salt: Option<u64>,
    /// When to start or retry a reconciliation.
    pub(super) due: Option<Mono>,
    /// The number of consecutive unanswered reconciliations.
    pub(super) begins: u8,
}

impl<W> Peer<W> {
    pub(super) fn new(now: Mono, due: Mono) -> Self {
        Self {
            eager: true,
            since: now,
            returns: AckDelay::UNKNOWN,
            depth: 0,
            budget: Budget {
                bytes_out: BYTES_OUT.bucket(now),
                pushes_out: PUSHES_OUT.bucket(now),
                bytes_in: BYTES_IN.bucket(now),
                messages_in: MESSAGES_IN.bucket(now),
                pushes_in: PUSHES_IN.bucket(now),
                ranges_in: RANGES_IN.bucket(now),
                newcomers_in: NEWCOMERS_IN.bucket(now),
            },
            pushing: Vec::new(),
            prune: false,
            pruned: None,
            have: Announcements::default(),
            have_at: None,
            serve: VecDeque::new(),
            offered: VecDeque::new(),
            asked: 0,
            pulled: 0,
            salt: None,
            due: Some(due),
            begins: 0,
        }
    }

    pub(super) fn next_due(&self) -> Mono {
        self.due.unwrap_or(Mono::MAX).min(self.have_at.unwrap_or(Mono::MAX))
    }

    /// Handles the peer's announcement of a record. An unsent announcement still goes out once, as
    /// the acknowledgement.
    pub(super) fn heard_of(&mut self, now: Mono, prefix: u64) {
        if !self.have.limit_first(prefix) {
            self.shown(now, prefix);
        }
    }

    /// Cancels retransmissions of a record that the peer has.
    pub(super) fn shown(&mut self, now: Mono, prefix: u64) {
        let Some(gone) = self.have.remove(prefix) else { return };
        if let Announcement { pushed: Some(at), made: 0, .. } = gone {
            self.returns.sample(now.since(at));
        }
        if self.have_at == Some(gone.due) {
            self.have_at = self.have.next_due();
        }
    }
}
