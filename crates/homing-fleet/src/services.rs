//! Groups a fleet's members by the services in their records.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::fleet_services::{FleetService, ServiceReplica};
use homing_base::{Name, NodeId, Service};
use homing_core::io::{ReplicaHealth, RosterEntry};

const READY: &str = "ready";

/// Lists the services of `roster` by name. `paused` has the replicas that keep failing our calls.
pub fn of_roster(
    fleet: &Name,
    roster: &[RosterEntry],
    me: NodeId,
    paused: &BTreeSet<(NodeId, Service)>,
) -> Vec<FleetService> {
    let mut offers = BTreeMap::<&Service, Vec<&RosterEntry>>::new();
    for entry in roster {
        for service in entry.record.iter().flat_map(|record| &record.services) {
            offers.entry(service).or_default().push(entry);
        }
    }
    let describe = |(service, mut members): (&Service, Vec<&RosterEntry>)| {
        members.sort_by_key(|entry| &entry.membership.name);
        let tags: BTreeSet<_> = members.iter().flat_map(|entry| &entry.membership.tags).collect();
        let replicas: Vec<_> =
            members.iter().map(|entry| replica(entry, service, me, paused)).collect();
        FleetService {
            fleet: fleet.clone(),
            service: service.clone(),
            tags: tags.into_iter().map(ToString::to_string).collect(),
            ready: replicas.iter().filter(|replica| replica.health == READY).count(),
            replicas,
        }
    };
    offers.into_iter().map(describe).collect()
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
