//! Notices members that do not answer, so that their names and calls pass to others within 2 s.
//!
//! ```text
//! caller: a dial or a probe is unanswered ──Suspect──► relay: doubts its link ──silent──► offline
//! ```
//! A node also doubts its own link to a member that its relay reports as offline.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{Mono, NodeId, Record};

use super::FleetState;
use super::lookups::awaits_seed;
use crate::agent::change::Change;
use crate::agent::connections::crowd_delay;
use crate::agent::context::Context;
use crate::agent::overload;
use crate::agent::protocols::availability;
use crate::agent::state::State;
use crate::deadlines::Deadlines;
use crate::fleets::limits::{
    DOUBT_PER_CALLER, DOUBT_TIMEOUT, GIVE_UP_AFTER, RESTART_AGE_MAX, RESTART_GRACE, SUSPECT_AFTER,
};
use crate::io::PeerRef;
use crate::limits::BUSY_MAX;
use crate::links::redial::Goal;

/// The members that this agent is waiting to hear from.
#[derive(Default)]
pub(super) struct Silence {
    /// The contacts with an unanswered dial or probe.
    waits: BTreeMap<NodeId, Wait>,
    /// When each wait has its next step.
    steps: Deadlines<NodeId>,
    /// The number of fleets in which no relay could tell who runs, at the last tick.
    judged: usize,
    /// The linked peers that may have stopped, and since when.
    doubts: BTreeMap<NodeId, Mono>,
    /// When each of them is looked at: at once after a change, or when its answer is overdue.
    verdicts: Deadlines<NodeId>,
    /// The contacts whose new instance has had no link yet, and until when that is excused.
    restarted: Deadlines<NodeId>,
}

#[derive(Clone, Copy)]
struct Wait {
    since: Mono,
    is_suspected: bool,
}

impl Wait {
    fn since(since: Mono) -> Self {
        Self { since, is_suspected: false }
    }
}

impl Silence {
    pub(super) fn is_in_doubt(&self, peer: NodeId) -> bool {
        self.doubts.contains_key(&peer)
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.steps.next().into_iter().chain(self.verdicts.next()).min()
    }
}

/// Returns whether a peer may have stopped, so that its next message is news.
pub(crate) fn is_in_doubt(state: &State, peer: NodeId) -> bool {
    state.fleets.silence.is_in_doubt(peer)
}

/// Returns whether a linked relay says that a member runs. It checks one that keeps us waiting.
pub(crate) fn is_vouched_for(state: &State, peer: NodeId) -> bool {
    state.fleets.is_contact(peer) && state.fleets.machine.is_vouched_for(peer)
}

/// Returns whether a member has only just started again. Its relay's word on it may be outdated.
pub(crate) fn has_just_restarted(state: &State, now: Mono, peer: NodeId) -> bool {
    state.fleets.silence.restarted.get(&peer).is_some_and(|until| now < until)
}

