//! Asks the relays who holds a caller's name before the caller is admitted.
//!
//! Any member can claim a name that a rule mentions, and this agent may know of no other claimant. The
//! first stream follows the admission at once, so the answer has to come before it. Pings and
//! messages, which need no admission otherwise, wait for it too.

use std::collections::BTreeMap;

use homing_types::{Name, NodeId};

use super::FleetState;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::fleets::Need;
use crate::io::RequestId;
use crate::message::LookupKey;

/// The lookups that callers wait for.
#[derive(Default)]
pub(super) struct Claims {
    callers: BTreeMap<RequestId, NodeId>,
    /// How many each caller has open.
    open: BTreeMap<NodeId, usize>,
}

/// Returns whether a member's calls have to wait: for its admission, because a rule mentions its
/// name, or because it may have been removed while this agent was off.
pub(crate) fn has_unchecked_claim(state: &State, peer: NodeId) -> bool {
    let may_be_removed = state.fleets.is_catching_up() && !state.is_pairwise(peer);
    !state.settings.public
        && (may_be_removed
            || (!state.is_admitted(peer) && state.fleets.machine.is_named_as_caller(peer)))
        && state.access(state.now, peer).is_member()
}

impl Context<'_, FleetState> {
    /// Returns whether a caller can be admitted now. Otherwise it is reviewed after the answers.
    pub(super) fn check_claims(&mut self, peer: NodeId) -> bool {
        if let Some(open) = self.fleets.claims.open.get(&peer) {
            return *open == 0;
        }

        let machine = &self.fleets.machine;
        if self.settings.public || !machine.is_named_as_caller(peer) {
            return true;
        }
        if !self.access(self.now, peer).is_member() {
            return false;
        }

        // Only a fleet with a linked seed can answer, so the caller waits for no other.
        let names: Vec<(Name, Name)> = machine
            .claims_of(peer)
            .filter(|claim| machine.has_seed(claim.fleet()))
            .filter_map(|it| Some((machine.ledger(it.fleet())?.name().clone(), it.name.clone()?)))
            .collect();

        let now = self.now;
        for (fleet, name) in &names {
            // The IDs of commands count up and never get this high.
            let request = RequestId(self.rng().token() | (1 << 63));
            let FleetState { machine, claims, .. } = self.own();
            claims.callers.insert(request, peer);
            *claims.open.entry(peer).or_default() += 1;
            machine.find(now, request, Some(fleet), &LookupKey::Name(name.clone()), Need::Answer);
        }

        names.is_empty()
    }

    /// Continues whatever has waited for a lookup.
    pub(super) fn on_found(&mut self, request: RequestId) {
        let Claims { callers, open } = &mut self.own().claims;
        let Some(peer) = callers.remove(&request) else { return self.resume_command(request) };
        let Some(left) = open.get_mut(&peer) else { return };
        *left -= 1;
        if *left == 0 {
            self.follow_need(peer);
            self.own().claims.open.remove(&peer);
        }
    }
}
