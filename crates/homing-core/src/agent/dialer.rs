//! Decides which peers should be connected and dials them.
//!
//! The goals are trusted peers, peers with an undelivered statement or a pending command, seeds and
//! main doors. Each attempt tries all known [`routes`] in parallel.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_base::{Mono, NodeId, RelayRef};
use tracing::debug;

use super::change::Change;
use super::context::{Context, Outcome, Part};
use super::protocols::fleets;
use super::state::{Setup, State};
use super::{lookups, naming, routes};
use crate::io::{
    Answer, DialError, DialId, DialTarget, Failure, Output, PeerHint, PeerRef, TrustState,
};
use crate::limits::{DIALS_MAX, MAIN_DIAL_DELAY, SEEDS_MAX, TRUSTED_CONNECTED_MAX};
use crate::links::redial::{Goal, Redial, backoff};
use crate::message::LookupKey;

/// The links that should exist, and the dials in progress.
#[derive(Default)]
pub(crate) struct Dialer {
    pub goals: BTreeMap<Goal, Redial>,
    pub seeds: Vec<Seed>,
    dials: BTreeMap<DialId, Goal>,
    next_dial: u64,
}

/// A configured relay or peer to join through.
#[derive(Clone, Debug)]
pub(crate) struct Seed {
    pub target: SeedTarget,
    /// The identity that answered there.
    pub peer: Option<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SeedTarget {
    Relay(RelayRef),
    Hint(PeerHint),
}

impl Dialer {
    pub(super) fn new(setup: &mut Setup<'_>) -> Self {
        let relays = setup.settings.relays.iter().cloned().map(SeedTarget::Relay);
        let seeds = relays.map(|target| Seed { target, peer: None }).collect();
        Self { seeds, ..Self::default() }
    }

    pub(crate) fn seed_peers(&self) -> impl Iterator<Item = NodeId> {
        self.seeds.iter().filter_map(|seed| seed.peer)
    }

    pub(crate) fn is_seed(&self, peer: NodeId) -> bool {
        self.seed_peers().any(|seed| seed == peer)
    }

    /// Returns whether anything but the DHT needs a link to the peer.
    pub(crate) fn needs(&self, peer: NodeId) -> bool {
        self.goals.contains_key(&Goal::Peer(peer)) || self.is_seed(peer)
    }

    pub(crate) fn is_for_dht(&self, dial: DialId) -> bool {
        matches!(self.dials.get(&dial), Some(Goal::Dht(_)))
    }

    pub(crate) fn dht_dials(&self) -> usize {
        self.dials.values().filter(|goal| matches!(goal, Goal::Dht(_))).count()
    }
}

impl Part for Context<'_, Dialer> {
    fn on_change(&mut self, change: &Change) {
        let now = self.now.mono;
        match change {
            Change::Started => {
                for hint in self.settings.peers.clone() {
                    self.add_seed(hint);
                }
                self.own().seeds.truncate(SEEDS_MAX);
            }
            Change::AddRelay(relay) => self.add_relay(relay),
            Change::Dial(goal, target) => {
                self.dial(*goal, target.clone());
            }
            Change::DialSucceeded { dial, peer } => self.on_dial_succeeded(*dial, *peer),
            Change::DialFailed(dial) => self.on_dial_failed(*dial),
            Change::DialledSelf(dial) => {
                if let Some(&Goal::Seed(index)) = self.dialer.dials.get(dial) {
                    self.own().seeds[index].peer = Some(self.me);
                }
            }
            Change::LinkDown { peer, was_stable, was_last, .. } => {
                self.on_link_down(*peer, *was_stable, *was_last)
            }
            Change::RecordAccepted { record, .. } => self.skip_backoff(record.node_id()),
            Change::ContactAdded(peer)
            | Change::TrustChanged { peer, to: TrustState::Mutual, .. } => self.skip_backoff(*peer),
            Change::PeerNeeded(peer) => self.with_goal(Goal::Peer(*peer), |redial| {
                if !redial.has_fresh_dials(now) {
                    redial.skip_backoff(now);
                }
            }),
            // Whatever failed while we were cut off is worth another try now.
            Change::NetworkChanged | Change::EndpointChanged { came_online: true, .. } => {
                for redial in self.own().goals.values_mut() {
                    redial.allow_redial();
                    redial.skip_backoff(now);
                }
            }
            Change::Superseded | Change::Stopped => self.own().goals.clear(),
            _ => {}
        }
    }

    fn tick(&mut self) {
        let (now, wanted) = (self.now.mono, self.wanted());
        self.own().goals.retain(|goal, _| wanted.contains(goal));
        for goal in wanted {
            let delay = match goal {
                Goal::Main(peer) if self.me > peer => MAIN_DIAL_DELAY,
                _ => Duration::ZERO,
            };
            let reached = is_reached(self, goal);
            let goals = &mut self.own().goals;
            let redial = goals.entry(goal).or_insert_with(|| Redial::due_at(now.after(delay)));
            if reached {
                redial.on_reached();
            } else if redial.deadline().is_none() {
                redial.put_off(now);
            }
            if redial.is_due(now) {
                self.attempt(goal);
            }
        }
        self.emit(Change::GoalsReviewed);
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.dialer.goals.values().filter_map(Redial::deadline).min()
    }
}

