//! Builds the HTTP responses of the bridge: JSON, event streams and rejections.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use homing_api::{ApiError, Code};
use homing_mcp::message::Message;
use homing_mcp::rules::joined;
use homing_mcp::wire::{
    HEADER_MISMATCH, INVALID_PARAMS, INVALID_REQUEST, METHOD_NOT_FOUND, PARSE_ERROR,
    UNSUPPORTED_VERSION,
};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::StatusCode;
use hyper::body::{Bytes, Frame};
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use serde_json::json;
use tokio::time::timeout;
use tracing::debug;

use super::limits::KEEP_ALIVE_PERIOD;
use super::session::Outlet;
use crate::exposure::guard::unprocessed;
use crate::exposure::problem::problem;
use crate::exposure::tools::KnownMessages;

pub(super) const JSON: &str = "application/json";
pub(super) const EVENT_STREAM: &str = "text/event-stream";
// MCP 2026-07-28.
const MISSING_CAPABILITY: i64 = -32_021;

pub(super) type Response = hyper::Response<BoxBody<Bytes, hyper::Error>>;

/// A request that does not reach the server. It gets a JSON-RPC error, unless that is down.
#[derive(Debug)]
pub(super) struct Rejection {
    status: StatusCode,
    code: i64,
    message: String,
}

impl Rejection {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, code: INVALID_REQUEST, message: message.into() }
    }

    /// Says that the server could not start, so that the caller may try another replica.
    pub(super) fn down() -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "the MCP server failed to start")
    }

    pub(super) fn with_code(code: i64, message: impl Into<String>) -> Self {
        Self { status: status_of(code), code, message: message.into() }
    }

    /// Builds the response for the request `id`, which is `null` if it is unknown.
    pub(super) fn into_response(self, id: &str) -> Response {
        if self.status == StatusCode::BAD_GATEWAY {
            let response = problem(self.status, Code::TargetDown.as_str(), &self.message);
            return unprocessed(response).map(|body| body.map_err(|never| match never {}).boxed());
        }
        debug!(reason = self.message, "answering with an error");
        let error = json!({ "code": self.code, "message": self.message });
        let mut response = json(self.status, Message::error_response(id, &error));
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, POST, DELETE"));
        }
        response
    }
}

impl From<ApiError> for Rejection {
    fn from(error: ApiError) -> Self {
        let status = match error.code {
            Code::LimitReached => StatusCode::TOO_MANY_REQUESTS,
            // The session has ended, and this status tells the client to open another.
            Code::StreamBroken => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.message)
    }
}

/// Returns the HTTP status that MCP 2026-07-28 prescribes for a JSON-RPC error code.
pub(super) fn status_of(code: i64) -> StatusCode {
    match code {
        METHOD_NOT_FOUND => StatusCode::NOT_FOUND,
        PARSE_ERROR | INVALID_REQUEST | INVALID_PARAMS => StatusCode::BAD_REQUEST,
        HEADER_MISMATCH | MISSING_CAPABILITY | UNSUPPORTED_VERSION => StatusCode::BAD_REQUEST,
        _ => StatusCode::OK,
    }
}

pub(super) fn empty(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

pub(super) fn json(status: StatusCode, reply: Message) -> Response {
    replies(status, vec![reply], false)
}

pub(super) fn replies(status: StatusCode, messages: Vec<Message>, is_batch: bool) -> Response {
    let known = Arc::new(KnownMessages::default());
    let lines: Vec<_> = messages.into_iter().map(|message| known.add(message)).collect();
    let text = joined(&lines, is_batch);
    let mut response =
        empty(status).map(|_| Full::from(text).map_err(|never| match never {}).boxed());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response.extensions_mut().insert(known);
    response
}

/// Streams `first` and then the outlet's messages. Events have no IDs, so a stream cannot be resumed.
pub(super) fn events(first: Option<Message>, outlet: Outlet) -> Response {
    let rest = stream::unfold(outlet, |mut outlet| async {
        let next = timeout(KEEP_ALIVE_PERIOD, outlet.messages.recv()).await;
        let message = match next {
            Ok(message) => Some(message?),
            Err(_) => None,
        };
        Some((message, outlet))
    });

    let known = Arc::new(KnownMessages::default());
    // Messages must not pile up if nobody takes them.
    let wanted = Arc::downgrade(&known);

    // Without a first message, a comment makes clients and proxies see the response at once.
    let frames = stream::iter([first]).chain(rest).map(move |message| {
        let line = message.map(|message| match wanted.upgrade() {
            Some(known) => known.add(message),
            None => message.line,
        });
        let event = line.map(|line| ["event: message\ndata: ", &line, "\n\n"].concat());
        Ok(Frame::data(event.map_or(Bytes::from_static(b": keep-alive\n\n"), Bytes::from)))
    });

    let mut response = Response::new(BoxBody::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response.extensions_mut().insert(known);
    response
}
