//! Detects dead links by probing them after a period of silence.
//!
//! A link is *in use* until a time that its owner keeps extending, and then until it is next heard.
//! Otherwise it is *quiet* and rarely probed. Any received message ends a silence, but does not put
//! the link in use. A link that only silent streams keep in use is probed less often. Only a probe
//! that stays unanswered makes a link dead.
//!
//! The interval grows with the number of links in use at either end, to stay within
//! [`PROBES_PER_SECOND_MAX`]. After a local network change, a link must answer a probe
//! within [`TRIAL`], since inbound traffic does not prove that sending works. Otherwise it becomes
//! suspect and a replacement is dialled. A completely silent link gets the same time again, because
//! its streams survive a late migration. Timers restart after a suspend.
//!
//! A peer *lags* if its answers take much longer than usual, or only its transport acknowledges a
//! probe. It is then busy rather than dead, and has longer to answer for a while.

use std::time::Duration;

use homing_types::Mono;

use crate::limits::{
    BUSY_MAX, IN_USE_BRIEFLY, LAG_GRACE, LAG_MEMORY, LAG_MIN, LAG_PAUSE_MAX, PACE_MAX, PACE_MEMORY,
    PROBES_PER_SECOND_MAX, SILENCE_GRACE, SILENCE_GRACE_MAX, SILENCE_HELD, SILENCE_PROBE,
    SILENCE_QUIET, TRIAL, TRIAL_MAX,
};

/// The extra time that the accepting side waits before probing. One probe proves liveness to both
/// sides, but with equal timers both would often send one.
const ACCEPTOR_DELAY: Duration = Duration::from_millis(100);
/// The same for a quiet link.
const ACCEPTOR_DELAY_QUIET: Duration = Duration::from_secs(15);

/// The probe state of one link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Liveness {
    /// When data was last received.
    pub heard: Mono,
    /// The start of the current silence: `heard`, or a later time after a suspend.
    since: Mono,
    probe: Option<(u64, Mono)>,
    /// The oldest unanswered probe that a later one has replaced. The slowest answers are to these.
    overtaken: Option<(u64, Mono)>,
    is_acceptor: bool,
    in_use_until: Mono,
    /// From then on, only silent streams keep the link in use.
    active_until: Mono,
    /// The pause between probes that the peer has asked for with its latest answer.
    pub pace: Duration,
    /// A silence that begins after this ignores that request.
    paced_until: Mono,
    /// When the peer's latest probe arrived.
    pub probed_by_peer: Option<Mono>,
    /// A public peer's slowest recent round trip, which halves with each faster one.
    slowest: Option<Duration>,
    fastest: Option<Duration>,
    /// The peer's latest lag, on this link or another.
    pub lagged: Option<Lag>,
    /// Since when only the peer's transport has responded.
    stuck_since: Option<Mono>,
    /// When the latest probe that was answered had been sent.
    answered: Mono,
    trial: Option<Trial>,
    /// The latest probe's round-trip time. Probes after a network change are excluded, because
    /// retransmissions inflate them.
    pub rtt: Option<Duration>,
}

/// A late answer. The later of two lags is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lag {
    pub at: Mono,
    pub took: Duration,
}

impl Lag {
    /// Returns when it is forgotten. The next sign from a very slow peer takes longer too.
    pub(crate) fn ends(self) -> Mono {
        self.at.after(LAG_MEMORY + 2 * self.took.min(LAG_MEMORY))
    }

    /// Returns the time that the peer's next answer may take.
    pub(crate) fn grace(self) -> Duration {
        let least = if self.took < LAG_MIN { SILENCE_GRACE } else { LAG_GRACE };
        (self.took * 3).clamp(least, SILENCE_GRACE_MAX)
    }
}

/// The deadline for answering a probe after a local network change.
#[derive(Clone, Copy, Debug)]
struct Trial {
    began: Mono,
    timeout: Duration,
    suspected: bool,
}

impl Trial {
    fn ends(self) -> Mono {
        self.began.after(self.timeout)
    }
}

/// The action that a link needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Healthy,
    Probe,
    /// The link seems not to have migrated; call [`Liveness::suspect`].
    Suspect,
    Dead,
}

/// Returns the idle time before a probe, given the number of links in use.
pub(crate) fn probe_after(links: usize) -> Duration {
    let links = u64::try_from(links).unwrap_or(u64::MAX);
    SILENCE_PROBE.max(Duration::from_millis(links.saturating_mul(1_000) / PROBES_PER_SECOND_MAX))
}

