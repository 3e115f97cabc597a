//! Counts one replica's failures, and decides when it is tried again.
//!
//! ```text
//! well ── FAILURES_MAX in a row ──► paused ── time and other calls pass ──► one trial call
//!   ▲                                 ▲──── it fails: twice as long ────────────┤
//!   └────────────────────────────────────── it is served ───────────────────────┘
//! ```

use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;

/// The failures in a row from which a replica gets only trial calls.
const FAILURES_MAX: u32 = 3;
/// The pauses. A trial without an outcome holds up the next for as long as the longest.
const PAUSE: Backoff = Backoff::from_millis(250, 8_000);
/// The most calls that go to others between two trials. Time alone would let trials fail a large
/// share of a slow caller's requests.
const TRIAL_SPACING_MAX: u64 = 40;
/// The doublings after which the pause and the spacing have reached their limits.
const DOUBLINGS_MAX: u32 = 6;
/// When a pause ends even without a trial, because the caller is all but idle.
const MEMORY: Duration = Duration::from_secs(120);

/// What one caller holds against one replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Failures {
    in_a_row: u32,
    doublings: u32,
    pause: Option<Pause>,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Mono,
    until: Mono,
    /// The caller's turn from which a trial is due.
    trial_turn: u64,
    /// When the trial that is still open began.
    trial: Option<Mono>,
}

impl Failures {
    /// Returns since when the replica has been paused for failing again and again.
    pub(super) fn failing_since(&self, now: Mono) -> Option<Mono> {
        let since = self.pause?.since;
        (self.in_a_row >= FAILURES_MAX && now.since(since) < MEMORY).then_some(since)
    }

    pub(super) fn is_failing(&self, now: Mono) -> bool {
        self.failing_since(now).is_some()
    }

    /// Returns whether the time of a pause has yet to pass.
    pub(super) fn is_resting(&self, now: Mono) -> bool {
        self.pause.is_some_and(|pause| now < pause.until)
    }

    /// Returns whether the call of this turn should go elsewhere.
    pub(super) fn is_paused(&self, now: Mono, turn: u64) -> bool {
        let Some(pause) = self.pause else { return false };
        let is_on_trial = pause.trial.is_some_and(|began| now.since(began) < PAUSE.max);
        now < pause.until || (self.is_failing(now) && (is_on_trial || turn < pause.trial_turn))
    }

    /// Makes a new call the trial if one is due, and returns whether so.
    pub(super) fn begin_trial(&mut self, now: Mono, turn: u64) -> bool {
        let is_due = self.is_failing(now) && !self.is_paused(now, turn);
        if is_due && let Some(pause) = &mut self.pause {
            pause.trial = Some(now);
        }
        is_due
    }

    pub(super) fn end_trial(&mut self, began: Mono) {
        if let Some(pause) = &mut self.pause {
            pause.trial.take_if(|trial| *trial == began);
        }
    }

    /// Counts a failure, and returns whether there have been too many.
    pub(super) fn count(&mut self) -> bool {
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.in_a_row >= FAILURES_MAX
    }

    pub(super) fn pause(&mut self, now: Mono, turn: u64) {
        let until = now.after(PAUSE.nth(self.doublings));
        let trial_turn = turn + TRIAL_SPACING_MAX.min(1 << self.doublings);
        self.pause = Some(Pause { since: now, until, trial_turn, trial: None });
        self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
    }

    /// Makes the next pause the shortest.
    pub(super) fn reset_backoff(&mut self) {
        self.doublings = 0;
    }

    /// Ends the pause. The backoff only shrinks, so a rare success does not make up for much.
    pub(super) fn on_served(&mut self) {
        *self = Self { doublings: self.doublings.saturating_sub(1), ..Self::default() };
    }
}
