//! Redial backoff: an immediate retry, then 0.2 s × 2ⁿ up to 30 s, with jitter.
//!
//! Each goal has one [`Redial`]. An attempt is a set of dials and fails when all of them fail. A
//! dial that hangs for [`DIAL_STALE`] no longer holds back the next attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::{Mono, NodeId};

use crate::io::{DialId, DialTarget};
use crate::limits::{DIAL_STALE, REDIAL};

/// The purpose of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Goal {
    /// Any link with this peer.
    Peer(NodeId),
    /// A link between both main doors.
    Main(NodeId),
    /// A link with the node behind a peer hint or relay, by the ID of its seed.
    Seed(usize),
    /// A link for DHT requests, which is dialled once and never retried.
    Dht(NodeId),
    /// A link with the node of another agent's relay, which is dialled once to ask for records.
    Inquiry,
}

impl Goal {
    /// Returns the peer that the dialer keeps trying to reach.
    pub(crate) fn peer(self) -> Option<NodeId> {
        match self {
            Self::Peer(peer) | Self::Main(peer) => Some(peer),
            Self::Seed(_) | Self::Dht(_) | Self::Inquiry => None,
        }
    }
}

/// The retry state for one goal.
#[derive(Debug, Default)]
pub(crate) struct Redial {
    /// Failed attempts in a row.
    attempt: u32,
    due: Option<Mono>,
    /// Pending dials. The target is `None` for an introduction, or if it may be dialled again.
    in_flight: BTreeMap<DialId, (Mono, Option<DialTarget>)>,
    /// Descriptions of the targets tried since the last success, for error messages.
    pub tried: BTreeSet<String>,
    /// At least one attempt has ended.
    pub attempted: bool,
    /// When the peer's chance to answer began: the goal arose, left the queue, or got a new instance
    /// or a welcome.
    pub began: Mono,
    /// When an attempt or a new link last ended so soon that no timeout was the cause.
    pub refused_at: Option<Mono>,
    /// When the peer last said that it is overloaded.
    pub overloaded_at: Option<Mono>,
    /// When the peer's own relays were first and last asked for it, since the last success.
    pub inquired: Option<(Mono, Mono)>,
}

/// Returns the delay after `failures` failed attempts, without jitter.
pub(crate) fn backoff(failures: u32) -> Duration {
    if failures == 0 { Duration::ZERO } else { REDIAL.nth(failures - 1) }
}

impl Redial {
    pub(crate) fn due_at(at: Mono) -> Self {
        Self { due: Some(at), began: at, ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.due
    }

    pub(crate) fn is_due(&self, now: Mono) -> bool {
        self.due.is_some_and(|at| at <= now)
    }

    pub(crate) fn failures(&self) -> u32 {
        self.attempt
    }

    pub(crate) fn is_in_flight(&self, target: &DialTarget) -> bool {
        self.in_flight.values().any(|(_, t)| t.as_ref() == Some(target))
    }

    pub(crate) fn has_fresh_dials(&self, now: Mono) -> bool {
        self.in_flight.values().any(|(at, _)| now.since(*at) < DIAL_STALE)
    }

    /// Starts an attempt; `wait` is the jittered delay to apply if it fails.
    pub(crate) fn on_attempt(
        &mut self,
        now: Mono,
        dials: Vec<(DialId, Option<DialTarget>)>,
        wait: Duration,
    ) {
        let nothing_new = dials.is_empty() && !self.has_fresh_dials(now);
        self.in_flight.extend(dials.into_iter().map(|(id, target)| (id, (now, target))));
        if nothing_new {
            self.attempt = self.attempt.saturating_add(1);
            self.attempted = true;
            self.due = Some(now.after(wait));
        } else {
            self.due = Some(now.after(DIAL_STALE + wait));
        }
    }

    /// Handles a dial that produced no authenticated link; see [`Redial::on_attempt`] for `wait`.
    pub(crate) fn on_failed(&mut self, now: Mono, dial: DialId, wait: Duration) {
        let Some((began, _)) = self.in_flight.remove(&dial) else { return };
        if self.in_flight.is_empty() {
            self.refused_at = (now.since(began) < DIAL_STALE).then_some(now);
            self.attempt = self.attempt.saturating_add(1);
            self.attempted = true;
            let next = now.after(wait);
            self.due = Some(self.due.map_or(next, |due| due.min(next)));
        }
    }

    /// Records that the goal was reached.
    pub(crate) fn on_reached(&mut self) {
        self.due = None;
        self.tried.clear();
        self.inquired = None;
        self.attempted = true;
    }

    /// Handles a dial that produced an authenticated link, or was followed by another.
    pub(crate) fn on_connected(&mut self, dial: DialId) {
        self.in_flight.remove(&dial);
    }

    /// Schedules a redial for a lost link, immediately if it had been stable.
    pub(crate) fn on_lost(&mut self, now: Mono, was_stable: bool, wait: Duration) {
        if was_stable {
            self.attempt = 0;
            self.due = Some(now);
        } else {
            self.refused_at = Some(now);
            self.attempt = self.attempt.saturating_add(1);
            self.due = Some(now.after(wait));
        }
    }

    /// Skips the backoff, because there is new information or a user is waiting.
    pub(crate) fn skip_backoff(&mut self, now: Mono) {
        self.attempt = 0;
        self.due = Some(self.due.map_or(now, |due| due.min(now)));
    }

    /// Allows pending targets to be dialled again after a network change.
    pub(crate) fn allow_redial(&mut self) {
        self.in_flight.values_mut().for_each(|(_, target)| *target = None);
    }

    /// Postpones the next attempt without counting a failure.
    pub(crate) fn put_off(&mut self, until: Mono) {
        self.due = Some(until);
    }

    /// Returns whether a pending dial belongs to this goal.
    pub(crate) fn owns(&self, dial: DialId) -> bool {
        self.in_flight.contains_key(&dial)
    }

    /// Lists the pending dials, each with its start.
    pub(crate) fn dials(&self) -> impl Iterator<Item = (DialId, Mono)> {
        self.in_flight.iter().map(|(dial, (began, _))| (*dial, *began))
    }

    /// Returns whether no dial is pending.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }
}
