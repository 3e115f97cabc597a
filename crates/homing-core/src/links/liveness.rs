//! Detects dead links by probing them after a period of silence.
//!
//! Any received message counts as activity. The interval grows with the number of links, to stay
//! within [`PROBES_PER_SECOND_MAX`]. After a local network change, a link must answer a probe
//! within [`TRIAL`], since inbound traffic does not prove that sending works. Otherwise it becomes
//! suspect and a replacement is dialled. A completely silent link gets the same time again, because
//! its streams survive a late migration. Timers restart after a suspend.

use std::time::Duration;

use homing_base::Mono;

use crate::limits::{PROBES_PER_SECOND_MAX, SILENCE_GRACE, SILENCE_PROBE, TRIAL, TRIAL_MAX};

/// The extra time that the accepting side waits before probing. One probe proves liveness to both
/// sides, but with equal timers both would often send one.
const ACCEPTOR_DELAY: Duration = Duration::from_millis(100);

/// The probe state of one link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Liveness {
    /// When data was last received.
    pub heard: Mono,
    /// The start of the current silence: `heard`, or a later time after a suspend.
    since: Mono,
    probe: Option<(u64, Mono)>,
    probe_delay: Duration,
    trial: Option<Trial>,
    /// The latest probe's round-trip time. Probes after a network change are excluded, because
    /// retransmissions inflate them.
    pub rtt: Option<Duration>,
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

/// Returns the idle time before a probe, given the number of links.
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
            probe_delay: Duration::ZERO,
            trial: None,
            rtt: None,
        }
    }

    /// Creates the state for a link that the peer dialled.
    pub(crate) fn accepted(now: Mono) -> Self {
        Self { probe_delay: ACCEPTOR_DELAY, ..Self::new(now) }
    }

    pub(crate) fn on_heard(&mut self, now: Mono) {
        self.heard = now;
        self.since = now;
        // This message makes an old unanswered probe irrelevant.
        if let Some((_, sent)) = self.probe
            && now.since(sent) > SILENCE_GRACE
        {
            self.probe = None;
        }
    }

    pub(crate) fn on_probe(&mut self, now: Mono, token: u64) {
        self.probe = Some((token, now));
    }

    pub(crate) fn on_pong(&mut self, now: Mono, token: u64) {
        if let Some((expected, sent)) = self.probe
            && expected == token
        {
            if self.trial.take().is_none() {
                self.rtt = Some(now.since(sent));
            }
            self.probe = None;
        }
    }

    /// Restarts the timers, for example after a suspend.
    pub(crate) fn restart_timers(&mut self, now: Mono) {
        self.since = now;
        self.probe = None;
        self.trial = None;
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

    pub(crate) fn verdict(&self, now: Mono, links: usize) -> Verdict {
        let after = probe_after(links);
        let silence = now.since(self.since);
        let failed = self.given_up_at().is_some_and(|at| now >= at);
        if failed || silence >= after + SILENCE_GRACE {
            Verdict::Dead
        } else if self.trial.is_some_and(|trial| now >= trial.ends() && !trial.suspected) {
            Verdict::Suspect
        } else if silence >= after + self.probe_delay && !self.has_probed_since_heard() {
            Verdict::Probe
        } else {
            Verdict::Healthy
        }
    }

    /// Returns the time when the verdict may change next.
    pub(crate) fn deadline(&self, links: usize) -> Mono {
        let probe = self.since.after(probe_after(links));
        let silence = probe.after(if self.has_probed_since_heard() {
            SILENCE_GRACE
        } else {
            self.probe_delay
        });
        let suspect = self.trial.filter(|trial| !trial.suspected).map(Trial::ends);
        let trial = suspect.or_else(|| self.given_up_at());
        trial.map_or(silence, |at| at.min(silence))
    }

    /// Returns when to close a suspect link that has been silent since the network change.
    fn given_up_at(&self) -> Option<Mono> {
        let trial = self.trial.filter(|trial| trial.suspected && self.heard <= trial.began)?;
        Some(trial.ends().after(trial.timeout))
    }

    fn has_probed_since_heard(&self) -> bool {
        self.probe.is_some_and(|(_, sent)| sent > self.since)
    }
}