impl Context<'_, FleetState> {
    /// Follows a member from the end of one instance to its first link with the next.
    pub(super) fn follow_restart(&mut self, change: &Change) {
        match change {
            Change::LinkDown { peer, was_stable: false, was_last: true, .. } => {
                self.ask_about_stop(*peer)
            }
            Change::PeerMoved(record) => self.note_restart(record),
            Change::LinkUp { peer, .. } => self.own().silence.restarted.set(*peer, None),
            _ => {}
        }
    }

    /// A host can stop before it has told a new caller that it is draining, but its relay knows.
    fn ask_about_stop(&mut self, peer: NodeId) {
        let now = self.now;
        if self.fleets.is_called(peer)
            && is_vouched_for(self, peer)
            && !overload::awaits_hub(self, now.mono, peer)
            && !availability::expects_successor(self, now, &PeerRef::NodeId(peer))
        {
            self.own().machine.suspect(now, peer, false);
        }
    }

    fn note_restart(&mut self, record: &Record) {
        let now = self.now;
        let peer = record.node_id();
        if self.fleets.is_contact(peer) && now.wall.since(record.issued) < RESTART_AGE_MAX {
            let restarted = &mut self.own().silence.restarted;
            restarted.take_due(now.mono);
            restarted.set(peer, Some(now.mono.after(RESTART_GRACE)));
        }
    }

    /// Starts to wait for a link that a command needs. A wait that is long over starts again.
    pub(super) fn expect_link(&mut self, peer: NodeId) {
        let now = self.now.mono;
        if self.fleets.is_contact(peer) && !self.connections.links.is_connected(peer) {
            // A caller that gets no answer asks the relay to probe the member. When a popular member
            // stops, hundreds ask at once, and one probe answers them all. So while the relay is
            // loaded, each of them asks again only after `BUSY_MAX`.
            let is_in_crowd = overload::leaves_to_relay(self, now, peer);
            let lasts = if is_in_crowd { BUSY_MAX } else { 2 * GIVE_UP_AFTER };
            let wait = self.own().silence.waits.entry(peer).or_insert(Wait::since(now));
            if now.since(wait.since) >= lasts {
                *wait = Wait::since(now);
            }
        }
    }

    /// Has a peer's links probed. It counts as offline for tags until it answers.
    pub(super) fn doubt(&mut self, peer: NodeId) {
        let now = self.now.mono;
        if !self.fleets.silence.is_in_doubt(peer) {
            let FleetState { silence, machine, .. } = self.own();
            silence.doubts.insert(peer, now);
            silence.verdicts.set(peer, Some(now));
            machine.touch_replica(peer);
            self.emit(Change::DoubtPeer(peer));
        }
    }

    pub(super) fn review_silence(&mut self) {
        let now = self.now.mono;
        for peer in self.own().silence.verdicts.take_due(now) {
            self.review_doubt(peer);
        }
        self.review_waits();
    }

    /// Has the next tick look at a peer in doubt, because something about it has changed.
    pub(super) fn touch_doubt(&mut self, peer: NodeId) {
        let now = self.now.mono;
        if self.fleets.silence.is_in_doubt(peer) {
            self.own().silence.verdicts.set(peer, Some(now));
        }
    }

    /// Ends a doubt that has been answered, or gives its verdict, or schedules that.
    fn review_doubt(&mut self, peer: NodeId) {
        let now = self.now;
        let Some(&since) = self.fleets.silence.doubts.get(&peer) else { return };
        let links = self.connections.links.of(peer).filter(|link| !link.brief);
        let heard = links.map(|link| link.liveness.heard).max();
        if heard.is_none_or(|heard| heard > since) {
            let FleetState { silence, machine, .. } = self.own();
            silence.doubts.remove(&peer);
            machine.set_silent(now, peer, false);
            return machine.touch_replica(peer);
        }
        match self.late_at(peer) {
            Some(at) if at <= now.mono => self.own().machine.set_silent(now, peer, true),
            // The peer keeps the time that it was given, even if the reasons expire meanwhile.
            late_at => self.own().silence.verdicts.set(peer, late_at),
        }
    }

    /// Returns when a peer in doubt has had its time to answer; `None` until it has been probed.
    fn late_at(&self, peer: NodeId) -> Option<Mono> {
        let now = self.now.mono;
        let probed = self.probed_at(peer)?;
        let start = probed.max(self.connections.stalled_at.unwrap_or_default());
        let lag = self.connections.links.of(peer).map(|link| link.liveness.lag(now)).max();
        let others = self.fleets.machine.suspecters(now, peer).skip(1).count();
        let crowd = DOUBT_PER_CALLER * u32::try_from(others).unwrap_or(u32::MAX);
        let patience = DOUBT_TIMEOUT.max(3 * lag.unwrap_or_default());
        Some(start.after(patience + crowd + self.leeway(peer)))
    }

    /// Returns the further time that a linked peer has in a crowd, where a false alarm adds to the
    /// load. Its link has four times as much.
    fn leeway(&self, peer: NodeId) -> Duration {
        let delays = self.connections.links.of(peer).map(|link| crowd_delay(self, link));
        delays.max().unwrap_or_default() / 4
    }

    /// Returns since when every link to a peer has had an unanswered probe.
    fn probed_at(&self, peer: NodeId) -> Option<Mono> {
        let links = self.connections.links.of(peer).filter(|link| !link.brief);
        let probes = links.map(|link| link.liveness.unanswered_probe());
        probes.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Returns the wait for a contact as it stands now.
    fn wait_for(&self, peer: NodeId) -> Option<Wait> {
        let fleets = &self.fleets;
        let before = fleets.silence.waits.get(&peer).copied();
        if !fleets.is_contact(peer) || overload::awaits_hub(self, self.now.mono, peer) {
            return None;
        }
        if self.connections.links.is_connected(peer) {
            let at = self.probed_at(peer)?;
            // Nothing here waits for a mere caller, unless its name has to pass to another.
            let matters = fleets.is_called(peer) || fleets.machine.is_named_as_caller(peer);
            return matters.then_some(before.filter(|w| w.since == at).unwrap_or(Wait::since(at)));
        }
        let is_dialled =
            self.dialer.goals.contains_key(&Goal::Peer(peer)) || self.requests.needs_link(peer);
        // A dial that waits for its turn has had no chance to be answered.
        let before = before.filter(|wait| wait.is_suspected || !self.dialer.is_queued(peer));
        is_dialled.then_some(before.unwrap_or(Wait::since(self.now.mono)))
    }

    /// Starts, restarts or ends the wait for a peer, and schedules its next step.
    pub(super) fn update_wait(&mut self, peer: NodeId) {
        let wait = self.wait_for(peer);
        let leeway = self.leeway(peer);
        let Silence { waits, steps, judged, .. } = &mut self.own().silence;
        let Some(wait) = wait else {
            waits.remove(&peer);
            return steps.set(peer, None);
        };
        waits.insert(peer, wait);
        let delay = if wait.is_suspected {
            (*judged > 0).then_some(GIVE_UP_AFTER)
        } else {
            Some(SUSPECT_AFTER + leeway)
        };
        steps.set(peer, delay.map(|delay| wait.since.after(delay)));
    }

    fn review_waits(&mut self) {
        let now = self.now;
        let judged = if awaits_seed(self) { 0 } else { self.fleets.machine.judged_alone(now) };
        if std::mem::replace(&mut self.own().silence.judged, judged) != judged {
            for peer in self.fleets.silence.waits.keys().copied().collect::<Vec<_>>() {
                self.update_wait(peer);
            }
        }
        for peer in self.own().silence.steps.take_due(now.mono) {
            self.take_step(peer);
        }
        // No change tells of an answered probe, which must not cost a wakeup.
        while let Some(at) = self.fleets.silence.steps.next()
            && let Some(peer) = self.own().silence.steps.pop_due(at)
        {
            if self.wait_for(peer).is_some() {
                return self.own().silence.steps.set(peer, Some(at));
            }
            self.own().silence.waits.remove(&peer);
        }
    }

    fn take_step(&mut self, peer: NodeId) {
        let now = self.now;
        self.update_wait(peer);
        let is_awaited = self.requests.needs_link(peer);
        let leeway = self.leeway(peer);
        let FleetState { silence, machine, .. } = self.own();
        let Some(wait) = silence.waits.get_mut(&peer) else { return };
        let waited = now.mono.since(wait.since);
        if !wait.is_suspected && waited < SUSPECT_AFTER + leeway {
            return;
        }
        if !wait.is_suspected {
            if !machine.suspect(now, peer, is_awaited) {
                return silence.steps.set(peer, Some(now.mono.after(SUSPECT_AFTER)));
            }
            wait.is_suspected = true;
        }
        let give_up_at = (silence.judged > 0).then_some(wait.since.after(GIVE_UP_AFTER));
        if give_up_at.is_some_and(|at| at <= now.mono) {
            machine.give_up_on(now, peer);
        }
        silence.steps.set(peer, give_up_at.filter(|at| *at > now.mono));
    }
}
