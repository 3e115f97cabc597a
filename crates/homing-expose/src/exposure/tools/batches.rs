//! Counts each call of a JSON-RPC batch whose HTTP request has been admitted as a whole.
//!
//! The service may be any web server, so a body is held only if it begins like a batch, and judged
//! only if it calls a tool. A service that is known to be MCP gets no such benefit of the doubt.

use homing_mcp::observe::{Framing, Observer};
use homing_mcp::rules::strict::{Batch, Doubt, is_other_data};
use homing_types::permit::Ask;
use hyper::Request;
use hyper::body::Bytes;
use tokio::time::timeout;

use super::dialogue::Inbound;
use super::judge::{Way, judge};
use super::request::{self, Admission, Refusal};
use super::scope::Scope;
use crate::exposure::inspection::{BODY_TIMEOUT, HeldBody, RequestBody, state_length};

/// What the start of a body shows.
#[derive(PartialEq)]
enum Start {
    /// It does not begin like a batch.
    Other,
    /// It does, and all of it is held.
    Whole,
    /// It does, and only a part of it is held.
    TooLarge,
}

/// Returns whether a request has a rate, and may hold a batch.
pub(super) fn may_hold<B>(request: &Request<B>, scope: &Scope<'_>) -> bool {
    let permit = scope.calls.permit();
    permit.clauses().iter().any(|clause| clause.rate.is_some())
        && scope.signs.may_be_batch(request)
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
    let is_mcp = scope.signs.is_at_mcp;
    if is_mcp {
        request::check_head(request.headers_mut(), scope.signs).map_err(unread)?;
    }

    let body = &mut request.body_mut().held;
    let start = timeout(BODY_TIMEOUT, read_start(body, is_mcp)).await;
    let start = start.unwrap_or(Err(Doubt::Incomplete)).map_err(unread)?;
    let bytes = body.start();
    let is_batch =
        start != Start::Other && (calls_a_tool(&bytes) || (is_mcp && !is_other_data(&bytes)));

    // A batch that cannot be read whole cannot be counted.
    if is_batch && start == Start::TooLarge {
        drop(bytes);
        timeout(BODY_TIMEOUT, body.discard()).await.ok();
        return Err(unread(Doubt::Size));
    }
    if !is_batch {
        if start == Start::Whole {
            state_length(request);
        }
        return Ok(Admission::default());
    }

    let doubtful = |doubt| Refusal::Doubt(doubt, bytes.clone());
    request::check_head(request.headers_mut(), scope.signs).map_err(doubtful)?;
    let batch = Batch::parse(&bytes).map_err(doubtful)?;
    let way =
        Way { http: Some(("POST", request.uri().path())), is_counted: true, ..Way::default() };
    let ruling = judge(batch.messages, way, inbound);
    let answered = request::apply(ruling, batch.is_array, request)?;
    Ok(Admission { is_judged: true, answered, ..Admission::default() })
}

fn calls_a_tool(bytes: &[u8]) -> bool {
    let mut is_found = false;
    Observer::new(Framing::Json).push(bytes, |seen| is_found |= seen.is_tool_call());
    is_found
}

/// Reads a body until it ends, turns out not to be a batch, or is too large to be held.
async fn read_start(body: &mut HeldBody, is_mcp: bool) -> Result<Start, Doubt> {
    let first = body.read_until(|piece| piece.trim_ascii_start().first().copied()).await?;
    // A lenient server skips a byte order mark or a comment before the bracket.
    if !first.is_some_and(|first| if is_mcp { first != b'{' } else { first == b'[' }) {
        return Ok(Start::Other);
    }
    match body.whole().await {
        Err(Doubt::Size) => Ok(Start::TooLarge),
        read => read.map(|_| Start::Whole),
    }
}
