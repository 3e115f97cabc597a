//! Chooses the members to stay connected to, and says when that choice changes.

use std::collections::BTreeSet;

use homing_types::NodeId;

use super::FleetState;
use super::lookups::awaits_seed;
use super::stand_ins::is_stranded;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::fleets::limits::{RING_CANDIDATES_MAX, RING_LINKS};
use crate::links::redial::Goal;

/// The members that are wanted although this agent has no call or message for them.
#[derive(Default)]
pub(super) struct Wanted {
    /// The counters of this agent's applications, and its successors on the ring.
    standing: BTreeSet<NodeId>,
    /// The callers whose streams were open when this host last moved, slept or changed its relays,
    /// or may have moved without knowing.
    interrupted: BTreeSet<NodeId>,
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
        || fleets.stand_ins.wanted.contains(&peer)
        || fleets.publishers.is_chosen(peer)
}

impl Context<'_, FleetState> {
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
            self.redial_caller(peer);
        }
    }

    /// Has a caller redialled that was lost while the relay is away.
    ///
    /// A host learns of a new address at its NAT from the relay. Without that, a lost caller is its
    /// only sign of one, and the caller's own dials go to the old address.
    pub(super) fn note_lost_caller(&mut self, peer: NodeId) {
        let is_lost = self.fleets.has_streams(peer) && !self.connections.links.is_connected(peer);
        if is_lost && is_stranded(self, peer) {
            self.redial_caller(peer);
        }
    }

    fn redial_caller(&mut self, peer: NodeId) {
        if !self.fleets.is_visitor(peer) && self.own().wanted.interrupted.insert(peer) {
            self.emit(Change::NeedChanged(peer));
        }
    }

    /// Takes the peers that the shell has open streams with, and those whose streams are silent.
    pub(super) fn set_in_use(&mut self, peers: BTreeSet<NodeId>, silent: BTreeSet<NodeId>) {
        let changed = &(&peers ^ &self.fleets.in_use) | &(&silent ^ &self.fleets.silent);
        self.own().silent = silent;
        self.own().wanted.interrupted.retain(|peer| peers.contains(peer));
        self.own().in_use = peers;
        for peer in changed {
            // The shell reports a stream after a few seconds, so its link may be gone already.
            self.note_lost_caller(peer);
            self.emit(Change::NeedChanged(peer));
        }
    }
}

fn standing(state: &State) -> BTreeSet<NodeId> {
    let machine = &state.fleets.machine;
    let mut wanted: BTreeSet<NodeId> = machine.counters(state.now).collect();
    for id in machine.ids(None) {
        if !machine.expects_hub(state.now, id) && !awaits_seed(state) && !state.expects_carrier(id)
        {
            wanted.extend(ring(state, machine.successors(state.now, id)));
        }
    }
    wanted
}

/// Takes successors until enough of them are reachable, so that notices spread in a fleet that has no
/// relay.
fn ring(state: &State, successors: impl Iterator<Item = NodeId>) -> impl Iterator<Item = NodeId> {
    successors.take(RING_CANDIDATES_MAX).scan(0, |reachable, peer| {
        let is_needed = *reachable < RING_LINKS;
        let has_failed =
            state.dialer.goals.get(&Goal::Peer(peer)).is_some_and(|goal| goal.failures() > 0);
        *reachable += usize::from(state.connections.links.is_connected(peer) || !has_failed);
        is_needed.then_some(peer)
    })
}
