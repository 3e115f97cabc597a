//! Turns the rosters of the agent's fleets into what a registry or a search needs to know.

use std::collections::BTreeMap;

use homing_core::Agent;
use homing_core::io::{FleetView, RosterEntry};
use homing_registry::http::REGISTRY_SERVICE;
use homing_registry::members::{Member, Members};
use homing_types::fleet::Membership;
use homing_types::{NodeId, Now, Record, Service};

/// Returns whether the agent may list a fleet, which it may not once its membership has ended.
#[must_use]
pub fn is_inside(fleet: &FleetView) -> bool {
    fleet.administered || matches!(fleet.validity, Some(Ok(())))
}

/// Adds a fleet and the valid members in its roster.
pub fn add_fleet(
    members: &mut Members,
    agent: &Agent,
    now: Now,
    fleet: &FleetView,
    roster: &[RosterEntry],
) {
    members.fleets.insert(fleet.ledger.id(), fleet.ledger.clone());

    let holders = roster.iter().filter(|entry| entry.holds_name).map(|entry| &entry.membership);
    let holders: BTreeMap<_, &Membership> = holders.map(|it| (&it.name, it)).collect();

    for entry in roster {
        let membership = &entry.membership;
        if fleet.ledger.check(now.wall, membership).is_err() {
            continue;
        }

        // A member in another role has not taken over the work, only the name.
        let successor = holders
            .get(&membership.name)
            .filter(|holder| membership.role().is_replaceable_by(holder.role()));
        let is_replaced = membership.name.is_some() && !entry.holds_name && successor.is_some();

        let offered = entry.record.iter().flat_map(|record| &record.services).cloned();
        let (allowed, denied): (Vec<_>, Vec<_>) =
            offered.partition(|service| may_use(agent, now, fleet, membership, service));
        members.by_agent.entry(membership.node_id()).or_default().push(Member {
            fleet: fleet.ledger.id(),
            fleet_name: fleet.ledger.name().clone(),
            name: membership.name.clone().filter(|_| entry.holds_name),
            membership: membership.clone(),
            is_present: entry.presence.online && !is_replaced,
            is_registry: allowed.iter().any(|service| service.as_str() == REGISTRY_SERVICE),
            may_have_card: entry.record.as_ref().is_none_or(|record| record.card.is_some()),
            denied,
        });
    }
}

fn may_use(agent: &Agent, now: Now, fleet: &FleetView, host: &Membership, what: &Service) -> bool {
    let access = agent.access(now, host.node_id());
    match &fleet.membership {
        // An administrator that has not joined calls nobody, and oversees everything.
        None => true,
        Some(own) if own.node_id() == host.node_id() => true,
        Some(_) if access.relation().is_trusted() => access.outgoing(what).is_permitted(),
        // An ordinary member keeps only some of the memberships that a roster lists.
        Some(own) => fleet.ledger.decide(own.party(), host.party(), what).allowed,
    }
}

/// Lists the members that a registry's node knows itself, which are all of them.
pub(super) fn of_carrier(agent: &Agent, now: Now) -> Members {
    let state = agent.fleet_state();
    // Only a public node reports who runs. A registry that members link to sees that for itself.
    let has_reports = state.seeds().any(|seed| agent.peer(now, seed).neighbour);
    let mut members = Members::default();
    for fleet in agent.fleets(now) {
        let mut roster = known_roster(agent, now, &fleet);
        if !has_reports && state.has_seed(fleet.ledger.id()) {
            roster.iter_mut().for_each(|entry| entry.presence.online = true);
        }
        add_fleet(&mut members, agent, now, &fleet, &roster);
    }
    // A registry lists services for its callers, whether or not it may use them itself.
    members.by_agent.values_mut().flatten().for_each(|member| member.denied.clear());
    members
}

/// Lists the records of the members that the agent knows itself.
pub(super) fn records(agent: &Agent, now: Now) -> Vec<Record> {
    let fleets = agent.fleets(now);
    let entries = fleets.iter().flat_map(|fleet| known_roster(agent, now, fleet));
    entries.filter_map(|entry| entry.record).collect()
}

fn known_roster(agent: &Agent, now: Now, fleet: &FleetView) -> Vec<RosterEntry> {
    if !is_inside(fleet) {
        return Vec::new();
    }
    let first = NodeId([0; 32]);
    let mut roster = agent.fleet_state().known_members(now, fleet.ledger.id(), first, usize::MAX);
    for entry in &mut roster {
        let id = entry.membership.node_id();
        let known = agent.peer(now, id).record.into_iter().chain(agent.gossiped(&id).cloned());
        entry.record = known.max_by(Record::precedence);
    }
    roster
}

/// Returns whether an agent that no roster lists was a member, and is not trusted on its own.
#[must_use]
pub fn is_former_member(agent: &Agent, now: Now, peer: NodeId) -> bool {
    let state = agent.fleet_state();
    let mut ledgers = state.ids(None).filter_map(|id| state.ledger(id));
    let was_member =
        ledgers.any(|it| it.removal(peer).is_some()) || state.exclusion(now, peer).is_some();
    was_member && !agent.access(now, peer).relation().is_trusted()
}
