//! Loads this agent's fleets with their members.

use homing_api::client::with_query;
use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleets::{Fleet, FleetList};
use homing_api::{ApiError, operations as op};

use crate::visit::Visit;

/// A fleet and its members.
pub(super) struct Roster {
    pub(super) fleet: Fleet,
    /// The members; empty if this agent has lost its place in the fleet.
    pub(super) members: Vec<FleetMember>,
    /// Why the members could not be listed.
    pub(super) error: Option<ApiError>,
}

impl Roster {
    /// Returns whether this agent is a member of the fleet or administers it.
    pub(super) fn is_current(&self) -> bool {
        self.fleet.state == "member" || self.fleet.can_sign
    }

    /// Lists the members that have not dropped out.
    pub(super) fn present(&self) -> impl Iterator<Item = &FleetMember> {
        self.members.iter().filter(|member| !member.has_dropped_out())
    }
}

pub(super) async fn load(visit: &Visit) -> Result<Vec<Roster>, ApiError> {
    let mut rosters = Vec::new();
    for fleet in visit.fetch::<FleetList>(op::FLEETS).await?.fleets {
        let mut roster = Roster { fleet, members: Vec::new(), error: None };
        if roster.is_current() {
            match visit.fetch::<FleetMembers>(&source(op::FLEET_MEMBERS, &roster.fleet)).await {
                Ok(list) => roster.members = list.members,
                Err(error) => roster.error = Some(error),
            }
        }
        rosters.push(roster);
    }
    Ok(rosters)
}

/// Returns the API path of an operation on `fleet`.
pub(super) fn source(operation: &str, fleet: &Fleet) -> String {
    with_query(operation, &[("fleet", Some(fleet.id.as_str()))])
}
