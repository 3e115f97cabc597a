//! Converts fleet memberships to API types.

use homing_api::{Stamp, fleets as api};
use homing_core::Agent;
use homing_core::fleets::{assigned_name, replacement};
use homing_core::io::RosterEntry;
use homing_types::fleet::{Ledger, Membership};
use homing_types::{NodeId, Now};

/// Converts a membership to its API form, with the name only if the member holds it.
pub fn membership(membership: &Membership, holds_name: bool) -> api::Membership {
    api::Membership {
        fleet: membership.fleet_name().clone(),
        fleet_id: membership.fleet().to_string(),
        name: membership.name.clone().filter(|_| holds_name),
        tags: membership.tags.iter().map(ToString::to_string).collect(),
        may_use: membership.uses.clone(),
        may_offer: membership.offers.clone(),
        ephemeral: membership.is_ephemeral(),
        invitation: Some(membership.invitation().key.to_string()),
        since: Stamp(membership.since),
        expires: Stamp(membership.until),
        renewable_until: Stamp(membership.invitation().expires),
    }
}

/// Describes a member by the name and tags that apply to it, which it may not have heard of yet.
pub fn in_force(ledger: &Ledger, entry: &RosterEntry) -> api::Membership {
    let mut terms = membership(&entry.membership, entry.holds_name);
    if let Some(new) = replacement(ledger, &entry.membership, entry.pending.as_ref()) {
        terms.name = assigned_name(new).filter(|_| entry.holds_name).or(terms.name);
        terms.tags = new.tags.iter().map(ToString::to_string).collect();
    }
    terms
}

/// Lists a peer's memberships in the fleets that this agent is also in, ordered by fleet name.
/// Other fleets are left out, because anyone can create one with any name and tags.
pub fn shared_memberships(agent: &Agent, now: Now, peer: NodeId) -> Vec<api::Membership> {
    let ours = agent.memberships(now, agent.node_id());
    let mut shared: Vec<_> = (agent.memberships(now, peer).iter())
        .filter(|entry| ours.iter().any(|own| own.membership.fleet() == entry.membership.fleet()))
        .filter_map(|it| Some(in_force(agent.fleet_state().ledger(it.membership.fleet())?, it)))
        .collect();
    shared.sort_by(|a, b| a.fleet.cmp(&b.fleet));
    shared
}
