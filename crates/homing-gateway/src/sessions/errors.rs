//! Tells an MCP client in JSON-RPC that a call was cut off. On a bare 502, some end their session.

use bytes::Bytes;
use homing_api::{ApiError, Code};
use homing_mcp::message::Message;
use homing_mcp::rules;
use homing_retry::Fate;
use http_body_util::{BodyExt, Limited};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde_json::Value;

use crate::affinity::Conversation;
use crate::answer::Sent;
use crate::exchange::Exchange;
use crate::forwarded::{Content, Forwarded};
use crate::target::Target;

/// A longer body is not a daemon's report of a problem.
const PROBLEM_BYTES_MAX: usize = 4_096;

/// Returns whether a request has no answer from its server, though the server may have run it.
pub(crate) fn is_in_doubt(sent: &Sent) -> bool {
    match sent {
        Err(failure) => matches!(failure.fate, Fate::Broken | Fate::Cut),
        Ok(answer) => {
            let kind = answer.response.headers().get(CONTENT_TYPE);
            answer.response.status() == StatusCode::BAD_GATEWAY
                && answer.fate.is_none()
                && kind.is_some_and(|kind| kind == "application/problem+json")
        }
    }
}

/// Builds the response that fails each call in a request that [`is_in_doubt`].
pub(crate) async fn response(
    sent: Sent,
    exchange: &Exchange<'_>,
    conversation: &Conversation,
) -> Response<Forwarded> {
    let error = match sent {
        Err(failure) => cut_off(exchange.target, &failure.error.message),
        Ok(answer) => {
            let body = answer.into_response(&exchange.head.method).into_body();
            let read = Limited::new(body, PROBLEM_BYTES_MAX).collect().await;
            let bytes = read.map_or_default(|all| all.to_bytes());
            let problem: Value = serde_json::from_slice(&bytes).unwrap_or_default();
            cut_off(exchange.target, problem["detail"].as_str().unwrap_or("its server failed"))
        }
    };
    let failures = failures(&conversation.request_ids(), &error);
    let text = rules::joined(&failures, conversation.messages.len() > 1);
    let mut response = Response::new(Forwarded::of(Content::whole(text.into())));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Builds the events that fail the calls whose stream has ended early.
pub(super) fn events(target: &Target, ids: &[String]) -> Bytes {
    let error = cut_off(target, "the host or its server stopped before the result");
    rules::events(&failures(ids, &error)).into()
}

fn cut_off(target: &Target, why: &str) -> ApiError {
    let message = format!("the call to {} was cut off, and may have run", target.path());
    ApiError::new(Code::StreamBroken, message)
        .why(why)
        .hint("call again, if the call can safely run twice")
}

fn failures(ids: &[String], error: &ApiError) -> Vec<String> {
    ids.iter().map(|id| Message::failure(id, error).line).collect()
}
