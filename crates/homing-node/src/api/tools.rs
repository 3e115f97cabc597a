//! The handlers that send requests to MCP servers, and report what those send meanwhile.

use axum::extract::State;
use axum::response::Response;
use futures_util::{FutureExt, StreamExt};
use homing_api::HomeFlag;
use homing_api::tool_clients::ToolRequest;
use homing_api::tools::ToolCall;
use homing_control::problem::stopping;
use homing_mcp_client::progress;

use super::answer::{ErrorResponse, body, tool_body};
use super::sse::{event, respond};
use super::state::{AppState, Body};

/// Sends `progress`, and then `done` or `error`. The call is cancelled if the caller disconnects.
pub(super) async fn call_tool(State(s): AppState, bytes: Body) -> Result<Response, ErrorResponse> {
    let call: ToolCall = tool_body(bytes)?;
    Ok(respond(progress::stream(|reporter| {
        let calling = async move {
            match s.node.call_tool(&call, |it| reporter.report(event("progress", &it))).await {
                Ok(done) => event("done", &done),
                Err(error) => event("error", &error),
            }
        };
        HomeFlag::current().scope(calling).boxed()
    })))
}

/// Sends each `message`. The client ends when the caller disconnects.
pub(super) async fn open_tool_client(
    State(s): AppState,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let messages = s.node.shared.tool_clients.open(body(bytes)?);
    let messages = messages.take_until(async move { s.node.shared.agent.ended().await });
    Ok(respond(messages.map(|it| event("message", &it))))
}

/// Works like [`call_tool`], with the server's messages as `progress`.
pub(super) async fn send_tool_request(
    State(s): AppState,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let request: ToolRequest = tool_body(bytes)?;
    Ok(respond(progress::stream(|reporter| {
        let sending = async move {
            let clients = &s.node.shared.tool_clients;
            let outcome = tokio::select! { biased;
                done = clients.request(&request, &reporter, |it| event("progress", &it)) => done,
                () = s.node.shared.agent.ended() => Err(stopping()),
            };
            outcome.map_or_else(|error| event("error", &error), |done| event("done", &done))
        };
        HomeFlag::current().scope(sending).boxed()
    })))
}
