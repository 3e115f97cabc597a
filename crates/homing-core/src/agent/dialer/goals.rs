//! Adds and drops the goals of the peers that have changed, and attempts those that are due.

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use homing_types::{Mono, NodeId};

use super::queue::Urgency;
use super::{Dialer, Seed, SeedTarget, is_reached};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::protocols::{fleets, introductions};
use crate::agent::routes::{self, Route};
use crate::agent::{lookups, overload};
use crate::io::DialId;
use crate::limits::{
    BUSY_MAX, DIAL_CHANCE, DIAL_LOOKUPS_BURST, DIAL_LOOKUPS_PER_SECOND, LAG_GRACE,
    TRUSTED_CONNECTED_MAX,
};
use crate::links::rate::Bucket;
use crate::links::redial::{Goal, Redial};
use crate::links::set_member;
use crate::message::LookupKey;
use crate::trust::is_undelivered;

/// What the next tick has to look at, and what the earlier ones have found.
#[derive(Default)]
pub(super) struct Review {
    peers: BTreeSet<NodeId>,
    /// The peers with mutual trust.
    trusted: BTreeSet<NodeId>,
    /// The first of them that is not kept connected, if there are too many.
    first_excess: Option<NodeId>,
    /// The identities of the seeds, as the other parts have been told.
    seeds: BTreeSet<NodeId>,
}

impl Review {
    fn set_trusted(&mut self, peer: NodeId, is_trusted: bool) {
        if set_member(&mut self.trusted, peer, is_trusted) {
            // The limit has moved by one peer.
            self.peers.extend(self.first_excess);
            self.first_excess = self.trusted.iter().nth(TRUSTED_CONNECTED_MAX).copied();
            self.peers.extend(self.first_excess);
        }
    }
}

