//! Holds the calls of members while this one may have missed a removal.

use homing_types::fleet::FleetId;
use homing_types::{Mono, NodeId};

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::overload;
use crate::agent::state::State;
use crate::fleets::limits::{CATCH_UP, CATCH_UP_POLL, CATCH_UP_SLEEP, CATCH_UP_SOURCES};
use crate::limits::BUSY_MAX;

/// Returns whether a peer's addresses are worth keeping although it is not a contact.
pub(crate) fn is_fellow(state: &State, peer: NodeId) -> bool {
    state.access(state.now, peer).on_return().is_member()
        && !state.fleets.machine.is_ephemeral(peer)
}

impl Context<'_, FleetState> {
    /// Keeps track of the members that a statement shuts out.
    pub(super) fn follow_exclusions(&mut self, change: &Change) {
        let peers: Vec<NodeId> = match change {
            Change::Started | Change::AccessChanged(None) => {
                self.statements.trust.iter().map(|(peer, _)| peer).collect()
            }
            Change::StatementsChanged(peer)
            | Change::AccessChanged(Some(peer))
            | Change::TrustChanged { peer, .. } => vec![*peer],
            _ => return,
        };
        for peer in peers {
            let is_excluded = self.statements.trust.pair(peer).is_some()
                && self.access(self.now, peer).is_excluded()
                && self.fleets.machine.place_of(self.now, peer).is_some();
            crate::links::set_member(&mut self.own().excluded, peer, is_excluded);
        }
    }

    /// Treats a sleep without a relay like a start.
    pub(super) fn catch_up_after_sleep(&mut self) {
        let now = self.now;
        let machine = &self.fleets.machine;
        let lacks_relay = |id| machine.carriers(id).next().is_none() && self.expects_carrier(id);
        if now.wall.since(self.fleets.review.at) >= CATCH_UP_SLEEP
            && machine.ids(None).any(lacks_relay)
        {
            self.own().woke_at = Some(now.mono);
            self.begin_catch_up();
        }
    }

    pub(super) fn begin_catch_up(&mut self) {
        self.own().catch_up_ends = Some(self.now.mono.after(CATCH_UP));
        self.own().machine.set_catching_up(true);
    }

    pub(super) fn catch_up_deadline(&self) -> Option<Mono> {
        let ends = self.fleets.catch_up_ends?;
        // The answer to a probe does not make the parts tick.
        let is_polled = self.fleets.woke_at.is_some() || ends <= self.now.mono;
        Some(if is_polled { self.now.mono.after(CATCH_UP_POLL) } else { ends })
    }

    /// Lets calls in once this agent has heard who was removed in its absence, or has tried to.
    pub(super) fn review_catch_up(&mut self) {
        let Some(ends) = self.fleets.catch_up_ends else { return };
        let now = self.now.mono;
        if (ends <= now && (now.since(ends) >= BUSY_MAX || !self.may_hear_more()))
            || !self.has_relay_node()
            || self.settings.public
            || self.fleets.machine.ids(None).all(|id| self.has_caught_up(id))
        {
            self.own().catch_up_ends = None;
            self.own().machine.set_catching_up(false);
            self.emit(Change::CaughtUp);
        }
    }

    /// Returns whether news may be on its way, as when many members boot at once.
    fn may_hear_more(&self) -> bool {
        let machine = &self.fleets.machine;
        let is_comparing = |peer: NodeId| {
            machine.ids(None).any(|id| {
                machine.is_valid_member(self.now, id, peer) && !machine.is_in_sync(peer, id)
            })
        };
        overload::is_congested(self, self.now.mono, Mono::default())
            || self
                .connections
                .links
                .iter()
                .any(|link| !link.brief && link.peer().is_none_or(is_comparing))
    }

    fn has_caught_up(&self, id: FleetId) -> bool {
        let machine = &self.fleets.machine;
        let agrees = |peer: &NodeId| {
            let heard = self.connections.links.of(*peer).map(|link| link.liveness.heard).max();
            heard > self.fleets.woke_at && machine.is_in_sync(*peer, id)
        };
        let known = machine.lasting(self.now, id).take(CATCH_UP_SOURCES).count();
        let members =
            self.fleets.up.keys().copied().filter(|it| machine.is_valid_member(self.now, id, *it));
        machine.carriers(id).any(|relay| agrees(&relay))
            || members.filter(agrees).take(known).count() == known
    }
}