impl Context<'_, Dialer> {
    pub(crate) fn add_peer(&mut self, hint: PeerHint) -> Outcome {
        if self.dialer.seeds.len() >= SEEDS_MAX {
            return Err(Failure::Limit { what: "peers to join through", max: SEEDS_MAX });
        }
        Ok(Answer::Done { changed: self.add_seed(hint) })
    }

    /// Adds a relay's node as a seed, unless it is one already.
    fn add_relay(&mut self, relay: &RelayRef) {
        let same = |seed: &Seed| matches!(&seed.target, SeedTarget::Relay(r) if r.url == relay.url);
        let seeds = &mut self.own().seeds;
        if seeds.len() < SEEDS_MAX && !seeds.iter().any(same) {
            seeds.push(Seed { target: SeedTarget::Relay(relay.clone()), peer: None });
        }
    }

    /// Adds a seed; returns `false` if it already exists.
    fn add_seed(&mut self, hint: PeerHint) -> bool {
        let target = SeedTarget::Hint(hint.clone());
        if self.dialer.seeds.iter().any(|seed| seed.target == target) {
            return false;
        }
        let peer = match &hint {
            PeerHint::Ticket { record, .. } => Some(record.node_id()),
            PeerHint::At { peer: Some(PeerRef::NodeId(id)), .. } => Some(*id),
            PeerHint::At { .. } => None,
        };
        self.own().seeds.push(Seed { target, peer });
        if let PeerHint::Ticket { record, .. } = hint
            && record.node_id() != self.me
            && record.check_lifetime(self.now).is_ok()
        {
            self.emit(Change::RecordFound { record, from: None });
        }
        true
    }

    fn wanted(&self) -> BTreeSet<Goal> {
        if !self.is_active() || self.instance.own.record().is_none() {
            return BTreeSet::new();
        }
        let (trust, links) = (&self.statements.trust, &self.connections.links);
        let trusted: Vec<NodeId> = self.handshakes().collect();
        let peers = (trusted.iter().copied().take(TRUSTED_CONNECTED_MAX))
            .chain(trust.undelivered(self.now))
            .chain(self.requests.needed_links())
            .chain(fleets::wanted_members(self));
        let mut goals: BTreeSet<Goal> =
            peers.filter(|peer| *peer != self.me).map(Goal::Peer).collect();
        goals.extend((0..self.dialer.seeds.len()).map(Goal::Seed));
        let contacts = self.fleets.contacts().filter(|peer| links.has_persistent(*peer));
        let has_door = |p: &NodeId| self.connections.doors.contains_key(p) && links.carries(*p);
        goals.extend(trusted.into_iter().chain(contacts).filter(has_door).map(Goal::Main));
        goals
    }

    fn attempt(&mut self, goal: Goal) {
        let now = self.now.mono;
        let mut routes = match goal {
            Goal::Peer(peer) => routes::to_peer(self, peer),
            Goal::Main(peer) => routes::to_main_door(self, peer).into_iter().collect(),
            Goal::Seed(index) => routes::to_seed(self, &self.dialer.seeds[index]),
            Goal::Dht(_) => Vec::new(),
        };
        routes.retain(|(target, _)| !self.dialer.goals[&goal].is_in_flight(target));
        // DHT dials have their own limit, so they never delay trusted peers.
        if self.dialer.dials.len() - self.dialer.dht_dials() + routes.len() > DIALS_MAX {
            let later = now.after(self.rng().jitter(Duration::from_millis(100)));
            return self.with_goal(goal, |redial| redial.put_off(later));
        }
        let (targets, mut tried): (Vec<_>, Vec<_>) = routes.into_iter().unzip();
        let dials = targets.into_iter().map(|to| (self.dial(goal, to.clone()), to)).collect();
        if let Goal::Peer(peer) = goal
            && lookups::is_possible(self, &LookupKey::NodeId(peer))
        {
            self.emit(Change::LookUp(LookupKey::NodeId(peer)));
            tried.push("a record lookup at neighbours".to_owned());
        }
        self.with_backoff(goal, |redial, wait| {
            redial.tried.extend(tried);
            redial.on_attempt(now, dials, wait);
        });
    }

    fn with_goal(&mut self, goal: Goal, change: impl FnOnce(&mut Redial)) {
        if let Some(redial) = self.own().goals.get_mut(&goal) {
            change(redial);
        }
    }

    /// Changes a goal, given the delay that applies after one more failure.
    fn with_backoff(&mut self, goal: Goal, change: impl FnOnce(&mut Redial, Duration)) {
        let Some(failures) = self.dialer.goals.get(&goal).map(Redial::failures) else { return };
        let wait = self.rng().jitter(backoff(failures + 1));
        self.with_goal(goal, |redial| change(redial, wait));
    }

    fn skip_backoff(&mut self, peer: NodeId) {
        let now = self.now.mono;
        self.with_goal(Goal::Peer(peer), |redial| redial.skip_backoff(now));
    }

    fn dial(&mut self, goal: Goal, target: DialTarget) -> DialId {
        self.own().next_dial += 1;
        let dial = DialId(self.dialer.next_dial);
        self.own().dials.insert(dial, goal);
        self.counters().dials += 1;
        debug!(attempt = dial.0, ?target, "dial");
        self.output(Output::Dial { dial, target });
        dial
    }

    pub(crate) fn on_dial_error(&mut self, dial: DialId, error: &DialError) {
        debug!(attempt = dial.0, ?error, "dial failed");
        self.counters().dials_failed += 1;
        self.on_dial_failed(dial);
    }

    fn on_dial_failed(&mut self, dial: DialId) {
        let now = self.now.mono;
        match self.own().dials.remove(&dial) {
            Some(Goal::Dht(peer)) => self.emit(Change::DhtDialFailed(peer)),
            Some(goal) if self.dialer.goals.get(&goal).is_some_and(|redial| redial.owns(dial)) => {
                self.with_backoff(goal, |redial, wait| redial.on_failed(now, dial, wait));
            }
            _ => {}
        }
    }

    fn on_dial_succeeded(&mut self, dial: DialId, peer: NodeId) {
        let Some(goal) = self.own().dials.remove(&dial) else { return };
        self.with_goal(goal, |redial| redial.on_connected(dial));
        if let Goal::Seed(index) = goal {
            self.own().seeds[index].peer = Some(peer);
            let write = self.write_record_of(peer);
            self.persist(write.into_iter().collect());
        }
    }

    fn on_link_down(&mut self, peer: NodeId, was_stable: bool, was_last: bool) {
        let (now, mut lost) = (self.now.mono, vec![Goal::Main(peer)]);
        if was_last {
            let seeds = self.dialer.seeds.iter().enumerate().filter(|(_, s)| s.peer == Some(peer));
            lost.push(Goal::Peer(peer));
            lost.extend(seeds.map(|(index, _)| Goal::Seed(index)));
        }
        for goal in lost {
            self.with_backoff(goal, |redial, wait| redial.on_lost(now, was_stable, wait));
        }
    }
}

