//! Decides which peers should be connected and dials them.
//!
//! The goals are trusted peers, peers with an undelivered statement or a pending command, seeds and
//! main doors. Each attempt tries all known routes in parallel.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use homing_base::{Mono, NodeId, Now, Record, RelayRef};
use tracing::debug;

use super::Agent;
use crate::io::{DialError, DialId, DialTarget, Door, LinkId, Output, PeerHint, PeerRef};
use crate::limits::{DIALS_MAX, MAIN_DIAL_DELAY, SEEDS_MAX, TRUSTED_CONNECTED_MAX};
use crate::links::redial::{Goal, Redial, backoff};
use crate::message::LookupKey;

/// A configured relay or peer to join through.
#[derive(Clone, Debug)]
pub(super) struct Seed {
    target: SeedTarget,
    /// The identity that answered there.
    pub(super) peer: Option<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SeedTarget {
    Relay(RelayRef),
    Hint(PeerHint),
}

/// A dial target and its description for error messages.
pub(super) type Route = (DialTarget, String);

impl Agent {
    pub(super) fn add_seeds(&mut self, now: Now) {
        for relay in self.settings.relays.clone() {
            self.seeds.push(Seed { target: SeedTarget::Relay(relay), peer: None });
        }
        for hint in self.settings.peers.clone() {
            self.add_seed(now, hint);
        }
        self.seeds.truncate(SEEDS_MAX);
    }

    /// Adds a relay's node as a seed, unless it is one already.
    pub(super) fn add_relay_seed(&mut self, relay: RelayRef) {
        let same = |seed: &Seed| matches!(&seed.target, SeedTarget::Relay(r) if r.url == relay.url);
        if self.seeds.len() < SEEDS_MAX && !self.seeds.iter().any(same) {
            self.seeds.push(Seed { target: SeedTarget::Relay(relay), peer: None });
        }
    }

    /// Adds a seed; returns `false` if it already exists.
    pub(super) fn add_seed(&mut self, now: Now, hint: PeerHint) -> bool {
        let target = SeedTarget::Hint(hint.clone());
        if self.seeds.iter().any(|seed| seed.target == target) {
            return false;
        }
        let peer = match &hint {
            PeerHint::Ticket { record, .. } => Some(record.node_id()),
            PeerHint::At { peer: Some(PeerRef::NodeId(id)), .. } => Some(*id),
            PeerHint::At { .. } => None,
        };
        self.seeds.push(Seed { target, peer });
        if let PeerHint::Ticket { record, .. } = hint
            && record.node_id() != self.me
            && record.check_lifetime(now).is_ok()
        {
            self.accept_record(now, *record, None);
        }
        self.dirty = true;
        true
    }

    pub(super) fn seeds_of(&self, peer: NodeId) -> Vec<usize> {
        let theirs = self.seeds.iter().enumerate().filter(|(_, s)| s.peer == Some(peer));
        theirs.map(|(index, _)| index).collect()
    }

    pub(super) fn mark_seed_as_self(&mut self, id: LinkId) {
        let dial = self.links.link(id).and_then(|l| l.dial);
        if let Some(Goal::Seed(index)) = dial.and_then(|d| self.dials.get(&d)).copied() {
            self.seeds[index].peer = Some(self.me);
        }
    }

    /// Returns whether the peer on this link matches the hint that was dialled.
    pub(super) fn is_expected(&self, peer: NodeId, id: LinkId) -> bool {
        let dial = self.links.link(id).and_then(|l| l.dial);
        match dial.and_then(|d| self.dials.get(&d)) {
            None | Some(Goal::Peer(_)) => true,
            Some(Goal::Main(expected) | Goal::Dht(expected)) => *expected == peer,
            Some(Goal::Seed(index)) => match &self.seeds[*index].target {
                SeedTarget::Relay(_) => true,
                SeedTarget::Hint(PeerHint::Ticket { record, .. }) => record.node_id() == peer,
                SeedTarget::Hint(PeerHint::At { peer: None, .. }) => true,
                SeedTarget::Hint(PeerHint::At { peer: Some(named), .. }) => {
                    self.answers_to(peer, named)
                }
            },
        }
    }

