//! Sends requests to the MCP servers of peers, and reports their progress.

use super::content::follow;
use super::{Client, EventStream, internal};
use crate::error::ApiError;
use crate::sse::SseDecoder;
use crate::tool_clients::{ToolClientRequest, ToolMessage, ToolRequest, ToolResponse};
use crate::tools::{ToolCall, ToolProgress, ToolResult};
use crate::{BODY_BYTES_MAX, operations as op};

/// Room for the largest result of a tool, and for the fields around it.
const EVENT_BYTES_MAX: usize = BODY_BYTES_MAX + 1_024;

impl Client {
    /// Calls a tool of a peer's MCP server. Dropping the future cancels the call.
    pub async fn call_tool(
        &self,
        request: &ToolCall,
        on_progress: impl FnMut(ToolProgress),
    ) -> Result<ToolResult, ApiError> {
        follow(with_room(self.submit(op::TOOL_CALL, request).await?), on_progress).await
    }

    /// Opens an MCP client, and returns its ID and its [`ToolMessage`]s. Dropping those ends it.
    pub async fn open_tool_client(
        &self,
        request: &ToolClientRequest,
    ) -> Result<(String, EventStream), ApiError> {
        let mut events = with_room(self.submit(op::TOOL_CLIENT, request).await?);
        let ready = events.recv().await?.map_or_default(|event| event.data);
        let ready: ToolMessage =
            serde_json::from_str(&ready).map_err(|e| internal("an event", &e))?;
        Ok((ready.client, events))
    }

    /// Sends any MCP request in a client's session. Dropping the future cancels it.
    pub async fn send_tool_request(
        &self,
        request: &ToolRequest,
        on_message: impl FnMut(ToolMessage),
    ) -> Result<ToolResponse, ApiError> {
        follow(with_room(self.submit(op::TOOL_REQUEST, request).await?), on_message).await
    }
}

fn with_room(events: EventStream) -> EventStream {
    EventStream { decoder: SseDecoder::with_limit(EVENT_BYTES_MAX), ..events }
}