impl Context<'_, Dialer> {
    pub(super) fn note_change(&mut self, change: &Change) {
        match change {
            Change::Started | Change::Resumed | Change::AccessChanged(None) => {
                let peers: Vec<_> = self.statements.trust.iter().map(|(peer, _)| peer).collect();
                self.own().review.peers.extend(peers);
            }
            Change::GoalChanged(_) => {}
            _ => self.own().review.peers.extend(change.peer()),
        }
    }

    fn may_dial(&self) -> bool {
        self.is_active() && self.instance.own.record().is_some()
    }

    /// Does the part of a tick that depends on commands, which the choice of seeds does not.
    pub(crate) fn follow_commands(&mut self) {
        self.review_inquiries();
        self.review_lan();
        self.review_goals();
        self.emit(Change::GoalsReviewed);
    }

    fn review_goals(&mut self) {
        let seeds: BTreeSet<NodeId> = self.dialer.seed_peers().collect();
        for peer in take(&mut self.own().review.seeds).symmetric_difference(&seeds) {
            self.emit(Change::GoalChanged(*peer));
        }
        self.own().review.seeds = seeds;

        if !self.may_dial() {
            return self.drop_goals();
        }

        for peer in self.dialer.review.peers.clone() {
            let is_trusted = self.has_handshake(peer);
            self.own().review.set_trusted(peer, is_trusted);
        }

        let now = self.now.mono;
        let Dialer { goals, seeds, review, due, .. } = self.own();
        let mut changed = BTreeSet::from_iter(due.take_due(now));
        for peer in take(&mut review.peers) {
            changed.extend([Goal::Peer(peer), Goal::Main(peer)]);
        }
        // Seeds are few.
        changed.extend(goals.range(Goal::Seed(0)..).map(|(goal, _)| *goal));
        changed.extend(seeds.iter().map(|seed| Goal::Seed(seed.id)));

        for goal in changed {
            self.review_goal(goal);
        }
        self.serve_queue();
        // Only the review itself has named peers since.
        self.own().review.peers.clear();
    }

    fn is_wanted(&self, goal: Goal) -> bool {
        let Review { trusted, first_excess, .. } = &self.dialer.review;
        let links = &self.connections.links;
        match goal {
            Goal::Peer(peer) => {
                let pair = self.statements.trust.pair(peer);
                let is_kept = trusted.contains(&peer) && first_excess.is_none_or(|at| peer < at);
                let has_reason = is_kept
                    || pair.is_some_and(|pair| is_undelivered(self.now, pair))
                    || self.requests.needs_link(peer)
                    || self.registry.wants(peer)
                    || fleets::wants_member(self, peer);
                has_reason && peer != self.me && !self.directory.known.is_retired(peer)
            }
            Goal::Main(peer) => {
                let is_contact = self.fleets.is_contact(peer) && links.has_persistent(peer);
                (is_contact || trusted.contains(&peer))
                    && self.connections.doors.contains_key(&peer)
                    && links.carries(peer)
            }
            Goal::Seed(id) => self.dialer.seed(id).is_some(),
            Goal::Dht(_) | Goal::Inquiry => false,
        }
    }

    fn review_goal(&mut self, goal: Goal) {
        if !self.is_wanted(goal) {
            return self.drop_goal(goal);
        }

        let now = self.now.mono;
        if !self.dialer.goals.contains_key(&goal) {
            let delay = match goal {
                Goal::Main(peer) => routes::main_dial_delay(self, peer),
                _ => Duration::ZERO,
            };
            self.own().goals.insert(goal, Redial::due_at(now.after(delay)));
            self.announce(goal);
        }

        let reached = is_reached(self, goal);
        if reached {
            self.own().queue.window.on_reached(now, &goal);
        }
        self.with_goal(goal, |redial| {
            if reached {
                redial.on_reached();
            } else if redial.deadline().is_none() {
                redial.put_off(now);
            }
        });

        if !self.dialer.goals[&goal].is_due(now) {
            return;
        }
        if goal.peer().is_some_and(|peer| overload::awaits_hub(self, now, peer)) {
            return self.with_goal(goal, |redial| redial.put_off(now.after(LAG_GRACE)));
        }

        let has_work = self.host_to_ask(goal).is_some() || !self.new_routes(goal).is_empty();
        if !has_work && self.awaits_introduction(goal) {
            // Its end brings the next attempt forward. Lookups would only keep the relay from it.
            let has_door = goal.peer().is_some_and(|peer| introductions::awaits_turn(self, peer));
            let pause = if has_door { LAG_GRACE } else { BUSY_MAX };
            return self.with_goal(goal, |redial| redial.put_off(now.after(pause)));
        }

        // An attempt with nothing new to dial or to ask for need not wait in the queue.
        match self.urgency(goal).filter(|_| has_work) {
            Some(urgency) => {
                self.own().queue.push(now, goal, urgency);
                self.own().due.set(goal, None);
            }
            None => self.attempt(goal),
        }
    }

    /// Returns `None` for a seed, which never queues because all other dials depend on it.
    fn urgency(&self, goal: Goal) -> Option<Urgency> {
        match goal {
            Goal::Peer(peer) if self.requests.needs_link(peer) || self.fleets.has_streams(peer) => {
                Some(Urgency::Call)
            }
            Goal::Peer(_) => Some(Urgency::Background),
            Goal::Main(peer) if self.connections.link_for_streams(peer).is_some() => {
                Some(Urgency::Background)
            }
            Goal::Main(_) => Some(Urgency::MainDoor),
            Goal::Seed(_) | Goal::Dht(_) | Goal::Inquiry => None,
        }
    }

    fn serve_queue(&mut self) {
        let now = self.now.mono;
        let ends = Some(now.after(DIAL_CHANCE));
        for goal in self.own().queue.slots.take_due(now) {
            // More dials would only make the running ones slower.
            if overload::is_congested(self, now, Mono::default()) {
                self.own().queue.slots.set(goal, ends);
            } else {
                self.own().queue.window.on_unanswered(&goal);
            }
        }
        while let Some((goal, since)) = self.own().queue.pop(now) {
            if since < now {
                self.with_goal(goal, |redial| redial.began = now);
            }
            self.own().queue.slots.set(goal, ends);
            self.attempt(goal);
        }
    }

    /// Returns the member whose introduction the next attempt asks for.
    fn host_to_ask(&self, goal: Goal) -> Option<NodeId> {
        let Goal::Peer(peer) = goal else { return None };
        let may_ask = introductions::may_request(self, peer);
        (may_ask && !fleets::is_only_stand_in(self, peer)).then_some(peer)
    }

    fn awaits_introduction(&self, goal: Goal) -> bool {
        matches!(goal, Goal::Peer(peer) if self.introductions.is_under_way(peer))
            && !self.dialer.goals[&goal].is_idle()
    }

    fn relies_on_introduction(&self, peer: NodeId) -> bool {
        self.introductions.is_under_way(peer) || introductions::may_request(self, peer)
    }

    /// Dials a host that has welcomed us in the same slot. Any other route waits for the next tick.
    pub(super) fn on_introduction_ended(&mut self, dial: DialId) {
        let Some(goal) = self.own().end_dial(dial) else { return };
        let now = self.now.mono;
        let is_welcomed = goal.peer().is_some_and(|peer| self.introductions.is_under_way(peer));
        if is_welcomed && self.dialer.goals.contains_key(&goal) {
            self.with_goal(goal, |redial| redial.began = now);
            self.attempt(goal);
        } else {
            self.with_goal(goal, |redial| redial.put_off(now));
        }
        self.with_goal(goal, |redial| redial.on_connected(dial));
    }

    /// Lists a goal's routes, except those that are being dialled.
    fn new_routes(&self, goal: Goal) -> Vec<Route> {
        let mut routes = match goal {
            Goal::Peer(peer) if fleets::is_only_stand_in(self, peer) => {
                routes::to_stand_in(self, peer)
            }
            Goal::Peer(peer) if !self.relies_on_introduction(peer) => routes::to_peer(self, peer),
            Goal::Peer(peer) if introductions::awaits_turn(self, peer) => Vec::new(),
            Goal::Peer(peer) => routes::beside_introduction(self, peer),
            Goal::Main(peer) => routes::to_main_door(self, peer).into_iter().collect(),
            Goal::Seed(id) => {
                self.dialer.seed(id).map_or_default(|seed| routes::to_seed(self, seed))
            }
            Goal::Dht(_) | Goal::Inquiry => Vec::new(),
        };
        routes.retain(|(target, _)| !self.dialer.goals[&goal].is_in_flight(target));
        routes
    }

    fn attempt(&mut self, goal: Goal) {
        let now = self.now.mono;
        let (targets, mut tried): (Vec<_>, Vec<_>) = self.new_routes(goal).into_iter().unzip();
        let has_route = !targets.is_empty() || !self.dialer.goals[&goal].is_idle();
        let mut dials: Vec<_> =
            targets.into_iter().map(|to| (self.dial(goal, to.clone()), Some(to))).collect();
        if let Some(peer) = self.host_to_ask(goal) {
            let dial = self.own().begin_dial(goal);
            self.emit(Change::RequestIntroduction { dial, peer });
            dials.push((dial, None));
            tried.push("an introduction by its relay".to_owned());
        }

        // An introduction brings a newer record by itself.
        if let Goal::Peer(peer) = goal
            && !fleets::is_only_stand_in(self, peer)
            && (dials.is_empty() || !self.relies_on_introduction(peer))
            && lookups::is_possible(self, &LookupKey::NodeId(peer))
            && (!has_route
                || (!overload::leaves_to_relay(self, now, peer) && self.may_look_for_move()))
        {
            self.emit(Change::LookUp(LookupKey::NodeId(peer)));
            tried.push("a record lookup at neighbours".to_owned());
        }

        self.plan_search(goal);
        if let Goal::Peer(peer) = goal
            && fleets::awaits_stand_in(self, Some(&LookupKey::NodeId(peer)))
        {
            tried.push("a stand-in for the relay".to_owned());
        }
        if self.request_pointer(goal) {
            tried.push("the lookup server".to_owned());
        }

        self.with_backoff(goal, |redial, wait| {
            redial.tried.extend(tried);
            redial.on_attempt(now, dials, wait);
        });

        if let Goal::Peer(peer) = goal {
            let is_urgent = matches!(self.urgency(goal), Some(Urgency::Call));
            self.inquire(peer, is_urgent);
        }
    }

    /// Skips the backoff of a peer that is called. If no link is left, the peers to join through are
    /// tried too, because only they could say where it is.
    pub(super) fn retry_for_call(&mut self, peer: NodeId) {
        let mut goals = vec![Goal::Peer(peer)];
        let links = &self.connections.links;
        if !links.peers().any(|other| links.carries(other)) {
            let is_hint = |seed: &&Seed| matches!(seed.target, SeedTarget::Hint(_));
            goals.extend(self.dialer.seeds.iter().filter(is_hint).map(|seed| Goal::Seed(seed.id)));
        }

        let now = self.now.mono;
        for goal in goals {
            self.with_goal(goal, |redial| {
                if !redial.has_fresh_dials(now) {
                    redial.skip_backoff(now);
                }
            });
        }
    }

    /// Charges a lookup to its budget. A neighbour closes a link that asks too often.
    fn may_look_for_move(&mut self) -> bool {
        let now = self.now.mono;
        let full = || Bucket::new(now, DIAL_LOOKUPS_BURST, DIAL_LOOKUPS_PER_SECOND * 60);
        self.own().lookups.get_or_insert_with(full).take(now)
    }

    /// Changes a goal. Nothing else does, so that its deadline, place and slot always follow.
    pub(super) fn with_goal(&mut self, goal: Goal, change: impl FnOnce(&mut Redial)) {
        let Some(redial) = self.own().goals.get_mut(&goal) else { return };
        let progress = |redial: &Redial| (redial.failures(), redial.attempted, redial.is_idle());
        let before = progress(redial);
        change(redial);
        if progress(redial) != before {
            self.announce(goal);
        }
        self.schedule(goal);
    }

    fn schedule(&mut self, goal: Goal) {
        let now = self.now.mono;
        let Dialer { goals, review, due, queue, .. } = self.own();
        let redial = goals.get(&goal);
        let deadline = redial.and_then(Redial::deadline);
        if deadline.is_none_or(|at| at > now) {
            queue.remove(goal);
        }
        if deadline.is_none() || redial.is_none_or(Redial::is_idle) {
            queue.slots.set(goal, None);
        }
        due.set(goal, deadline.filter(|_| !queue.contains(goal)));
        review.peers.extend(goal.peer());
    }

    fn announce(&mut self, goal: Goal) {
        if let Goal::Peer(peer) = goal {
            self.emit(Change::GoalChanged(peer));
        }
    }

    fn drop_goal(&mut self, goal: Goal) {
        if self.own().goals.remove(&goal).is_some() {
            self.announce(goal);
            self.schedule(goal);
        }
    }

    /// Drops all goals. Their peers are reviewed when this run may dial again.
    pub(super) fn drop_goals(&mut self) {
        while let Some(goal) = self.dialer.goals.keys().next().copied() {
            self.drop_goal(goal);
        }
    }

    #[cfg(test)]
    pub(crate) fn check_goals(&self) {
        let Dialer { goals, review, due, queue, .. } = &self.dialer;
        let mut peers = self.related();
        peers.extend(self.directory.known.ids());
        peers.extend(goals.keys().filter_map(|goal| goal.peer()));
        for &peer in peers.difference(&review.peers).filter(|_| self.may_dial()) {
            assert_eq!(review.trusted.contains(&peer), self.has_handshake(peer), "trust in {peer}");
            for goal in [Goal::Peer(peer), Goal::Main(peer)] {
                assert_eq!(goals.contains_key(&goal), self.is_wanted(goal), "{goal:?}");
                let is_planned = due.get(&goal).is_some() || queue.contains(goal);
                assert_eq!(is_planned, self.is_wanted(goal) && !is_reached(self, goal), "{goal:?}");
            }
        }
    }
}