    fn answers_to(&self, peer: NodeId, named: &PeerRef) -> bool {
        match named {
            PeerRef::NodeId(id) => *id == peer,
            PeerRef::Address(address) => address.matches(&peer),
            PeerRef::Member(_) => self.resolve_locally(self.last, named) == Ok(peer),
            PeerRef::Name(name) => match self.resolve_locally(self.last, named) {
                Ok(id) => id == peer,
                Err(_) => {
                    let record = self.known.record(peer);
                    record.is_some_and(|r| r.name.as_ref() == Some(name))
                        || peer.to_string().starts_with(name.as_str())
                }
            },
        }
    }

    fn wanted(&self, now: Now) -> BTreeSet<Goal> {
        if !self.active() || self.own.record().is_none() {
            return BTreeSet::new();
        }
        let trusted: Vec<NodeId> = self.mutual_peers(now).collect();
        let persistent = trusted.iter().copied().take(TRUSTED_CONNECTED_MAX);
        let waited =
            self.pending_commands.values().filter_map(super::pending::PendingCommand::needs_link);
        let peers = persistent
            .chain(self.trust.undelivered(now))
            .chain(waited)
            .chain(self.wanted_members(now));
        let mut goals: BTreeSet<Goal> =
            peers.filter(|peer| *peer != self.me).map(Goal::Peer).collect();
        goals.extend((0..self.seeds.len()).map(Goal::Seed));
        let contacts = self.contacts().filter(|peer| self.links.has_persistent(*peer));
        let admitted = trusted.into_iter().chain(contacts);
        let doors = admitted.filter(|p| self.candidates.contains_key(p) && self.links.carries(*p));
        goals.extend(doors.map(Goal::Main));
        goals
    }

    fn is_reached(&self, goal: Goal) -> bool {
        match goal {
            Goal::Peer(peer) => self.links.carries(peer),
            Goal::Main(peer) => self.main_link(peer).is_some_and(|l| !l.liveness.is_suspected()),
            Goal::Dht(_) => true,
            Goal::Seed(index) => self.seeds[index]
                .peer
                .is_some_and(|peer| peer == self.me || self.links.carries(peer)),
        }
    }

    /// Returns the link between the main doors, or the most recently active one if there are two.
    pub(super) fn main_link(&self, peer: NodeId) -> Option<&crate::links::Link> {
        let endpoint = self.candidates.get(&peer)?.endpoint;
        let links = self.links.of(peer).filter(|l| l.local_main && l.remote == endpoint);
        links.max_by_key(|l| (!l.liveness.is_suspected(), l.is_confirmed(), l.liveness.heard))
    }

    pub(super) fn reconcile_goals(&mut self, now: Now) {
        let wanted = self.wanted(now);
        self.goals.retain(|goal, _| wanted.contains(goal));
        for goal in wanted {
            let delay = match goal {
                Goal::Main(peer) if self.me > peer => MAIN_DIAL_DELAY,
                _ => Duration::ZERO,
            };
            let reached = self.is_reached(goal);
            let redial =
                self.goals.entry(goal).or_insert_with(|| Redial::due_at(now.mono.after(delay)));
            if reached {
                redial.on_reached();
            } else if redial.deadline().is_none() {
                redial.put_off(now.mono);
            }
            if self.goals[&goal].is_due(now.mono) {
                self.attempt(now, goal);
            }
        }
        self.promote_links(now);
        self.mark_idle(now);
    }

    fn attempt(&mut self, now: Now, goal: Goal) {
        let mut routes = match goal {
            Goal::Peer(peer) => self.routes_to(now, peer),
            Goal::Main(peer) => self.route_to_main(peer).into_iter().collect(),
            Goal::Seed(index) => self.routes_to_seed(now, index),
            Goal::Dht(_) => Vec::new(),
        };
        let redial = &self.goals[&goal];
        routes.retain(|(target, _)| !redial.is_in_flight(target));
        // DHT dials have their own limit, so they never delay trusted peers.
        let in_flight = self.dials.values().filter(|goal| !matches!(goal, Goal::Dht(_))).count();
        if in_flight + routes.len() > DIALS_MAX {
            let later = now.mono.after(self.rng.jitter(Duration::from_millis(100)));
            return self.with_goal(goal, |redial| redial.put_off(later));
        }
        let descriptions: Vec<String> =
            routes.iter().map(|(_, descriptions)| descriptions.clone()).collect();
        let dials: Vec<_> = routes.into_iter().map(|(target, _)| self.dial(goal, target)).collect();
        let asked = match goal {
            Goal::Peer(peer) => self.look_up(now, &LookupKey::NodeId(peer)),
            _ => false,
        };
        let wait = backoff(self.goals[&goal].failures() + 1);
        let wait = self.rng.jitter(wait);
        self.with_goal(goal, |redial| {
            redial.tried.extend(descriptions);
            redial.tried.extend(asked.then(|| "a record lookup at neighbours".to_owned()));
            redial.on_attempt(now.mono, dials, wait);
        });
    }