impl Liveness {
    pub(crate) fn new(now: Mono) -> Self {
        Self {
            heard: now,
            since: now,
            probe: None,
            overtaken: None,
            is_acceptor: false,
            in_use_until: now.after(IN_USE_BRIEFLY),
            active_until: now.after(IN_USE_BRIEFLY),
            pace: Duration::ZERO,
            paced_until: Mono::default(),
            probed_by_peer: None,
            slowest: None,
            fastest: None,
            lagged: None,
            stuck_since: None,
            answered: now,
            trial: None,
            rtt: None,
        }
    }

    /// Creates the state for a link that the peer dialled.
    pub(crate) fn accepted(now: Mono) -> Self {
        Self { is_acceptor: true, ..Self::new(now) }
    }

    /// Lets slow round trips, starting with this one, extend the time to answer a probe. An
    /// overloaded public node would otherwise lose all its links at once.
    pub(crate) fn tolerate_delays(&mut self, round_trip: Duration) {
        self.slowest = Some(round_trip);
    }

    /// Keeps the link in use at least until then. If it has been silent, a probe is due at once.
    pub(crate) fn use_until(&mut self, until: Mono) {
        self.active_until = self.active_until.max(until);
        self.hold_until(until);
    }

    /// Does the same for silent streams, which can wait longer for the news of a dead peer.
    pub(crate) fn hold_until(&mut self, until: Mono) {
        self.in_use_until = self.in_use_until.max(until);
    }

    pub(crate) fn set_pace(&mut self, now: Mono, millis: u32) {
        self.pace = Duration::from_millis(millis.into()).min(PACE_MAX);
        self.paced_until = now.after(PACE_MEMORY);
    }

    /// Checks the link soon, whatever pace the peer has asked for.
    pub(crate) fn doubt(&mut self, now: Mono) {
        self.paced_until = Mono::default();
        self.use_until(now.after(IN_USE_BRIEFLY));
    }

    pub(crate) fn is_used_until(&self, until: Mono) -> bool {
        self.active_until >= until
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.since < self.in_use_until || self.trial.is_some()
    }

    /// Returns whether the link is neither in use nor waiting for the answer to a probe.
    pub(crate) fn is_at_rest(&self) -> bool {
        !self.is_in_use() && self.unanswered_probe().is_none()
    }

    pub(crate) fn on_heard(&mut self, now: Mono) {
        self.heard = now;
        self.stuck_since = None;
        self.since = now;
        // This message makes an old unanswered probe irrelevant.
        if let Some((_, sent)) = self.probe
            && now.since(sent) > SILENCE_GRACE_MAX
        {
            self.probe = None;
        }
    }

    pub(crate) fn on_probe(&mut self, now: Mono, token: u64) {
        self.overtaken = self.overtaken.or(self.probe).filter(|_| self.trial.is_none());
        self.probe = Some((token, now));
    }

    pub(crate) fn on_pong(&mut self, now: Mono, token: u64) {
        self.pace = Duration::ZERO;
        if let Some((_, sent)) = self.overtaken.take_if(|(expected, _)| *expected == token) {
            self.on_answer(now, now.since(sent));
        }
        if let Some((expected, sent)) = self.probe
            && expected == token
        {
            if self.trial.take().is_none() {
                let took = now.since(sent);
                self.on_answer(now, took);
                self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
                self.answered = sent;
                self.slowest = self.slowest.map(|slowest| took.max(slowest / 2));
                self.rtt = if took <= SILENCE_GRACE { Some(took) } else { self.rtt };
            }
            self.probe = None;
            self.overtaken = None;
        }
    }

    /// Notes how long the peer took to answer.
    pub(crate) fn on_answer(&mut self, now: Mono, took: Duration) {
        // Until the path has been measured, it may just be long.
        if took > self.fastest.unwrap_or(LAG_MIN) + LAG_MIN {
            self.lagged = Some(Lag { at: now, took });
        }
    }

    /// Starts the silence again because the peer's transport has responded, up to [`BUSY_MAX`].
    pub(crate) fn on_acknowledged(&mut self, now: Mono) {
        let asked = self.unanswered_probe().unwrap_or(now);
        let stuck = now.since(*self.stuck_since.get_or_insert(asked));
        if stuck < BUSY_MAX && self.trial.is_none() {
            self.lagged = Some(Lag { at: now, took: stuck.max(self.lag(now) / 2) });
            self.since = now;
            self.use_until(now.after(IN_USE_BRIEFLY));
        }
    }

    pub(crate) fn lagged_at(&self) -> Option<Mono> {
        self.lagged.map(|lag| lag.at)
    }

