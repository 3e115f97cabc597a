//! `mcp serve`: offers this agent's operations as an MCP server on standard input and output.
//!
//! The [`super::tools`] call the local API. A failed operation is a tool error with
//! `homing.error/v1` as structured content, so that a model can read the code and hint.
//! `--read-only` hides and refuses the tools that change state.

use std::sync::Arc;

use async_trait::async_trait;
use clap::Args;
use homing_api::{ApiError, Code};
use homing_mcp::message::Message;
use homing_mcp::wire::{CALL_TOOL, INVALID_PARAMS, LIST_TOOLS};
use homing_mcp_client::progress::Reporter;
use homing_mcp_client::server::{
    CallParams, Request, Response, Server, object, rpc_error, structured,
};
use serde_json::{Value, json};

use super::own_server;
use super::tools::Tools;
use crate::commands::Outcome;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Offer only read-only tools, so that a model cannot change trust or expose services
    #[arg(long)]
    read_only: bool,
}

pub(super) async fn run(session: &Session, args: &ServeArgs) -> Outcome {
    let tools = Tools::new(session.client()?.clone(), session.timeout);
    let definitions = Tools::definitions();
    own_server::run(Arc::new(Agent { tools, definitions, read_only: args.read_only })).await
}

/// The MCP server for one daemon.
struct Agent {
    tools: Tools,
    definitions: Vec<Value>,
    read_only: bool,
}

impl Agent {
    fn offers(&self, tool: &Value) -> bool {
        !self.read_only || tool["annotations"]["readOnlyHint"] == true
    }

    async fn call(&self, params: &CallParams<'_>) -> Response {
        let tool = self.definitions.iter().find(|tool| tool["name"] == params.name);
        let tool = tool.ok_or_else(|| rpc_error(INVALID_PARAMS, "tool not found"))?;
        let outcome = if self.offers(tool) {
            self.tools.call(params).await
        } else {
            let message = format!("{} is unavailable on a read-only server", params.name);
            Err(ApiError::new(Code::PermissionDenied, message).hint(
                "ask the user to run the command, or to start the server without --read-only",
            ))
        };
        Ok(outcome.map_or_else(|error| structured(&error, true), |done| structured(&done, false)))
    }
}

#[async_trait]
impl Server for Agent {
    async fn greet(&self, _: &Request) -> Value {
        json!({ "capabilities": { "tools": {} }, "instructions": INSTRUCTIONS })
    }

    async fn answer(self: Arc<Self>, request: &Request, _: &Reporter<Message>) -> Response {
        match request.method.as_str() {
            CALL_TOOL => self.call(&request.call_params()?).await,
            LIST_TOOLS => {
                let tools: Vec<_> = self.definitions.iter().filter(|it| self.offers(it)).collect();
                Ok(object(&json!({ "tools": tools })))
            }
            _ => request.decline(),
        }
    }
}

const INSTRUCTIONS: &str = "This server controls one agent in a mesh that is private by default: \
    every agent has a permanent address derived from its key, and peers can communicate only after \
    both approve. Identify a peer by its name, address or node ID. Approving grants a peer access, \
    so ask the user first.";