    fn with_goal(&mut self, goal: Goal, change: impl FnOnce(&mut Redial)) {
        if let Some(redial) = self.goals.get_mut(&goal) {
            change(redial);
        }
    }

    pub(super) fn dial(&mut self, goal: Goal, target: DialTarget) -> (DialId, DialTarget) {
        self.next_dial += 1;
        let dial = DialId(self.next_dial);
        self.dials.insert(dial, goal);
        self.counters.dials += 1;
        debug!(attempt = dial.0, ?target, "dial");
        self.outputs.push_back(Output::Dial { dial, target: target.clone() });
        (dial, target)
    }

    /// Lists all current routes to a peer.
    pub(super) fn routes_to(&self, now: Now, peer: NodeId) -> Vec<Route> {
        let trusted = self.is_admitted(now, peer);
        let mut routes: Vec<Route> = Vec::new();
        let main = self.route_to_main(peer).filter(|_| trusted);
        let record = self.known.valid(now, peer);
        let same_endpoint = |r: &Record| {
            self.candidates.get(&peer).is_some_and(|c| c.endpoint == r.instance)
                && self.settings.main == self.settings.instance
        };
        let has_main = main.is_some();
        routes.extend(main);
        if let Some(record) = record.filter(|r| !(has_main && same_endpoint(r))) {
            routes.extend(self.route_to_instance(record));
        }
        // A peer that restarted without its store has a new endpoint key and will not dial us.
        // Without a relay, the only way to learn that key is to ask at the old addresses.
        let restarted = self.candidates.get(&peer).is_some_and(|door| door.relays.is_empty())
            && self.goals.get(&Goal::Peer(peer)).is_some_and(|redial| redial.failures() > 0);
        let ask_addresses = trusted && (!has_main || restarted);
        if let Some(direct) = self.last_addresses.get(&peer).filter(|_| ask_addresses) {
            routes.extend(sockets(direct));
        }
        routes
    }

    /// Returns the route to a record's instance, from the front door if a relay can hide our
    /// address.
    pub(super) fn route_to_instance(&self, record: &Record) -> Option<Route> {
        let short = &record.instance.to_string()[..10];
        let hidden = !record.relays.is_empty() && self.has_relay();
        if record.relays.is_empty() && record.direct.is_empty() {
            return None;
        }
        let one_door = self.settings.main == self.settings.instance;
        let direct = if hidden && !one_door { Vec::new() } else { record.direct.clone() };
        let places: Vec<String> = record
            .relays
            .iter()
            .map(|r| r.url.clone())
            .chain(direct.iter().map(SocketAddr::to_string))
            .collect();
        let target = DialTarget::Endpoint {
            endpoint: record.instance,
            from: if hidden { Door::Front } else { Door::Main },
            relays: record.relays.clone(),
            direct,
        };
        Some((target, format!("its instance {short} at {}", places.join(", "))))
    }

    /// Returns whether a relay is connected or configured; either is a reason to hide our address.
    fn has_relay(&self) -> bool {
        !self.settings.relays.is_empty() || self.is_relayed()
    }

    /// Returns whether a relay is connected.
    pub(super) fn is_relayed(&self) -> bool {
        self.facts.as_ref().is_some_and(|facts| !facts.relays.is_empty())
    }

    fn route_to_main(&self, peer: NodeId) -> Option<Route> {
        let door = self.candidates.get(&peer)?;
        if door.direct.is_empty() && door.relays.is_empty() {
            return None;
        }
        let target = DialTarget::Endpoint {
            endpoint: door.endpoint,
            from: Door::Main,
            relays: door.relays.clone(),
            direct: door.direct.clone(),
        };
        Some((target, format!("its main door at {} addresses", door.direct.len())))
    }

