//! Types for listing and calling the MCP tools of peers.

use std::ops::Not;

use homing_types::{Name, NodeId, Service};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::{ApiError, Code};
use crate::schema::{Schema, described};

/// The request body of `POST /v1/tools`. All fields are optional.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ToolQuery {
    /// Words to look for in descriptions and in the names of tools and servers, at most 512 bytes.
    pub query: String,
    /// Only the servers of `PEER` or `tag:TAG`; with `/SERVICE`, only that one.
    pub server: Option<String>,
    /// Only the members of this fleet.
    pub fleet: Option<String>,
    /// The maximum number of tools; defaults to as many as fit a response.
    pub limit: Option<u32>,
    /// Whether each tool comes with its `definition`.
    pub definitions: bool,
    /// Whether to ask the servers again instead of using their cached lists.
    pub refresh: bool,
    /// Whether to take the service in `server` for MCP although its host does not say so.
    pub assume_mcp: bool,
    /// How long to wait for servers. By default, each has 3,000 ms from when it was first asked.
    pub timeout_ms: Option<u64>,
    /// The ID of an open client, whose sessions and capabilities decide what is listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// Whether each server comes with its `offer`, and one that is away with its last known tools.
    #[serde(skip_serializing_if = "Not::not")]
    pub offers: bool,
}

/// The MCP servers that this agent may use, with the tools that it may call.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolList {
    /// The schema tag, `homing.tools/v1`.
    pub schema: Schema<ToolList>,
    /// The tools, best match first, or else by server.
    pub tools: Vec<Tool>,
    /// The number of matching tools, including those beyond the limit.
    pub total: usize,
    /// The servers by name, including those that have not answered.
    pub servers: Vec<ToolServer>,
    /// Whether all servers are known and have answered. Otherwise, tools may be missing.
    pub complete: bool,
    /// The fleets that were not searched, because this agent is no longer a member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_fleets: Vec<String>,
}

impl ToolList {
    /// Returns whether a server may still be starting.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.servers.iter().filter_map(|it| it.error.as_ref()).any(|it| it.code == Code::Timeout)
    }
}

/// A tool. Its name, description and definition were written by its server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Tool {
    /// The server that offers it.
    pub server: String,
    /// The name to call it by.
    pub name: String,
    /// The beginning of its description.
    pub description: String,
    /// How well it matches the query, from 0 to 1.
    pub score: f64,
    /// MCP's `Tool` object with its `inputSchema`, if definitions were asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Map<String, Value>>,
}

/// An MCP server, or the replicas behind a tag that are exposed as interchangeable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolServer {
    /// The name to call it by: `PEER` or `tag:TAG`, followed by `/SERVICE` unless that is `mcp`.
    pub server: String,
    /// The service's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The agents that run it.
    pub hosts: Vec<ToolHost>,
    /// The number of its tools that this agent may call.
    pub tool_count: usize,
    /// Why its tools are unknown or may be outdated. The code is `timeout` if it has not answered yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// Whether this agent or a member of its fleets runs it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub trusted: bool,
    /// What it tells a model about its use, if definitions were asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instructions: Option<String>,
    /// What it has besides tools, if offers were asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offer: Option<ServerOffer>,
}

/// What an MCP server has besides tools, as it has written it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServerOffer {
    /// MCP's `ServerCapabilities`.
    pub capabilities: Map<String, Value>,
    /// Its `Prompt` objects.
    pub prompts: Vec<Map<String, Value>>,
    /// Its `Resource` objects.
    pub resources: Vec<Map<String, Value>>,
    /// Its `ResourceTemplate` objects.
    pub resource_templates: Vec<Map<String, Value>>,
}

impl ToolServer {
    /// Creates a server without tools.
    #[must_use]
    pub fn new(server: String, service: Service, hosts: Vec<ToolHost>) -> Self {
        Self {
            server,
            service,
            hosts,
            tool_count: 0,
            error: None,
            trusted: false,
            instructions: None,
            offer: None,
        }
    }
}

/// An agent that runs an MCP server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolHost {
    /// Its node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// A name that leads to it, such as `gpu-1.research`, or else its address.
    pub peer: String,
    /// The fleet that it shares with this agent.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub fleet: Option<Name>,
    /// Its tags in that fleet.
    pub tags: Vec<String>,
    /// Whether this agent had a connection to it when the search began.
    #[serde(default)]
    pub connected: bool,
}

impl ToolHost {
    /// Creates a host outside any fleet.
    #[must_use]
    pub fn new(node_id: NodeId, peer: String) -> Self {
        Self { node_id, peer, fleet: None, tags: Vec::new(), connected: false }
    }
}

/// The request body of `POST /v1/tools/call`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ToolCall {
    /// `PEER` or `tag:TAG`, followed by `/SERVICE` unless that is `mcp`.
    pub server: String,
    /// The tool's name.
    pub tool: String,
    /// The arguments, which pass as they are written.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<Map<String, Value>>"))]
    pub arguments: Option<Box<RawValue>>,
    /// Entries for the request's `_meta`, such as `traceparent`.
    #[serde(default)]
    pub meta: Option<Map<String, Value>>,
    /// Whether to take the service for MCP although its host does not say so.
    #[serde(default)]
    pub assume_mcp: bool,
}

/// What a tool has returned.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolResult {
    /// The schema tag, `homing.tool_result/v1`.
    pub schema: Schema<ToolResult>,
    /// The server that was called.
    pub server: String,
    /// The agent that has answered, such as `gpu-1.research`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// That agent's node ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub node_id: Option<NodeId>,
    /// MCP's `CallToolResult`, unchanged. A tool that has failed sets `isError` in it.
    #[cfg_attr(test, schemars(with = "Map<String, Value>"))]
    pub result: Box<RawValue>,
}

/// A running tool's report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolProgress {
    /// The schema tag, `homing.tool_progress/v1`.
    pub schema: Schema<ToolProgress>,
    /// How much is done, in the tool's own unit.
    pub progress: f64,
    /// How much there is to do, if that is known.
    pub total: Option<f64>,
    /// What the tool is doing.
    pub message: Option<String>,
}

described! {
    ToolList => "homing.tools/v1",
    ToolResult => "homing.tool_result/v1",
    ToolProgress => "homing.tool_progress/v1",
}
