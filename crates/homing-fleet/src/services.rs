//! Groups a fleet's members by their tags and the services in their records.
//!
//! Unrelated servers share names such as `mcp`, and may share a tag such as `prod`. So only members
//! with the same tags count as replicas.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::fleet_services::{FleetService, ServiceReplica};
use homing_core::io::{ReplicaHealth, RosterEntry};
use homing_types::{Name, NodeId, Service};

const READY: &str = "ready";

/// Lists the services of `roster`. `paused` has the replicas that keep failing our calls.
pub fn of_roster(
    fleet: &Name,
    roster: &[RosterEntry],
    me: NodeId,
    paused: &BTreeSet<(NodeId, Service)>,
) -> Vec<FleetService> {
    let mut offers = BTreeMap::<_, Vec<ServiceReplica>>::new();

    // A host that has stopped and lost its name has been replaced.
    let is_replaced = |entry: &&RosterEntry| {
        !entry.presence.online && !entry.holds_name && entry.membership.name.is_some()
    };
    for entry in roster.iter().filter(|entry| !is_replaced(entry)) {
        let tags: BTreeSet<_> = entry.membership.tags.iter().collect();
        // Without a tag, no call can go to another member in its place.
        let alone = tags.is_empty().then(|| (&entry.membership.name, entry.membership.node_id()));
        for service in entry.record.iter().flat_map(|record| &record.services) {
            let replicas = offers.entry((service, tags.clone(), alone)).or_default();
            replicas.push(replica(entry, service, me, paused));
        }
    }

    let mut services = Vec::new();
    for ((service, tags, _), mut replicas) in offers {
        replicas.sort_by(|a, b| a.name.cmp(&b.name));
        services.push(FleetService {
            fleet: fleet.clone(),
            service: service.clone(),
            tags: tags.into_iter().map(ToString::to_string).collect(),
            ready: replicas.iter().filter(|replica| replica.health == READY).count(),
            replicas,
        });
    }
    services
}

fn replica(
    entry: &RosterEntry,
    service: &Service,
    me: NodeId,
    paused: &BTreeSet<(NodeId, Service)>,
) -> ServiceReplica {
    let is_paused = paused.contains(&(entry.membership.node_id(), service.clone()));
    let health = match entry.presence.health(service) {
        ReplicaHealth::Ready if is_paused => "paused",
        ReplicaHealth::Ready => READY,
        ReplicaHealth::TargetDown => "target_down",
        ReplicaHealth::Draining => "draining",
        ReplicaHealth::Offline => "offline",
    };
    let membership = &entry.membership;
    ServiceReplica {
        node_id: membership.node_id(),
        name: membership.name.as_ref().map(ToString::to_string),
        tags: membership.tags.iter().map(ToString::to_string).collect(),
        health: health.to_owned(),
        is_self: membership.node_id() == me,
    }
}
