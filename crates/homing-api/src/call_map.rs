//! Who calls whom in a fleet, from the summaries of its members.

use std::collections::BTreeMap;

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The query of `GET /v1/calls/map`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CallMapQuery {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// How far to look back, at most a day; defaults to an hour.
    pub window_s: Option<u64>,
    /// Waits at most a second and asks the members less often, for a screen that stays open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quick: Option<bool>,
}

/// The response to `GET /v1/calls/map`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallMap {
    /// The schema tag, `homing.call_map/v1`.
    pub schema: Schema<CallMap>,
    /// The time that it covers.
    pub window_s: u64,
    /// The calls, by caller, host and service.
    pub edges: Vec<CallEdge>,
    /// The calls among those that named an MCP tool, by tool.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<ToolEdge>,
    /// What the members lend outside the fleet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<MapShare>,
    /// The number of agents that gave a summary, including this one.
    pub answered: usize,
    /// The members that gave none.
    pub missing: Vec<MissingSummary>,
    /// Whether there were too many edges, so that some are left out.
    #[serde(default)]
    pub truncated: bool,
}

/// A service that a member lends outside the fleet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MapShare {
    /// The member.
    pub lender: MapAgent,
    /// The agent that may use the service.
    pub borrower: MapAgent,
    /// The service.
    pub service: String,
    /// When the share ends; `null` means never.
    pub expires: Option<Stamp>,
}

impl MapShare {
    /// Describes a share.
    #[must_use]
    pub fn new(
        lender: MapAgent,
        borrower: MapAgent,
        service: String,
        expires: Option<Stamp>,
    ) -> Self {
        Self { lender, borrower, service, expires }
    }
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

/// The calls from one agent to one MCP tool of another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolEdge {
    /// The tool as the caller named it, which need not exist.
    pub tool: String,
    /// The two agents, the service and the counts.
    #[serde(flatten)]
    pub edge: CallEdge,
}

impl ToolEdge {
    /// Describes the calls of one tool.
    #[must_use]
    pub fn new(tool: String, edge: CallEdge) -> Self {
        Self { tool, edge }
    }
}

impl CallMap {
    /// Pairs each edge with the tools that were called on it.
    #[must_use]
    pub fn edges_with_tools(&self) -> Vec<(&CallEdge, Vec<&ToolEdge>)> {
        fn key(edge: &CallEdge) -> (NodeId, NodeId, &str) {
            (edge.from.node_id, edge.to.node_id, &edge.service)
        }
        let mut tools = BTreeMap::<_, Vec<_>>::new();
        for tool in &self.tools {
            tools.entry(key(&tool.edge)).or_default().push(tool);
        }
        self.edges.iter().map(|edge| (edge, tools.remove(&key(edge)).unwrap_or_default())).collect()
    }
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
    /// `offline`, `denied` or `not_asked`.
    pub reason: String,
}

described! {
    CallMap => "homing.call_map/v1",
}
