//! Follows the calls at each replica: when one may be sent, and what its outcome means.

use std::time::Duration;

use homing_types::{Mono, NodeId};

use super::failures::Failures;
use super::{Chooser, Member, SUBSET};

/// The calls of a burst that a replica gets before it has served one. A failed request cannot be
/// sent again, so this is what a failing replica costs the burst.
const PROBATION_CALLS_MAX: usize = 24;
/// How long a slow replica must go without failing to get the rest. Without a link, twice as long.
const PROBATION: Duration = Duration::from_secs(1);
/// How long a call waits for the rest of the members, if all that are known are busy.
const LIST_WAIT_MAX: Duration = Duration::from_secs(5);

/// A request or stream that counts as open at a replica.
#[derive(Clone, Copy, Debug)]
pub struct OpenCall {
    /// The replica.
    pub peer: NodeId,
    /// When it was chosen.
    pub began: Mono,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Ordinary,
    Trial,
    AwaitsProbation,
    AwaitsList,
}

/// Whether a call may be sent to the replica that was chosen for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It may be sent.
    Send,
    /// Ask again at this time, or when there is news of the replica.
    Wait(Mono),
    /// End it, and choose again.
    ChooseAgain,
}

/// How a request went that a replica has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The replica did its part, which includes refusing a bad request.
    Served,
    /// It reported a fault or overload of its own, broke off, or hung until the client left.
    Failed,
}

impl Chooser {
    /// Counts a request or stream as open, until [`Self::end`].
    pub fn begin(&mut self, now: Mono, peer: NodeId) -> OpenCall {
        let kind = self.classify(now, peer);
        self.open += 1;
        self.add_open(peer, 1);
        OpenCall { peer, began: now, kind }
    }

    fn classify(&mut self, now: Mono, peer: NodeId) -> Kind {
        // No other replica would take the call, so there is nothing to wait for.
        if self.sticky_member() == Some(peer) {
            return Kind::Ordinary;
        }
        let Some(member) = self.members.get_mut(&peer) else { return Kind::Ordinary };
        if member.open == 0 {
            let length = if member.replica.link.is_some() { PROBATION } else { 2 * PROBATION };
            member.probation_ends = Some(now.after(length));
        }
        if member.failures.begin_trial(now, self.turns) {
            Kind::Trial
        } else if member.failures.is_paused(now, self.turns) {
            // It was chosen because no other is left.
            Kind::Ordinary
        } else if self.is_partial && member.open > 0 {
            Kind::AwaitsList
        } else if member.open >= PROBATION_CALLS_MAX && self.usable.len() > 1 {
            Kind::AwaitsProbation
        } else {
            Kind::Ordinary
        }
    }

    /// Counts a request or stream as ended.
    pub fn end(&mut self, call: OpenCall) {
        self.open = self.open.saturating_sub(1);
        self.add_open(call.peer, -1);
        if call.kind == Kind::Trial
            && let Some(member) = self.members.get_mut(&call.peer)
        {
            member.failures.end_trial(call.began);
        }
    }

    fn add_open(&mut self, peer: NodeId, calls: isize) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        let is_usable = self.by_load.remove(&(member.open, member.rank));
        member.open = member.open.saturating_add_signed(calls);
        if is_usable {
            self.by_load.insert((member.open, member.rank));
        }
    }

    /// Decides whether a call that another replica could take may be sent now.
    #[must_use]
    pub fn admission(&self, now: Mono, call: OpenCall) -> Admission {
        let member = self.members.get(&call.peer).filter(|member| {
            let failures = &member.failures;
            self.usable.contains(&member.rank)
                && !failures.is_resting(now)
                && !failures.is_failing(now)
        });
        let until = match (call.kind, member) {
            (Kind::Ordinary | Kind::Trial, _) => None,
            (Kind::AwaitsProbation, Some(member)) => member.probation_ends,
            (Kind::AwaitsList, Some(_)) if self.is_partial => Some(call.began.after(LIST_WAIT_MAX)),
            _ => return Admission::ChooseAgain,
        };
        until.filter(|until| now < *until).map_or(Admission::Send, Admission::Wait)
    }

    /// Pauses a replica that has not taken a call. Calls that fail together count as one failure.
    pub fn on_failure(&mut self, now: Mono, peer: NodeId) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        if !member.failures.is_resting(now) {
            let was_failing = member.failures.is_failing(now);
            let is_failing = member.failures.count();
            self.pause(now, peer, is_failing && !was_failing);
        }
    }

    /// Notes how a request went, and returns whether calls that wait for the replica are affected.
    pub fn on_outcome(&mut self, now: Mono, call: OpenCall, outcome: Outcome) -> bool {
        let Some(member) = self.members.get_mut(&call.peer) else { return false };
        let failing_since = member.failures.failing_since(now);
        // What was under way when a pause began says nothing about a recovery.
        if failing_since.is_some_and(|since| call.began < since) {
            return false;
        }
        if outcome == Outcome::Served {
            member.failures.on_served();
            self.last_served = Some(now);
            self.newly_failing = 0;
            return member.probation_ends.take().is_some();
        }
        let was_failing = failing_since.is_some();
        if (was_failing && member.failures.is_resting(now)) || !member.failures.count() {
            return false;
        }
        self.pause(now, call.peer, !was_failing);
        true
    }

    fn pause(&mut self, now: Mono, peer: NodeId, is_newly_failing: bool) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        self.newly_failing += usize::from(is_newly_failing);
        // If so many fail and none serves, the fault is probably in the requests.
        if self.newly_failing >= SUBSET {
            member.failures.reset_backoff();
        }
        member.failures.pause(now, self.turns);
        if !self.are_all_failing(now) {
            return;
        }
        // None is worse than the others, so they share the calls again.
        self.newly_failing = 0;
        for rank in &self.usable {
            if let Some(member) = self.members.get_mut(&rank.peer) {
                member.failures = Failures::default();
                member.probation_ends = None;
            }
        }
    }

    fn are_all_failing(&self, now: Mono) -> bool {
        self.usable.iter().all(|rank| self.members[&rank.peer].failures.is_failing(now))
    }

    /// Lists the replicas that are paused because they keep failing.
    #[must_use]
    pub fn paused(&self, now: Mono) -> Vec<NodeId> {
        if self.are_all_failing(now) {
            return Vec::new();
        }
        // One that only waits for its trial is not blamed unless another has done better.
        let is_paused = |member: &&Member| {
            let since = member.failures.failing_since(now);
            since.is_some() && (member.failures.is_resting(now) || self.last_served >= since)
        };
        self.members.values().filter(is_paused).map(|member| member.rank.peer).collect()
    }
}