    pub(super) fn routes_to_seed(&self, now: Now, index: usize) -> Vec<Route> {
        match &self.seeds[index].target {
            SeedTarget::Relay(relay) => {
                vec![(DialTarget::Relay(relay.clone()), format!("the relay {}", relay.url))]
            }
            SeedTarget::Hint(PeerHint::At { direct, .. }) => sockets(direct).into_iter().collect(),
            SeedTarget::Hint(PeerHint::Ticket { record, direct }) => {
                let newest = self.known.valid(now, record.node_id());
                let route = newest.and_then(|r| self.route_to_instance(r));
                route.into_iter().chain(sockets(direct)).collect()
            }
        }
    }

    pub(super) fn on_dial_failed(&mut self, now: Now, dial: DialId, error: &DialError) {
        debug!(attempt = dial.0, ?error, "dial failed");
        self.counters.dials_failed += 1;
        if let DialError::ClockSkew { peer, issued } = *error {
            self.report_untimely_record(now, peer, issued);
        }
        self.fail_dial(now, dial);
    }

    pub(super) fn fail_dial(&mut self, now: Now, dial: DialId) {
        self.dirty = true;
        let Some(goal) = self.dials.remove(&dial) else { return };
        if let Goal::Dht(peer) = goal {
            return self.on_dht_dial_failed(now, peer);
        }
        let Some(redial) = self.goals.get(&goal) else { return };
        if redial.owns(dial) {
            let wait = self.rng.jitter(backoff(redial.failures() + 1));
            self.with_goal(goal, |redial| redial.on_failed(now.mono, dial, wait));
        }
    }

    pub(super) fn on_dial_succeeded(&mut self, dial: DialId, peer: NodeId) {
        let Some(goal) = self.dials.remove(&dial) else { return };
        self.with_goal(goal, |redial| redial.on_connected(dial));
        if let Goal::Seed(index) = goal {
            self.seeds[index].peer = Some(peer);
            self.dirty = true;
            if let Some(write) = self.write_record_of(peer) {
                self.persist(vec![write]);
            }
        }
    }

    pub(super) fn on_goal_lost(&mut self, now: Now, goal: Goal, was_stable: bool) {
        let Some(redial) = self.goals.get(&goal) else { return };
        let wait = self.rng.jitter(backoff(redial.failures() + 1));
        self.with_goal(goal, |redial| redial.on_lost(now.mono, was_stable, wait));
    }

    /// Skips the backoff for a peer that a user is waiting for, unless a dial is in flight.
    pub(super) fn skip_backoff(&mut self, now: Mono, peer: NodeId) {
        self.with_goal(Goal::Peer(peer), |redial| {
            if !redial.has_fresh_dials(now) {
                redial.skip_backoff(now);
            }
        });
    }

    pub(super) fn redial_all(&mut self, now: Now) {
        for redial in self.goals.values_mut() {
            redial.allow_redial();
            redial.skip_backoff(now.mono);
        }
        self.dirty = true;
    }

    /// Returns whether the first dial of any seed is pending, in which case neighbours may appear.
    pub(super) fn is_joining(&self) -> bool {
        self.active()
            && (0..self.seeds.len()).any(|index| {
                let redial = self.goals.get(&Goal::Seed(index));
                !self.is_reached(Goal::Seed(index)) && redial.is_none_or(|r| !r.attempted)
            })
    }

    /// Returns whether the peer has no running attempt and no route left to try.
    pub(super) fn is_unroutable(&self, now: Now, peer: NodeId) -> bool {
        let tried = |goal: Goal| self.goals.get(&goal).is_none_or(Redial::is_idle);
        let seeds = self.seeds_of(peer);
        !self.links.is_connected(peer)
            && tried(Goal::Peer(peer))
            && seeds.is_empty()
            && self.routes_to(now, peer).is_empty()
            && !self.resolver.is_in_flight(&LookupKey::NodeId(peer))
            && !self.is_joining()
            && self.own.record().is_some()
    }
}

fn sockets(direct: &[SocketAddr]) -> Option<Route> {
    let descriptions: Vec<String> = direct.iter().map(SocketAddr::to_string).collect();
    let target = DialTarget::Sockets { direct: direct.to_vec() };
    (!direct.is_empty())
        .then(|| (target, format!("its last addresses {}", descriptions.join(", "))))
}
