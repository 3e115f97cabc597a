//! The services that a fleet's members offer, with their replicas.

use homing_types::{Name, NodeId, Service};
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};

/// The response to `GET /v1/fleets/services`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetServices {
    /// The schema tag, `homing.fleet_services/v1`.
    pub schema: Schema<FleetServices>,
    /// The services that members list in their records, by fleet, name and tags.
    pub services: Vec<FleetService>,
    /// Whether other nodes answered for the whole list of members.
    pub complete: bool,
}

/// A service, and the members of one fleet that offer it and have the same tags.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetService {
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The service's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The tags of the replicas. A member without tags is listed alone.
    pub tags: Vec<String>,
    /// The number of replicas that can take a call.
    pub ready: usize,
    /// The members that offer it, by name.
    pub replicas: Vec<ServiceReplica>,
}

/// A member that offers a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceReplica {
    /// The member's node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// The name in its membership, which other members may share.
    pub name: Option<String>,
    /// Its tags.
    pub tags: Vec<String>,
    /// `ready`, `paused` (it keeps failing calls), `target_down`, `draining` or `offline`.
    pub health: String,
    /// Whether it is this agent.
    pub is_self: bool,
}

described! {
    FleetServices => "homing.fleet_services/v1",
}
