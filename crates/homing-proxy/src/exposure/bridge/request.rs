//! Checks the HTTP requests to the bridge, and reads their bodies.

use std::sync::Arc;

use homing_mcp::handshake::Handshake;
use homing_mcp::headers::{VERSION, represents};
use homing_mcp::message::{Frame, Message};
use homing_mcp::wire::{
    HEADER_MISMATCH, INVALID_PARAMS, MESSAGE_BYTES_MAX, METHOD_NOT_FOUND, PARSE_ERROR,
    SESSION_VERSIONS, too_large,
};
use http_body_util::BodyExt;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderName};
use hyper::{HeaderMap, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::limits::STALL_MAX;
use super::response::{EVENT_STREAM, JSON, Rejection};
use crate::exposure::roots::FilteredBody;
use crate::exposure::tools::RequestBody;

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
    pub(super) async fn read(
        headers: &HeaderMap,
        body: FilteredBody,
        budget: &Arc<Semaphore>,
    ) -> Result<Self, Rejection> {
        let (body, parser) = body.into_parts();
        // Read first: a client that is still sending would not see the rejection.
        let (bytes, memory) = collect(body, budget).await?;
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
        Ok(Self { messages, is_batch, accepts_events, memory })
    }

    /// Returns the message, unless the body is a batch.
    pub(super) fn single(&self) -> Option<&Message> {
        self.messages.first().filter(|_| !self.is_batch)
    }
}

async fn collect(
    mut body: RequestBody,
    budget: &Arc<Semaphore>,
) -> Result<(Vec<u8>, OwnedSemaphorePermit), Rejection> {
    let reserve = |bytes: usize| {
        budget.clone().try_acquire_many_owned(bytes as u32).map_err(|_| {
            Rejection::new(StatusCode::TOO_MANY_REQUESTS, "too many large requests at once")
        })
    };
    let stalled = |_| Rejection::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive");
    let (mut bytes, mut memory) = (Vec::new(), reserve(0)?);
    while let Some(frame) = timeout(STALL_MAX, body.frame()).await.map_err(stalled)? {
        let frame = frame.map_err(|e| Rejection::new(StatusCode::BAD_REQUEST, e.to_string()))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > MESSAGE_BYTES_MAX {
            drop((bytes, memory));
            timeout(STALL_MAX, async { while let Some(Ok(_)) = body.frame().await {} }).await.ok();
            return Err(Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, too_large().message));
        }
        memory.merge(reserve(data.len())?);
        bytes.extend_from_slice(data);
    }
    Ok((bytes, memory))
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
