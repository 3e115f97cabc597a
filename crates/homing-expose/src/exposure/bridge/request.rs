//! Checks the HTTP requests to the bridge, and reads their bodies.

use homing_mcp::handshake::Handshake;
use homing_mcp::headers::{VERSION, represents};
use homing_mcp::message::{Frame, Message};
use homing_mcp::rules::strict::Doubt;
use homing_mcp::wire::{
    HEADER_MISMATCH, INVALID_PARAMS, METHOD_NOT_FOUND, PARSE_ERROR, SESSION_VERSIONS, too_large,
};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderName};
use hyper::{HeaderMap, StatusCode};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::limits::STALL_MAX;
use super::response::{EVENT_STREAM, JSON, Rejection};
use crate::exposure::inspection::HeldBody;
use crate::exposure::roots::FilteredBody;

/// A valid POST.
pub(super) struct Post {
    /// At least one message.
    pub(super) messages: Vec<Message>,
    pub(super) is_batch: bool,
    pub(super) accepts_events: bool,
    /// The body's share of the memory budget.
    pub(super) memory: OwnedSemaphorePermit,
}

impl Post {
    pub(super) async fn read(headers: &HeaderMap, body: FilteredBody) -> Result<Self, Rejection> {
        let (mut body, parser) = body.into_parts();
        // Read first: a client that is still sending would not see the rejection.
        let bytes = collect(&mut body).await?;
        let Frame { messages, is_batch, defect } = parser.parse(&bytes);
        if !media_types(headers, CONTENT_TYPE).any(|kind| kind == JSON) {
            let why = format!("Content-Type must be {JSON}");
            return Err(Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
        }
        check_accept(headers, JSON)?;
        if let Some(defect) = defect {
            return Err(Rejection::with_code(PARSE_ERROR, defect.message));
        }
        if messages.is_empty() || !messages.iter().all(Message::is_well_formed) {
            return Err(Rejection::new(StatusCode::BAD_REQUEST, "expected a JSON-RPC 2.0 message"));
        }
        let accepts_events = media_types(headers, ACCEPT).any(|kind| kind == EVENT_STREAM);
        Ok(Self { messages, is_batch, accepts_events, memory: body.into_memory() })
    }

    /// Returns the message, unless the body is a batch.
    pub(super) fn single(&self) -> Option<&Message> {
        self.messages.first().filter(|_| !self.is_batch)
    }
}

/// Reads a body, which may take any time while it keeps arriving.
async fn collect(body: &mut HeldBody) -> Result<Bytes, Rejection> {
    let doubt = loop {
        let before = body.start().len();
        match timeout(STALL_MAX, body.whole()).await {
            Ok(Ok(bytes)) => return Ok(bytes),
            Ok(Err(doubt)) => break doubt,
            Err(_) if body.start().len() > before => {}
            Err(_) => {
                return Err(Rejection::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive"));
            }
        }
    };
    Err(match doubt {
        Doubt::Size => {
            timeout(STALL_MAX, body.discard()).await.ok();
            Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, too_large().message)
        }
        Doubt::Busy => {
            Rejection::new(StatusCode::TOO_MANY_REQUESTS, "too many large requests at once")
        }
        _ => Rejection::new(StatusCode::BAD_REQUEST, "the body is incomplete"),
    })
}

fn media_types(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = String> {
    let lists = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    let kinds = lists.flat_map(|list| list.split(',')).filter_map(|item| item.split(';').next());
    kinds.map(|kind| kind.trim().to_ascii_lowercase())
}

pub(super) fn check_accept(headers: &HeaderMap, wanted: &str) -> Result<(), Rejection> {
    let covers = |kind: String| kind == "*/*" || wanted.starts_with(kind.trim_end_matches('*'));
    if !headers.contains_key(ACCEPT) || media_types(headers, ACCEPT).any(covers) {
        return Ok(());
    }
    Err(Rejection::new(StatusCode::NOT_ACCEPTABLE, format!("Accept must include {wanted}")))
}

/// Returns the version header, unless it is absent or names a known version with a handshake.
pub(super) fn other_version(headers: &HeaderMap) -> Option<&str> {
    let version = headers.get(VERSION)?.to_str().unwrap_or_default();
    Some(version).filter(|version| !SESSION_VERSIONS.contains(version))
}

/// Checks that the headers of a stateless request agree with its body (MCP 2026-07-28).
pub(super) fn check_stateless(headers: &HeaderMap, request: &Message) -> Result<(), Rejection> {
    if request.seen.version.is_none() {
        let why = "a request without a session must name its protocol version in params._meta";
        return Err(Rejection::with_code(INVALID_PARAMS, why));
    }
    for (name, text) in request.mirrored() {
        let values: Vec<_> = headers.get_all(&name).iter().collect();
        if !matches!(values[..], [value] if represents(value, &text)) {
            let why = format!("the header {name} is missing or differs from the body");
            return Err(Rejection::with_code(HEADER_MISMATCH, why));
        }
    }
    if Handshake::begins(&request.seen) {
        return Err(Rejection::with_code(METHOD_NOT_FOUND, "this version has no handshake"));
    }
    Ok(())
}
