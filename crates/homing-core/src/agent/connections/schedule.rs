//! Keeps each link's next deadline in order, and postpones it while a delay is not the peer's.
//!
//! A link is scheduled again whenever it was borrowed for writing, or a change has named its peer.
//! Anything else can only postpone its deadline, which is then noticed when the old one comes.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::Mono;

use super::pace::is_large_relay;
use super::{Connections, crowd_delay};
use crate::agent::context::Context;
use crate::deadlines::Deadlines;
use crate::io::LinkId;
use crate::limits::{BUSY_MAX, HELLO_TIMEOUT, LAG_GRACE, LINK_IDLE, LOOKUP_TIMEOUT, SILENCE_GRACE};
use crate::links::liveness::probe_after;
use crate::links::{Link, set_member};

/// When the links need attention.
#[derive(Default)]
pub(super) struct Schedule {
    pub due: Deadlines<LinkId>,
    /// The links that are probed at the fast rate.
    in_use: BTreeSet<LinkId>,
    /// The number of links that the probes are paced for. It falls only in steps, because each step
    /// brings the deadlines of all those links forward.
    pub pace: usize,
}

impl Connections {
    /// Returns whether a link works, but may not have got to the answer to what was sent `since`.
    pub(crate) fn is_slow(&self, now: Mono, link: LinkId, since: Mono) -> bool {
        let Some(link) = self.links.link(link) else { return false };
        let liveness = &link.liveness;
        // A public node answers in order. A private one may have ignored the question.
        let is_answering = link.proven.is_some_and(|proven| proven.public)
            && liveness.heard > since
            && now.since(liveness.heard) < LOOKUP_TIMEOUT;
        let is_behind = is_answering || !liveness.lag(now).is_zero();
        now.since(since) < BUSY_MAX
            && !liveness.has_caught_up(since)
            && (is_behind || now < self.excused_until(link, since))
    }

    /// Returns the time before which the answer to what was `sent` may be held up on this side.
    fn excused_until(&self, link: &Link, sent: Mono) -> Mono {
        let delayed_at = self.stalled_at.max(self.relay_lagged_at.filter(|_| link.relayed));
        delayed_at.map_or(sent, |at| at.after(SILENCE_GRACE).min(sent.after(BUSY_MAX)))
    }
}

impl Context<'_, Connections> {
    /// Returns when an unauthenticated link is closed.
    pub(super) fn hello_deadline(&self, link: &Link) -> Mono {
        // A stranger must not hold its place longer just by acknowledging packets.
        let is_busy = link.dial.is_some() && link.liveness.lagged_at().is_some();
        let is_relay = link.dial.is_some_and(|dial| self.dialer.is_for_relay(dial));
        let is_queued = is_relay && link.relayed && link.doubted_at.is_none();
        let timeout = if is_busy || is_queued { BUSY_MAX } else { HELLO_TIMEOUT };
        link.up_at.after(timeout).max(self.connections.excused_until(link, link.up_at))
    }

    /// Returns when an ordinary link is next probed or judged.
    pub(super) fn silence_deadline(&self, link: &Link) -> Mono {
        let deadline = link.liveness.deadline(self.connections.schedule.pace);
        // After a network change, a second link is cheaper than waiting.
        let probe = link.liveness.unanswered_probe().filter(|_| !link.liveness.is_on_trial());
        let Some(sent) = probe else { return deadline };
        deadline
            .max(self.connections.excused_until(link, sent))
            .max(sent.after(self.patience(link)))
    }

    /// Returns how long a probe may take on a link whose replacement would only add to a load.
    fn patience(&self, link: &Link) -> Duration {
        let is_doubted = link.doubted_at >= Some(link.liveness.heard);
        let Some(peer) = link.peer().filter(|_| !is_doubted) else { return Duration::ZERO };
        let crowd_delay = crowd_delay(self, link);
        if (link.relayed || !crowd_delay.is_zero()) && self.dialer.is_connected_relay(peer) {
            // A relay and its node are one process, so the node runs while the connection holds. A
            // hub without this link would count as stopped, and its crowd would dial its front door.
            BUSY_MAX
        } else if is_large_relay(self) && self.counts_as_load(peer) {
            // Its callers learn of its silence without this. Members that lost their link in a burst
            // would all dial again.
            // Test: `a_large_relay_reports_a_silent_member_long_before_it_closes_its_link`.
            BUSY_MAX
        } else if self.fleets.is_mere_caller(peer) {
            // It may be calling hundreds. Nothing here waits for it, and it checks the link itself.
            LAG_GRACE.max(crowd_delay)
        } else {
            crowd_delay
        }
    }

    /// Brings the deadlines of the touched links up to date.
    pub(crate) fn schedule_links(&mut self) {
        let mut ids = std::mem::take(&mut self.own().links.touched);
        for id in &ids {
            self.use_if_busy(*id);
            self.count_use(*id);
            self.share_lag(*id);
        }
        let Connections { links, schedule, .. } = self.own();
        ids.append(&mut links.touched);
        let count = schedule.in_use.len();
        let is_unpaced = probe_after(count) == probe_after(0);
        if count > schedule.pace || count < schedule.pace * 3 / 4 || is_unpaced {
            if probe_after(count) < probe_after(schedule.pace) {
                ids.extend(&schedule.in_use);
            }
            schedule.pace = count;
        }
        for id in ids {
            let at = self.connections.links.link(id).and_then(|link| self.deadline_of(link));
            self.own().schedule.due.set(id, at);
        }
    }

    fn count_use(&mut self, id: LinkId) {
        let link = self.connections.links.link(id).filter(|link| !link.brief);
        let is_in_use = link.is_some_and(|link| link.liveness.is_in_use());
        set_member(&mut self.own().schedule.in_use, id, is_in_use);
    }

    fn deadline_of(&self, link: &Link) -> Option<Mono> {
        match link.proven {
            None => Some(self.hello_deadline(link)),
            Some(_) if link.brief => self.trust_repeat_at(link),
            Some(_) => {
                let silence = self.silence_deadline(link);
                let idle = link.idle_since.map(|at| at.after(LINK_IDLE));
                [self.trust_repeat_at(link), Some(silence), idle].into_iter().flatten().min()
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn check_schedule(&self) {
        for link in self.connections.links.iter() {
            let scheduled = self.connections.schedule.due.get(&link.id).unwrap_or(Mono::MAX);
            assert!(self.deadline_of(link).is_none_or(|at| scheduled <= at), "late: {link:?}");
            let Some(peer) = link.peer().filter(|_| !link.brief) else { continue };
            let is_idle = link.dial.is_some() && !self.dialer.needs(peer);
            let is_busy = self.fleets.has_streams(peer) || self.requests.needs_link(peer);
            assert_eq!(link.idle_since.is_some(), is_idle, "{link:?}");
            assert!(!is_busy || link.liveness.is_in_use(), "not in use: {link:?}");
        }
    }
}