    /// Returns how long the peer took when it last lagged, or zero if that is not recent.
    pub(crate) fn lag(&self, now: Mono) -> Duration {
        self.lagged.filter(|lag| now < lag.ends()).map_or(Duration::ZERO, |lag| lag.took)
    }

    /// Returns whether the peer has read what was sent until then, as a later probe has shown.
    pub(crate) fn has_caught_up(&self, sent: Mono) -> bool {
        self.answered > sent
    }

    pub(crate) fn is_on_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// Restarts the timers and checks the link soon, for example after a suspend.
    pub(crate) fn restart_timers(&mut self, now: Mono) {
        self.since = now;
        self.probe = None;
        self.overtaken = None;
        self.trial = None;
        self.use_until(now.after(IN_USE_BRIEFLY));
    }

    /// Requires a probe reply after a local network change. A slow link gets three round trips, up
    /// to [`TRIAL_MAX`]. Repeated calls do not extend the deadline.
    pub(crate) fn put_on_trial(&mut self, now: Mono) {
        if self.trial.is_none() {
            self.restart_timers(now);
            let timeout = (self.rtt.unwrap_or_default() * 3).clamp(TRIAL, TRIAL_MAX);
            self.trial = Some(Trial { began: now, timeout, suspected: false });
        }
    }

    /// Marks the link as suspect until it answers.
    pub(crate) fn suspect(&mut self) {
        if let Some(trial) = &mut self.trial {
            trial.suspected = true;
        }
    }

    pub(crate) fn is_suspected(&self) -> bool {
        self.trial.is_some_and(|trial| trial.suspected)
    }

    /// Returns the action that is due, given the number of `links` in use.
    pub(crate) fn verdict(&self, now: Mono, links: usize) -> Verdict {
        if self.given_up_at().into_iter().chain(self.dead_at(links)).any(|at| now >= at) {
            Verdict::Dead
        } else if self.trial.is_some_and(|trial| now >= trial.ends() && !trial.suspected) {
            Verdict::Suspect
        } else if now >= self.probe_at(links) && self.unanswered_probe().is_none() {
            Verdict::Probe
        } else {
            Verdict::Healthy
        }
    }

    /// Returns the time when the verdict may change next.
    pub(crate) fn deadline(&self, links: usize) -> Mono {
        let silence = self.dead_at(links).unwrap_or_else(|| self.probe_at(links));
        let suspect = self.trial.filter(|trial| !trial.suspected).map(Trial::ends);
        let trial = suspect.or_else(|| self.given_up_at());
        trial.map_or(silence, |at| at.min(silence))
    }

    fn probe_at(&self, links: usize) -> Mono {
        let (silence, delay) = if self.is_in_use() {
            let own = probe_after(links) + self.lag(self.since).min(LAG_PAUSE_MAX);
            let is_active = self.since < self.active_until || self.trial.is_some();
            let own = if is_active { own } else { own.max(SILENCE_HELD) };
            (if self.since < self.paced_until { own.max(self.pace) } else { own }, ACCEPTOR_DELAY)
        } else {
            (SILENCE_QUIET, ACCEPTOR_DELAY_QUIET)
        };
        self.since.after(if self.is_acceptor { silence + delay } else { silence })
    }

    /// Returns when the unanswered probe, if there is one, has had its time.
    fn dead_at(&self, links: usize) -> Option<Mono> {
        let (sent, due) = (self.unanswered_probe()?, self.since.after(probe_after(links)));
        if !self.is_in_use() {
            return Some(sent.after(SILENCE_GRACE_MAX));
        }
        // The acceptor's delay does not postpone its verdict.
        let start = if sent.since(due) <= ACCEPTOR_DELAY * 2 { due } else { sent };
        let lagging = self.lagged.filter(|lag| sent < lag.ends()).map(Lag::grace);
        let grace = (self.slowest.unwrap_or_default() * 3).max(lagging.unwrap_or_default());
        Some(start.after(grace.clamp(SILENCE_GRACE, SILENCE_GRACE_MAX)))
    }

    /// Returns when to close a suspect link that has been silent since the network change.
    fn given_up_at(&self) -> Option<Mono> {
        let trial = self.trial.filter(|trial| trial.suspected && self.heard <= trial.began)?;
        Some(trial.ends().after(trial.timeout))
    }

    /// Returns when a probe was sent during the current silence.
    pub(crate) fn unanswered_probe(&self) -> Option<Mono> {
        self.probe.map(|(_, sent)| sent).filter(|sent| *sent > self.since)
    }
}
