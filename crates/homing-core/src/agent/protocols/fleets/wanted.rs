//! Chooses the members to stay connected to, and says when that choice changes.

use std::collections::BTreeSet;

use homing_base::fleet::FleetId;
use homing_base::{Mono, NodeId};

use super::FleetState;
use super::fellows::without_relay;
use super::lookups::awaits_seed;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::overload;
use crate::agent::state::State;
use crate::fleets::limits::{
    FELLOWS_NEEDED, GIVE_UP_AFTER, RING_CANDIDATES_MAX, RING_FELLOWS_MAX, RING_LINKS,
};
use crate::links::redial::Goal;

/// The members that are wanted although this agent has no call or message for them.
#[derive(Default)]
pub(super) struct Wanted {
    /// The counters of this agent's applications, and its successors on the ring.
    standing: BTreeSet<NodeId>,
    /// The callers whose streams were open when this host last moved, slept or changed its relays.
    interrupted: BTreeSet<NodeId>,
    /// The time until which a search depends on the links between members.
    fellows_until: Mono,
}

/// Returns whether to stay connected to a member.
pub(crate) fn wants_member(state: &State, peer: NodeId) -> bool {
    let fleets = &state.fleets;
    // The streams of a killed caller take a while to end. If it lives, it dials again itself.
    let has_gone = || {
        fleets.is_mere_caller(peer)
            && !state.connections.links.is_connected(peer)
            && !fleets.wanted.interrupted.contains(&peer)
    };
    (fleets.has_streams(peer) && fleets.is_contact(peer) && !has_gone())
        || state.mail.wants_link(peer)
        || fleets.wanted.standing.contains(&peer)
        || fleets.publishers.is_chosen(peer)
}

/// Returns whether to ask the other members for a peer. A search reaches them all, so it is not for
/// the ring, whose stopped members would keep an idle fleet busy.
pub(crate) fn is_worth_a_search(state: &State, peer: NodeId) -> bool {
    let is_new = || state.dialer.goals.get(&Goal::Peer(peer)).is_some_and(|goal| !goal.attempted);
    without_relay(state).next().is_some()
        && state.access(state.now, peer).on_return().is_member()
        && (state.requests.needs_link(peer)
            || state.fleets.has_streams(peer)
            || state.mail.wants_link(peer)
            || (state.fleets.publishers.is_chosen(peer) && is_new()))
}

/// Returns whether a further search would change nothing about the links that are wanted.
pub(crate) fn is_seeking_fellows(state: &State) -> bool {
    state.now.mono.after(FELLOWS_NEEDED / 2) < state.fleets.wanted.fellows_until
}

impl Context<'_, FleetState> {
    pub(super) fn need_fellows(&mut self) {
        self.own().wanted.fellows_until = self.now.mono.after(FELLOWS_NEEDED);
    }

    pub(super) fn review_wanted(&mut self) {
        let standing = standing(self);
        let mut changed = &standing ^ &self.fleets.wanted.standing;
        self.own().wanted.standing = standing;
        changed.extend(self.review_publishers());
        for peer in changed {
            self.emit(Change::NeedChanged(peer));
        }
    }

    /// Has the callers with streams redialled, because only this side knows when its outage ends.
    pub(super) fn note_interruption(&mut self) {
        for peer in self.fleets.in_use.clone() {
            if !self.fleets.is_visitor(peer) && self.own().wanted.interrupted.insert(peer) {
                self.emit(Change::NeedChanged(peer));
            }
        }
    }

    /// Takes the peers that the shell has open streams with, and those whose streams are silent.
    pub(super) fn set_in_use(&mut self, peers: BTreeSet<NodeId>, silent: BTreeSet<NodeId>) {
        let changed = &(&peers ^ &self.fleets.in_use) | &(&silent ^ &self.fleets.silent);
        self.own().silent = silent;
        self.own().wanted.interrupted.retain(|peer| peers.contains(peer));
        self.own().in_use = peers;
        for peer in changed {
            self.emit(Change::NeedChanged(peer));
        }
    }
}

fn standing(state: &State) -> BTreeSet<NodeId> {
    let machine = &state.fleets.machine;
    let mut wanted: BTreeSet<NodeId> = machine.counters(state.now).collect();
    for id in machine.ids(None) {
        if !machine.expects_seed(state.now, id) && !awaits_seed(state) {
            wanted.extend(ring(state, machine.successors(state.now, id)));
        }
    }
    for id in without_relay(state).filter(|id| is_time_for_fellows(state, *id)) {
        wanted.extend(fellows(state, id));
    }
    wanted
}

fn is_time_for_fellows(state: &State, id: FleetId) -> bool {
    if awaits_seed(state) {
        // A relay that has refused is not waited for.
        return overload::is_cut_off(state, None) && !overload::awaits_first_seed(state);
    }
    state.fleets.machine.judges_alone(state.now, id)
        || state.now.mono < state.fleets.wanted.fellows_until
}

/// Takes the successors whose addresses are known, until enough of them pass on searches. Each one
/// that fails has three more tried, because most addresses may have changed together.
fn fellows(state: &State, id: FleetId) -> Vec<NodeId> {
    let (machine, connections) = (&state.fleets.machine, &state.connections);
    let known =
        machine.lasting(state.now, id).filter(|it| connections.last_addresses.contains_key(it));
    let is_behind = overload::is_behind(state);
    let (mut chosen, mut linked, mut failed) = (Vec::new(), 0, 0);
    for peer in known.take(RING_FELLOWS_MAX) {
        if linked >= RING_LINKS || chosen.len() >= RING_LINKS * (1 + failed) {
            break;
        }
        // To a member that is behind all seem silent, and more handshakes would keep it behind.
        if chosen.len() >= RING_LINKS && is_behind && !state.fleets.wanted.standing.contains(&peer)
        {
            break;
        }
        chosen.push(peer);
        let goal = state.dialer.goals.get(&Goal::Peer(peer));
        // A dial through the dead relay keeps an attempt open for ten seconds.
        let is_silent = !connections.links.is_connected(peer)
            && goal
                .is_some_and(|it| it.attempted || state.now.mono.since(it.began) >= GIVE_UP_AFTER);
        if machine.knows_searches(peer) {
            linked += 1;
        } else if is_silent || machine.has_hello_from(peer) {
            failed += 1;
        }
    }
    chosen
}

/// Takes successors until enough of them are reachable, so that notices spread without a relay.
fn ring(state: &State, successors: impl Iterator<Item = NodeId>) -> impl Iterator<Item = NodeId> {
    successors.take(RING_CANDIDATES_MAX).scan(0, |reachable, peer| {
        let is_needed = *reachable < RING_LINKS;
        let has_failed =
            state.dialer.goals.get(&Goal::Peer(peer)).is_some_and(|goal| goal.failures() > 0);
        *reachable += usize::from(state.connections.links.is_connected(peer) || !has_failed);
        is_needed.then_some(peer)
    })
}
