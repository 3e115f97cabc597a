//! Calls a peer's tool, and reports its progress.

use super::content::follow;
use super::{Client, EventStream};
use crate::error::ApiError;
use crate::sse::SseDecoder;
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
        let mut events: EventStream = self.submit(op::TOOL_CALL, request).await?;
        events.decoder = SseDecoder::with_limit(EVENT_BYTES_MAX);
        follow(events, on_progress).await
    }
}
