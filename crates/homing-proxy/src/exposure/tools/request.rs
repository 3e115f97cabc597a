//! Admits an HTTP request of a caller whose permit names tools.
//!
//! | request | is asked as |
//! |---|---|
//! | JSON-RPC at an MCP endpoint, or at a path that another rule opens | each of its messages |
//! | GET of events, or DELETE of a session, at an MCP endpoint | part of the session |
//! | anything else | plain HTTP, which no rule for tools allows |
//!
//! Not here: upgrades and overrides, which `guard` has judged before.

use std::sync::Arc;

use homing_base::permit::{Ask, McpAsk, Permit};
use homing_mcp::headers::{METHOD, NAME, SESSION_ID};
use homing_mcp::observe::Framing;
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use homing_streams::calls::{Denial, Origin};
use http_body_util::BodyExt;
use hyper::body::Bytes;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, TRANSFER_ENCODING,
};
use hyper::{HeaderMap, Method, Request};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::batches;
use super::body::RequestBody;
use super::judge::{self, Ruling, joined};
use super::limits::BODY_TIMEOUT;
use super::scope::Scope;
use super::strict::{Batch, Doubt, is_other_data};
use crate::exposure::headers::is_plain_utf8;

/// How a request was admitted.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Whether its messages were judged, and so are recorded.
    pub(super) is_judged: bool,
    /// Whether it is allowed only if an MCP server answers it.
    pub(super) needs_mcp: bool,
    /// The part of a batch that was refused.
    pub(super) refused: Option<Refused>,
}

/// Messages that do not reach the server.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) denial: Denial,
    pub(super) responses: Vec<String>,
    pub(super) is_array: bool,
}

/// Why nothing of a request reaches the server.
#[derive(Debug)]
pub(super) enum Refusal {
    Plain(Denial),
    Messages(Refused),
    /// It cannot be judged. This is as much of its body as was read.
    Doubt(Doubt, Bytes),
}

/// Decides on a request, and leaves in it what may go on. `is_announced` is for a feed's endpoint.
pub(super) async fn admit(
    request: &mut Request<RequestBody>,
    origin: &mut Origin,
    is_announced: bool,
    scope: &Scope<'_>,
) -> Result<Admission, Refusal> {
    let unread = |doubt| Refusal::Doubt(doubt, Bytes::new());
    let path = request.uri().path().to_owned();
    let (method, permit) = (request.method().clone(), origin.source.permit());
    let plain = Ask { http: Some((method.as_str(), path.as_str())), mcp: None };
    let is_endpoint = is_announced || permit.is_mcp_endpoint(&path);
    if !is_endpoint && !is_restricted_by_tools(&permit, &plain) {
        ask(origin, &plain, false)?;
        return batches::count(request, origin, scope).await;
    }
    let (body, memory) = read(request.body_mut(), &scope.state.budget).await.map_err(unread)?;
    // The permit may have changed while the body arrived.
    let is_open = origin.source.permit().decide(&plain).allows;
    let doubtful = |doubt| Refusal::Doubt(doubt, body.clone());
    check_head(request.headers_mut()).map_err(doubtful)?;
    let headers = request.headers();
    let batch = match Batch::parse(&body) {
        Ok(batch) if is_open || (is_endpoint && method == Method::POST) => batch,
        Err(doubt) if !is_other_data(&body) => return Err(doubtful(doubt)),
        _ if headers.contains_key(METHOD) || headers.contains_key(NAME) => {
            return Err(doubtful(Doubt::Header));
        }
        _ => {
            let is_session = is_endpoint && body.is_empty() && is_of_session(&method, headers);
            let mcp = is_session.then_some(McpAsk::Session);
            let admission = ask(origin, &Ask { mcp, ..plain }, !is_open)?;
            hold(request, body.clone(), memory);
            return Ok(admission);
        }
    };
    if Framing::declared(headers) != Some(Framing::Json) {
        return Err(doubtful(Doubt::Encoding));
    }
    batch.check_headers(headers).map_err(doubtful)?;
    let feeds = scope.state.feeds.paths(scope.peer, request.uri());
    let ruling = judge::judge(&batch, plain.http, &feeds, false, origin);
    let refused = apply(ruling, batch.is_array, request, &body, memory)?;
    Ok(Admission { is_judged: true, needs_mcp: !is_open, refused })
}

/// Leaves in a request the messages of its body that are allowed, and returns the others.
pub(super) fn apply(
    ruling: Ruling<'_>,
    is_array: bool,
    request: &mut Request<RequestBody>,
    body: &Bytes,
    memory: OwnedSemaphorePermit,
) -> Result<Option<Refused>, Refusal> {
    let Ruling { allowed, refusals: responses, denial } = ruling;
    let refused = match denial.map(|denial| Refused { denial, responses, is_array }) {
        Some(refused) if allowed.is_empty() => return Err(Refusal::Messages(refused)),
        refused => refused,
    };
    let passed = if refused.is_some() { joined(&allowed, true).into() } else { body.clone() };
    hold(request, passed, memory);
    Ok(refused)
}

fn ask(origin: &mut Origin, ask: &Ask<'_>, needs_mcp: bool) -> Result<Admission, Refusal> {
    let rule = origin.source.admit(ask).map_err(Refusal::Plain)?;
    origin.on_admitted(rule);
    Ok(Admission { needs_mcp, ..Admission::default() })
}

/// Returns whether a request is allowed as plain HTTP, but might not be as a call of some tool.
fn is_restricted_by_tools(permit: &Permit, plain: &Ask<'_>) -> bool {
    permit.decide(plain).allows && permit.against_some_tool(plain).is_some()
}

fn is_of_session(method: &Method, headers: &HeaderMap) -> bool {
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    (method == Method::GET && accepted.any(|kinds| kinds.contains("text/event-stream")))
        || (method == Method::DELETE && headers.contains_key(SESSION_ID))
}

/// Refuses a request whose bytes the server would read differently, and asks for a plain response.
pub(super) fn check_head(headers: &mut HeaderMap) -> Result<(), Doubt> {
    if headers.get_all(CONTENT_TYPE).iter().count() > 1 || !is_plain_utf8(headers) {
        return Err(Doubt::Encoding);
    }
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    Ok(())
}

/// Reads a body to its end, even if it cannot be held: a client that is sending sees no refusal.
pub(super) async fn read(
    body: &mut RequestBody,
    budget: &Arc<Semaphore>,
) -> Result<(Bytes, OwnedSemaphorePermit), Doubt> {
    let reserve =
        |bytes: usize| budget.clone().try_acquire_many_owned(bytes as u32).map_err(|_| Doubt::Busy);
    let reading = async {
        let mut held = reserve(0).map(|memory| (Vec::new(), memory));
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(|_| Doubt::Incomplete)?.into_data() else { continue };
            held = held.and_then(|(mut bytes, mut memory)| {
                if bytes.len() + data.len() > MESSAGE_BYTES_MAX {
                    return Err(Doubt::Size);
                }
                memory.merge(reserve(data.len())?);
                bytes.extend_from_slice(&data);
                Ok((bytes, memory))
            });
        }
        held.map(|(bytes, memory)| (Bytes::from(bytes), memory))
    };
    timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(Doubt::Incomplete))
}

pub(super) fn hold(request: &mut Request<RequestBody>, body: Bytes, memory: OwnedSemaphorePermit) {
    let headers = request.headers_mut();
    if headers.remove(TRANSFER_ENCODING).is_some() || !body.is_empty() {
        headers.insert(CONTENT_LENGTH, body.len().into());
    }
    request.body_mut().replace(body, memory);
}
