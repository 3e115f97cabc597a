//! Reports peers that ask for trust under the name of a fleet's member.
//!
//! An agent knows only the members that it has needed, so a request makes it ask its fleets who
//! holds the name. The report follows when the holder is known.

use std::collections::BTreeSet;

use homing_types::{NodeId, Now};
use tracing::warn;

use super::Statements;
use crate::agent::context::Context;
use crate::agent::naming::claimed_name;
use crate::agent::protocols::fleets::FleetState;
use crate::agent::state::State;
use crate::io::{Event, TrustState};
use crate::message::LookupKey;
use crate::view::Namesake;

/// Returns the known member whose name `peer` claims, if that is another identity.
pub(crate) fn namesake(state: &State, now: Now, peer: NodeId) -> Option<Namesake> {
    let (fleets, name) = (&state.fleets.machine, claimed_name(state, peer)?);
    if fleets.name_of(now, peer) == Some(name) {
        return None;
    }
    fleets.ids(None).find_map(|id| {
        let fleet = fleets.ledger(id)?.name();
        let holder = fleets.resolve(now, Some(fleet), &LookupKey::Name(name.clone())).ok()??;
        (holder != peer).then(|| Namesake { name: name.clone(), fleet: fleet.clone(), holder })
    })
}

impl Context<'_, Statements> {
    /// Reports each such request once.
    pub(super) fn flag_namesakes(&mut self, peers: BTreeSet<NodeId>) {
        for peer in peers {
            let is_pending = self.statements.pending.contains(&peer);
            let found = if is_pending { namesake(self, self.now, peer) } else { None };
            let Some(Namesake { name, fleet, holder }) = found else {
                self.own().flagged.remove(&peer);
                continue;
            };
            if self.own().flagged.insert(peer) {
                warn!(peer = %peer.fmt_short(), "a request for trust claims the name of another fleet member");
                self.notify(Event::MemberNameClaimed { peer, name, fleet, holder });
            }
        }
    }
}

impl Context<'_, FleetState> {
    /// Asks this agent's fleets who holds the name of a peer with a pending request.
    pub(crate) fn look_up_namesake(&mut self, peer: NodeId) {
        let now = self.now;
        if !self.fleets.has_joined()
            || self.statements.trust.state(now, peer) != TrustState::Pending
        {
            return;
        }
        let Some(key) = claimed_name(self, peer).cloned().map(LookupKey::Name) else { return };
        self.look_up_member(&key);
    }
}
