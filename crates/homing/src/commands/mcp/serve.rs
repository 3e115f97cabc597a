//! `mcp serve`: offers this agent's operations as an MCP server on standard input and output.
//!
//! `rmcp` implements the protocol, and the [`super::tools`] call the local API. A failed operation
//! is a tool error with `homing.error/v1` as structured content, so that a model can read the code
//! and hint. `--read-only` hides and refuses the tools that change state.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use homing_api::{ApiError, Client, Code};
use homing_mcp::message::Message;
use homing_streams::lines;
use rmcp::handler::server::router::tool::ToolRouter;
use rmcp::handler::server::tool::ToolCallContext;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, Implementation, ListToolsResult,
    PaginatedRequestParams, ServerCapabilities, ServerConfig, Tool,
};
use rmcp::service::RequestContext;
use rmcp::{ErrorData, RoleServer, ServerHandler, ServiceExt};
use serde::Serialize;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::sync::Mutex;

use super::local::{LocalClient, deliveries};
use crate::commands::trust::Shown;
use crate::commands::{OK, Outcome};
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Offer only read-only tools, so that a model cannot change trust or expose services
    #[arg(long)]
    read_only: bool,
}

pub(super) async fn run(session: &Session, args: &ServeArgs) -> Outcome {
    let agent = Agent::new(session.client()?.clone(), session.timeout, args.read_only);
    // `LocalClient` adds batches and the size limit, as it does for `mcp connect`.
    let client = LocalClient::start();
    let (ours, theirs) = tokio::io::duplex(64 * 1_024);
    let (reader, mut writer) = tokio::io::split(ours);
    let server = tokio::spawn(async move {
        let running = agent.serve(tokio::io::split(theirs)).await.map_err(|e| {
            ApiError::new(Code::StreamBroken, "the MCP client did not complete the handshake")
                .why(e.to_string())
        })?;
        running.waiting().await.map_err(|e| ApiError::new(Code::Internal, e.to_string()))?;
        Ok::<_, ApiError>(OK)
    });
    let input = client.clone();
    tokio::spawn(async move {
        while let Some(message) = input.next().await {
            // The parsed value is free of lone surrogates, which `rmcp` cannot read.
            let value = message.to_value();
            if value.is_object() {
                lines::write_line(&mut writer, value.to_string()).await.ok();
            } else if let Some(id) = message.request_id() {
                let why = "the request is nested too deeply, or has too large a number";
                input.deliver(Message::failure(id, &ApiError::new(Code::AgentFailed, why))).await;
            }
        }
        writer.shutdown().await.ok();
    });
    let mut reader = BufReader::new(reader);
    while let Some(frame) = lines::read_frame(&mut reader).await? {
        for message in deliveries(frame).0 {
            client.deliver(message).await;
        }
    }
    client.finish().await;
    server.await.map_err(|e| ApiError::new(Code::Internal, e.to_string()))?
}

/// The MCP server for one daemon.
#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) client: Client,
    /// `--timeout`, which limits each tool that contacts a peer.
    pub(super) timeout: Option<Duration>,
    /// The trust requests that the model has seen.
    pub(super) shown: Arc<Mutex<Shown>>,
    read_only: bool,
    reading: ToolRouter<Self>,
    writing: ToolRouter<Self>,
}

impl Agent {
    fn new(client: Client, timeout: Option<Duration>, read_only: bool) -> Self {
        Self {
            client,
            timeout,
            shown: Arc::default(),
            read_only,
            reading: Self::reading(),
            writing: Self::writing(),
        }
    }

    fn tools(&self) -> Vec<Tool> {
        let mut tools = self.reading.list_all();
        if !self.read_only {
            tools.extend(self.writing.list_all());
        }
        tools
    }
}

impl ServerHandler for Agent {
    fn get_info(&self) -> ServerConfig {
        let capabilities = ServerCapabilities::builder().enable_tools().build();
        let program = Implementation::new("homing", env!("CARGO_PKG_VERSION"));
        ServerConfig::new(capabilities).with_server_info(program).with_instructions(INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _: Option<PaginatedRequestParams>,
        _: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        Ok(ListToolsResult::with_all_items(self.tools()))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let writes = self.writing.has_route(&request.name);
        if writes && self.read_only {
            let message = format!("{} is unavailable on a read-only server", request.name);
            let error = ApiError::new(Code::PermissionDenied, message).hint(
                "ask the user to run the command, or to start the server without --read-only",
            );
            return Ok(refusal(&error).into());
        }
        let router = if writes { &self.writing } else { &self.reading };
        router.call(ToolCallContext::new(self, request, context)).await
    }

    fn get_tool(&self, name: &str) -> Option<Tool> {
        self.tools().into_iter().find(|tool| tool.name == name)
    }
}

const INSTRUCTIONS: &str = "This server controls one agent in a mesh that is private by default: \
    every agent has a permanent address derived from its key, and peers can communicate only after \
    both approve. Identify a peer by its name, address or node ID. Approving grants a peer access, \
    so ask the user first.";

/// Converts an API result into structured tool output.
pub(super) fn answer<T: Serialize>(result: Result<T, ApiError>) -> CallToolResult {
    match result {
        Ok(value) => match serde_json::to_value(value) {
            Ok(value) => CallToolResult::structured(value),
            Err(error) => refusal(&ApiError::new(Code::Internal, error.to_string())),
        },
        Err(error) => refusal(&error),
    }
}

fn refusal(error: &ApiError) -> CallToolResult {
    CallToolResult::structured_error(serde_json::to_value(error).expect("errors serialise"))
}
