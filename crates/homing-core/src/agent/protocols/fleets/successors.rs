//! Tells a gossip leaf about a few members, which it dials if its relays fail.
//!
//! Only an agent that publishes its addresses asks, because the records of other fleets lead
//! nowhere without a relay. Their members rely on `fellows`.

use std::time::Duration;

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::protocols::gossip;
use crate::fleets::limits::FLEETS_MAX;
use crate::io::{RequestId, Roster};

/// The interval between requests. A running member's record is valid for at least twice as long.
const REFRESH: Duration = Duration::from_secs(6 * 3_600);
/// The first of the request IDs used here, two per fleet. Commands never count this far.
const FIRST_REQUEST: u64 = u64::MAX - 1 - 2 * FLEETS_MAX as u64;

/// Returns whether a page of the roster was requested here, and not by a command.
pub(super) fn is_own_request(request: RequestId) -> bool {
    request.0 >= FIRST_REQUEST
}

impl Context<'_, FleetState> {
    /// Requests the members that follow this agent, and the first ones, where the ring closes.
    pub(super) fn request_successors(&mut self) {
        let (now, me) = (self.now, self.me);
        let is_direct = self.instance.facts.as_ref().is_some_and(|facts| facts.publish_direct);
        if !is_direct || !gossip::is_leaf(self) || now.mono < self.fleets.successors_due {
            return;
        }
        let FleetState { machine, successors_due, .. } = self.own();
        let has_synced = |id| machine.ledger(id).is_some_and(|ledger| ledger.policy().is_some());
        let fleets: Vec<_> = machine.ids(None).collect();
        if !fleets.iter().all(|id| machine.has_seed(*id) && has_synced(*id)) {
            return;
        }
        *successors_due = now.mono.after(REFRESH);
        let pages = fleets.into_iter().flat_map(|id| [(id, Some(me)), (id, None)]);
        for (request, (id, after)) in (FIRST_REQUEST..u64::MAX).zip(pages) {
            // This fails only for an unknown fleet.
            let _ = machine.list(now, RequestId(request), id, after);
        }
    }

    /// Keeps the records of a page. The protocol has kept its memberships.
    pub(super) fn on_successors(&mut self, roster: Roster) {
        for record in roster.entries.into_iter().filter_map(|entry| entry.record) {
            if record.node_id() != self.me {
                self.emit(Change::record_found(record));
            }
        }
    }
}
