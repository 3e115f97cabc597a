//! The handler that calls a tool, and reports its progress meanwhile.

use axum::extract::State;
use axum::response::Response;
use futures_util::FutureExt;
use homing_api::HomeFlag;
use homing_api::tools::ToolCall;
use homing_tools::progress;

use super::answer::{ErrorResponse, body};
use super::sse::{event, respond};
use super::state::{AppState, Body};

/// Sends `progress`, and then `done` or `error`. The call is cancelled if the caller disconnects.
pub(super) async fn call_tool(State(s): AppState, bytes: Body) -> Result<Response, ErrorResponse> {
    let call: ToolCall = body(bytes)?;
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
