//! Loads this agent's fleets with their members.

use homing_api::client::with_query;
use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleets::{Fleet, FleetList};
use homing_api::{ApiError, operations as op, words};
use maud::{Html, html};

use crate::ui::{self, Tone};
use crate::visit::{Screen, Visit};

/// A fleet and its members.
pub(super) struct Roster {
    pub(super) fleet: Fleet,
    /// The members; empty if this agent has lost its place in the fleet.
    pub(super) members: Vec<FleetMember>,
    /// Why the members could not be listed.
    error: Option<ApiError>,
    complete: bool,
}

impl Roster {
    /// Returns whether this agent is a member of the fleet or administers it.
    pub(super) fn is_current(&self) -> bool {
        self.fleet.state == "member" || self.fleet.can_sign
    }

    /// Lists the members that have not expired.
    pub(super) fn present(&self) -> impl Iterator<Item = &FleetMember> {
        self.members.iter().filter(|member| !member.has_dropped_out())
    }

    /// Says why members may be missing from a list.
    pub(super) fn caveats(&self) -> Html {
        let Fleet { name, state, .. } = &self.fleet;
        html! {
            @if state != "member" {
                (ui::callout(Tone::Warn, &format!("This agent in {name}: {}", words::membership(state)), html! {}))
            }
            @if let Some(error) = &self.error { (ui::problem(error)) }
            @if !self.complete { p.muted { "Members of " (name) " may be missing until a relay or member answers." } }
        }
    }
}

pub(super) async fn load(visit: &Visit) -> Result<Vec<Roster>, ApiError> {
    let mut rosters = Vec::new();
    for fleet in visit.fetch::<FleetList>(op::FLEETS).await?.fleets {
        let mut roster = Roster { fleet, members: Vec::new(), error: None, complete: true };
        if roster.is_current() {
            match visit.fetch::<FleetMembers>(&source(op::FLEET_MEMBERS, &roster.fleet)).await {
                Ok(list) => (roster.members, roster.complete) = (list.members, list.complete),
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

/// Adds the commands that list the members.
pub(super) fn with_sources(mut screen: Screen, rosters: &[Roster]) -> Screen {
    for roster in rosters.iter().filter(|roster| roster.is_current()) {
        let command = format!("homing fleet members {}", roster.fleet.name);
        screen = screen.source(&command, &source(op::FLEET_MEMBERS, &roster.fleet));
    }
    screen
}
