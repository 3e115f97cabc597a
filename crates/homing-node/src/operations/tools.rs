//! The operations behind `mcp tools` and `mcp call`.

use homing_api::ApiError;
use homing_api::agent::Done;
use homing_api::tool_clients::ToolAnswer;
use homing_api::tools::{ToolCall, ToolList, ToolProgress, ToolQuery, ToolResult};
use homing_control::problem::stopping;

use crate::node::Node;

impl Node {
    /// Lists or searches the MCP tools that this agent may call.
    ///
    /// # Errors
    /// `usage` for an invalid query, `not_found` for an unknown fleet or peer, and `no_such_service`
    /// for a peer without a server. A server that fails is part of the result.
    pub async fn tools(&self, query: &ToolQuery) -> Result<ToolList, ApiError> {
        let mut query = query.clone();
        if let Some(fleet) = &mut query.fleet {
            *fleet = self.fleet(Some(fleet)).await?.ledger.name().to_string();
        }
        self.shared.catalogue.list(&query).await
    }

    /// Calls a tool of a peer's MCP server, at most once. Dropping the future cancels the call.
    ///
    /// # Errors
    /// Those of [`Node::connect`], `policy_denied`, `rate_limited`, or `agent_failed` if the server
    /// refuses the call. A tool's own failure is a result.
    pub async fn call_tool(
        &self,
        call: &ToolCall,
        on_progress: impl Fn(ToolProgress) + Send + Sync,
    ) -> Result<ToolResult, ApiError> {
        tokio::select! { biased;
            done = self.shared.tool_calls.call(call, &on_progress) => done,
            () = self.shared.agent.ended() => Err(stopping()),
        }
    }

    pub(crate) fn answer_tool_question(&self, answer: &ToolAnswer) -> Result<Done, ApiError> {
        Ok(Done::new(self.shared.tool_clients.answer(answer)?))
    }
}