fn is_reached(state: &State, goal: Goal) -> bool {
    let connections = &state.connections;
    match goal {
        Goal::Peer(peer) => connections.links.carries(peer),
        Goal::Main(peer) => connections.main_link(peer).is_some_and(|l| !l.liveness.is_suspected()),
        Goal::Dht(_) => true,
        Goal::Seed(index) => (state.dialer.seeds[index].peer)
            .is_some_and(|peer| peer == state.me || connections.links.carries(peer)),
    }
}

/// Returns whether the peer that answered a dial is the one that was meant.
pub(super) fn is_expected(state: &State, dial: DialId, peer: NodeId) -> bool {
    let seed = match state.dialer.dials.get(&dial) {
        None | Some(Goal::Peer(_)) => return true,
        Some(Goal::Main(expected) | Goal::Dht(expected)) => return *expected == peer,
        Some(Goal::Seed(index)) => &state.dialer.seeds[*index].target,
    };
    let named = match seed {
        SeedTarget::Relay(_) | SeedTarget::Hint(PeerHint::At { peer: None, .. }) => return true,
        SeedTarget::Hint(PeerHint::Ticket { record, .. }) => return record.node_id() == peer,
        SeedTarget::Hint(PeerHint::At { peer: Some(named), .. }) => named,
    };
    match (named, naming::resolve(state, state.now, named, 0)) {
        (PeerRef::NodeId(id), _) => *id == peer,
        (PeerRef::Address(address), _) => address.matches(&peer),
        (_, Ok(found)) => found.peer == peer,
        (PeerRef::Member(_), Err(_)) => false,
        (PeerRef::Name(name), Err(_)) => {
            let record = state.directory.known.record(peer);
            record.is_some_and(|record| record.name.as_ref() == Some(name))
                || peer.to_string().starts_with(name.as_str())
        }
    }
}

/// Returns whether the first dial of any seed is pending, in which case neighbours may appear.
pub(super) fn is_joining(state: &State) -> bool {
    let is_pending = |goal| {
        !is_reached(state, goal) && state.dialer.goals.get(&goal).is_none_or(|r| !r.attempted)
    };
    state.is_active() && (0..state.dialer.seeds.len()).map(Goal::Seed).any(is_pending)
}

/// Returns whether the peer has no running attempt and no route left to try.
pub(super) fn is_unroutable(state: &State, peer: NodeId) -> bool {
    !state.connections.links.is_connected(peer)
        && state.dialer.goals.get(&Goal::Peer(peer)).is_none_or(Redial::is_idle)
        && !state.dialer.is_seed(peer)
        && routes::to_peer(state, peer).is_empty()
        && !state.lookups.resolver.is_in_flight(&LookupKey::NodeId(peer))
        && !is_joining(state)
        && state.instance.own.record().is_some()
}
