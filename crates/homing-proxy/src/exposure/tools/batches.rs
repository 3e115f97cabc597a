//! Counts each call of a JSON-RPC batch whose HTTP request has been admitted as a whole.
//!
//! The service may be any web server, so a body is held only if it begins like a batch, and judged
//! only if it calls a tool. A service that is known to be MCP gets no such benefit of the doubt.

use std::sync::Arc;

use homing_base::permit::Ask;
use homing_mcp::observe::{Framing, Observer};
use homing_mcp::rules::strict::{Batch, Doubt, is_other_data};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use http_body_util::BodyExt;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::body::RequestBody;
use super::dialogue::Inbound;
use super::judge::{Way, judge};
use super::limits::BODY_TIMEOUT;
use super::request::{self, Admission, Refusal};
use super::scope::Scope;

/// The start of a body.
struct Start {
    bytes: Bytes,
    memory: OwnedSemaphorePermit,
    /// Whether it begins like a batch.
    is_suspect: bool,
    is_whole: bool,
}

/// Returns whether a request has a rate, and may hold a batch.
pub(super) fn may_hold<B>(request: &Request<B>, scope: &Scope<'_>) -> bool {
    // Some servers search the header for the type.
    let is_json = |kind: &HeaderValue| {
        String::from_utf8_lossy(kind.as_bytes()).to_ascii_lowercase().contains("application/json")
    };
    if request.method() != Method::POST {
        return false;
    }
    let permit = scope.calls.permit();
    permit.clauses().iter().any(|clause| clause.rate.is_some())
        && (scope.is_mcp || request.headers().get_all(CONTENT_TYPE).iter().any(is_json))
        && permit
            .meter(&Ask { http: Some(("POST", request.uri().path())), mcp: None })
            .rate
            .is_some()
}

/// Counts the further calls of a request that has counted as one, and takes out those over the rate.
pub(super) async fn count(
    request: &mut Request<RequestBody>,
    inbound: &mut Inbound,
    scope: &Scope<'_>,
) -> Result<Admission, Refusal> {
    if !may_hold(request, scope) {
        return Ok(Admission::default());
    }
    let unread = |doubt| Refusal::Doubt(doubt, Bytes::new());
    if scope.is_mcp {
        request::check_head(request.headers_mut()).map_err(unread)?;
    }
    let budget = &scope.state.budget;
    let start = timeout(BODY_TIMEOUT, read_start(request.body_mut(), scope.is_mcp, budget)).await;
    let Start { bytes, memory, is_suspect, is_whole } =
        start.unwrap_or(Err(Doubt::Incomplete)).map_err(unread)?;
    let is_batch = is_suspect && (calls_a_tool(&bytes) || (scope.is_mcp && !is_other_data(&bytes)));
    if !is_batch {
        if is_whole {
            request::hold(request, bytes, memory);
        } else {
            request.body_mut().put_back(bytes, memory);
        }
        return Ok(Admission::default());
    }
    if !is_whole {
        drop((bytes, memory));
        // A client that is still sending sees no refusal.
        request::read(request.body_mut(), budget).await.ok();
        return Err(unread(Doubt::Size));
    }
    let doubtful = |doubt| Refusal::Doubt(doubt, bytes.clone());
    request::check_head(request.headers_mut()).map_err(doubtful)?;
    let batch = Batch::parse(&bytes).map_err(doubtful)?;
    let way =
        Way { http: Some(("POST", request.uri().path())), is_counted: true, ..Way::default() };
    let ruling = judge(batch.messages, way, inbound);
    let answered = request::apply(ruling, batch.is_array, request, &bytes, memory)?;
    Ok(Admission { is_judged: true, answered, ..Admission::default() })
}

fn calls_a_tool(bytes: &[u8]) -> bool {
    let mut is_found = false;
    Observer::new(Framing::Json).push(bytes, |seen| is_found |= seen.is_tool_call());
    is_found
}

/// Reads a body until it ends, turns out not to be a batch, or is too large to be held.
async fn read_start(
    body: &mut RequestBody,
    is_mcp: bool,
    budget: &Arc<Semaphore>,
) -> Result<Start, Doubt> {
    let reserve =
        |bytes: usize| budget.clone().try_acquire_many_owned(bytes as u32).map_err(|_| Doubt::Busy);
    // A lenient server skips a byte order mark or a comment before the bracket.
    let may_begin_batch = |first: u8| if is_mcp { first != b'{' } else { first == b'[' };
    let (mut bytes, mut memory, mut first) = (Vec::new(), reserve(0)?, None);
    let mut is_whole = false;
    while !is_whole && first.is_none_or(may_begin_batch) && bytes.len() <= MESSAGE_BYTES_MAX {
        let frame = body.frame().await.transpose().map_err(|_| Doubt::Incomplete)?;
        is_whole = frame.is_none();
        if let Some(data) = frame.and_then(|frame| frame.into_data().ok()) {
            first = first.or(data.trim_ascii_start().first().copied());
            if first.is_none_or(may_begin_batch) {
                memory.merge(reserve(data.len())?);
            }
            bytes.extend_from_slice(&data);
        }
    }
    if first.is_none() && !is_whole {
        return Err(Doubt::Size);
    }
    let is_suspect = first.is_some_and(may_begin_batch);
    Ok(Start { bytes: bytes.into(), memory, is_suspect, is_whole })
}
