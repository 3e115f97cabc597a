//! Who calls whom in a fleet, from the summaries of its members.

use homing_base::NodeId;
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};

/// The query of `GET /v1/calls/map`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CallMapQuery {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// How far to look back, at most a day; defaults to an hour.
    pub window_s: Option<u64>,
}

/// The response to `GET /v1/calls/map`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CallMap {
    /// The schema tag, `homing.call_map/v1`.
    pub schema: Schema<CallMap>,
    /// The time that it covers.
    pub window_s: u64,
    /// The calls, by caller, host and service.
    pub edges: Vec<CallEdge>,
    /// The number of agents that gave a summary, including this one.
    pub answered: usize,
    /// The members that gave none.
    pub missing: Vec<MissingSummary>,
    /// Whether there were too many edges, so that some are left out.
    #[serde(default)]
    pub truncated: bool,
}

/// The calls from one agent to one service of another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallEdge {
    /// The caller.
    pub from: MapAgent,
    /// The host of the service.
    pub to: MapAgent,
    /// The service.
    pub service: String,
    /// The number of calls that were served.
    pub served: u64,
    /// The number of calls that were denied or limited.
    pub denied: u64,
    /// The number of calls that failed.
    pub failed: u64,
    /// The bytes in both directions.
    pub total_bytes: u64,
    /// The rule behind the latest denial.
    pub rule: Option<String>,
}

/// One end of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MapAgent {
    /// Its node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// Its name, as this agent knows it.
    pub name: Option<String>,
    /// Its tags, as this agent knows them.
    pub tags: Vec<String>,
}

/// A member that gave no summary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MissingSummary {
    /// The member.
    pub agent: MapAgent,
    /// `offline`, `denied`, `too_old` or `not_asked`.
    pub reason: String,
}

described! {
    CallMap => "homing.call_map/v1",
}
