//! The members of the fleets that the registry's node has joined or administers, at one moment.
//!
//! A record says what its agent claims. Only the fleet says whether the agent is still a member,
//! holds its name and runs, and none of that changes the record.

use std::collections::BTreeMap;

use homing_types::fleet::{FleetId, Ledger, Membership};
use homing_types::{Name, NodeId, Record, Service};

use crate::listing::services::Denied;
use crate::listing::{Listing, PRIVATE_TAG, fleet_tag};

/// One valid membership.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The fleet's ID.
    pub fleet: FleetId,
    /// The fleet's name.
    pub fleet_name: Name,
    /// The name that the member holds, if any.
    pub name: Option<Name>,
    /// The signed membership, with the tags that the fleet gave.
    pub membership: Membership,
    /// Whether it runs and has not been replaced under its name.
    pub is_present: bool,
    /// Whether it runs a registry that this node may use.
    pub is_registry: bool,
    /// Whether its record names a card, or is not known yet.
    pub may_have_card: bool,
    /// The services that this node may not use.
    pub denied: Vec<Service>,
}

impl Member {
    /// Returns the name with its fleet, such as `gpu-1.research`.
    #[must_use]
    pub fn full_name(&self) -> Option<String> {
        self.name.as_ref().map(|name| format!("{name}.{}", self.fleet_name))
    }
}

/// The node's own fleets and their members.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The fleets, including those in which the node's own membership has ended.
    pub fleets: BTreeMap<FleetId, Ledger>,
    /// The memberships of each agent.
    pub by_agent: BTreeMap<NodeId, Vec<Member>>,
}

impl Members {
    /// Returns whether the node has any fleet.
    #[must_use]
    pub fn has_fleets(&self) -> bool {
        !self.fleets.is_empty()
    }

    /// Lists an agent's memberships.
    #[must_use]
    pub fn of(&self, agent: &NodeId) -> &[Member] {
        self.by_agent.get(agent).map_or(&[], Vec::as_slice)
    }

    /// Lists every membership with its agent.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.by_agent.iter().flat_map(|(agent, all)| all.iter().map(|member| (*agent, member)))
    }

    /// Returns what `caller`, or else this node, may not use of an agent. One shared fleet that
    /// allows a service is enough.
    pub(crate) fn denied(&self, record: &Record, caller: Option<NodeId>) -> Denied {
        let hosts = self.of(&record.node_id());
        let is_denied = |service: &&Service| {
            let verdicts = hosts.iter().filter_map(|host| self.allows(caller, host, service));
            verdicts.reduce(|one, other| one || other) == Some(false)
        };
        Denied::new(record, record.services.iter().filter(is_denied).cloned().collect())
    }

    /// Returns `None` if the host's fleet has no rules for the caller.
    fn allows(&self, caller: Option<NodeId>, host: &Member, service: &Service) -> Option<bool> {
        let Some(caller) = caller else { return Some(!host.denied.contains(service)) };
        let own = &self.of(&caller).iter().find(|own| own.fleet == host.fleet)?.membership;
        let ledger =
            self.fleets.get(&host.fleet).filter(|_| caller != host.membership.node_id())?;
        Some(ledger.decide(own.party(), host.membership.party(), service).allowed)
    }

    /// Returns whether a listing is that of a member or a former member.
    pub(crate) fn is_private(&self, agent: &NodeId, listing: &Listing) -> bool {
        self.by_agent.contains_key(agent)
            || listing.is_private()
            || self.fleets.keys().any(|fleet| listing.tags.contains(&fleet_tag(*fleet)))
    }

    /// Lists the index tags, of which every private listing has at least one.
    pub(crate) fn private_tags(&self) -> Vec<String> {
        self.fleets.keys().copied().map(fleet_tag).chain([PRIVATE_TAG.to_owned()]).collect()
    }

    /// Adds an agent's services to its listing, and what its fleets say about it.
    pub(crate) fn complete(&self, record: &Record, listing: &mut Listing) {
        let agent = record.node_id();
        listing.add_services(record);
        self.denied(record, None).remove_from(listing);
        // A record has no room for the memberships of many fleets.
        for member in self.of(&agent) {
            listing.add_tag(fleet_tag(member.fleet));
            member.membership.tags.iter().for_each(|tag| listing.add_tag(tag.to_string()));
        }
        if self.is_private(&agent, listing) {
            listing.make_private();
        }
    }
}
