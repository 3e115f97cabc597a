//! Reports a fleet's changes to the user and the audit log, and checks again what they affect.

use homing_types::NodeId;

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::protocols::gossip;
use crate::audit::entry::{Fact, FleetFact};
use crate::fleets::Interest;
use crate::fleets::limits::MEMBERS_CACHED_MAX;
use crate::io::{Event, FleetChange, FleetEvent};

impl Context<'_, FleetState> {
    /// Keeps a member's latest admission to each fleet. At the limit, another member's is dropped.
    fn defer_audit(&mut self, member: NodeId, fact: FleetFact) {
        let unaudited = &mut self.own().unaudited;
        if unaudited.len() >= MEMBERS_CACHED_MAX && !unaudited.contains_key(&member) {
            unaudited.pop_first();
        }
        let facts = unaudited.entry(member).or_default();
        facts.retain(|other| other.fleet != fact.fleet);
        facts.push(fact);
    }

    pub(super) fn on_event(&mut self, event: FleetEvent) {
        let FleetEvent { fleet, name, change } = &event;
        let fact = FleetFact {
            fleet: fleet.0,
            name: name.to_string(),
            event: change.label().into(),
            subject: change.subject(),
            detail: change.to_string(),
        };

        match change {
            FleetChange::Admitted { member, .. }
                if *member != self.me
                    && !self.fleets.is_contact(*member)
                    && !self.fleets.machine.administers(*fleet) =>
            {
                self.defer_audit(*member, fact)
            }
            _ => self.audit(Fact::Fleet(fact)),
        }

        let joined = matches!(change, FleetChange::Admitted { member, .. } if *member == self.me);
        if joined || matches!(change, FleetChange::Delegated { .. } | FleetChange::Rotated { .. }) {
            // The memberships in records that arrived earlier could not be checked then.
            let (now, known) = (self.now, &self.directory.known);
            let stored = known.ids().filter_map(|id| known.record(id)).take(MEMBERS_CACHED_MAX);
            let gossiped = gossip::records_after(self, None).take(MEMBERS_CACHED_MAX);
            for record in stored.chain(gossiped).cloned().collect::<Vec<_>>() {
                self.own().machine.handle_record(now, &record, Interest::Incidental);
            }
        }

        if joined || matches!(change, FleetChange::Policy { .. }) {
            self.review_grants();
        }
        if let FleetChange::Removed { member } = change {
            self.emit(Change::MemberRemoved(*member));
        }

        self.notify(Event::Fleet(event));
    }
}
