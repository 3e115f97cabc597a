//! Converts fleet memberships to API types.

use homing_api::{Stamp, fleets as api};
use homing_base::fleet::Membership;
use homing_base::{NodeId, Now};
use homing_core::Agent;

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

/// Lists a peer's memberships in the fleets that this agent is also in, ordered by fleet name.
/// Other fleets are left out, because anyone can create one with any name and tags.
pub fn shared_memberships(agent: &Agent, now: Now, peer: NodeId) -> Vec<api::Membership> {
    let ours = agent.memberships(now, agent.node_id());
    let mut shared: Vec<_> = (agent.memberships(now, peer).iter())
        .filter(|entry| ours.iter().any(|own| own.membership.fleet() == entry.membership.fleet()))
        .map(|entry| membership(&entry.membership, entry.holds_name))
        .collect();
    shared.sort_by(|a, b| a.fleet.cmp(&b.fleet));
    shared
}
