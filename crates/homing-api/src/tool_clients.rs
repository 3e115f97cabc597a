//! Types for a program that has MCP sessions of its own with the servers of peers.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::ApiError;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/tools/client`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ToolClientRequest {
    /// MCP's `ClientCapabilities`, which each server is told. `roots` is left out.
    pub capabilities: Map<String, Value>,
}

/// The request body of `POST /v1/tools/request`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ToolRequest {
    /// The ID of the client.
    pub client: String,
    /// `PEER` or `tag:TAG`, followed by `/SERVICE` unless that is `mcp`.
    pub server: String,
    /// MCP's method, such as `prompts/get`.
    pub method: String,
    /// Its parameters, which pass as they are written.
    #[cfg_attr(test, schemars(with = "Map<String, Value>"))]
    pub params: Box<RawValue>,
}

/// A server's response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolResponse {
    /// The schema tag, `homing.tool_response/v1`.
    pub schema: Schema<ToolResponse>,
    /// The agent that has answered.
    pub member: String,
    /// Whether the session may hold state, which would end with the client.
    pub has_state: bool,
    /// The JSON-RPC response, with its `result` or `error`.
    #[cfg_attr(test, schemars(with = "Map<String, Value>"))]
    pub message: Box<RawValue>,
    /// What its `error` means.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<ApiError>,
}

/// A server's notification, or its question to the client. A new client's first event has neither.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ToolMessage {
    /// The schema tag, `homing.tool_message/v1`.
    pub schema: Schema<ToolMessage>,
    /// The ID of the client, for its requests.
    pub client: String,
    /// The server that has sent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The JSON-RPC message. The `id` of a question is unique among all servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Map<String, Value>>"))]
    pub message: Option<Box<RawValue>>,
}

/// The request body of `POST /v1/tools/answer`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ToolAnswer {
    /// The ID of the client.
    pub client: String,
    /// The JSON-RPC response, with the `id` of the question.
    #[cfg_attr(test, schemars(with = "Map<String, Value>"))]
    pub message: Box<RawValue>,
}

described! {
    ToolResponse => "homing.tool_response/v1",
    ToolMessage => "homing.tool_message/v1",
}
