//! Turns away a request that is meant only for the host of its work, if this is not that host.
//!
//! ```text
//! the request                              is answered with   unless
//! has `Homing-If-Held`                     421                its session or a handle is known here
//! came on a stream opened during a drain   503                it starts nothing new
//! ```
//! Both answers have `Homing-Unprocessed`, so the caller can send the request elsewhere.

use std::sync::{Arc, LazyLock};

use homing_api::Code;
use homing_gateway::hop::IF_HELD;
use homing_mcp::headers::{LAST_EVENT_ID, SESSION_ID};
use homing_mcp::observe::{Framing, Handle, Observer, Seen};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use homing_mcp::work::Admission;
use homing_streams::streams::Activity;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::context::StreamContext;
use super::limits::HEADER_TIMEOUT;
use super::problem::problem;
use super::tools::RequestBody;
use super::{guard, sessions};

/// The memory for the bodies that are read here. A request that does not fit is turned away.
static BUDGET: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| Arc::new(Semaphore::new(2 * MESSAGE_BYTES_MAX)));

/// Returns whether a request has to pass [`refusal`].
pub(super) fn is_conditional<B>(request: &Request<B>, activity: &Activity) -> bool {
    activity.is_late() || request.headers().contains_key(IF_HELD)
}

/// Returns the response to a request that must go elsewhere.
pub(super) async fn refusal(
    request: &mut Request<RequestBody>,
    context: &StreamContext,
    activity: &Activity,
) -> Option<Response<Full<Bytes>>> {
    let calls = &context.calls;
    let must_be_held = request.headers_mut().remove(IF_HELD).is_some();
    let uri = request.uri();
    let rest = Seen::of_rest(request.method().as_str(), uri.path(), request.headers());
    let mut is_held = Handle::in_url(uri.path(), uri.query()).any(|handle| calls.holds(&handle));
    let by_head = match &rest {
        Some(rest) => calls.admission_in_drain(rest),
        None => admission_by_head(request, is_held),
    };
    let mut by_body = None;
    let reading = read(request, |mut seen| {
        if let Some(rest) = &rest {
            seen.method.clone_from(&rest.method);
            seen.task = rest.task.clone().or(seen.task);
        }
        is_held |= seen.handles().any(|handle| calls.holds(&handle));
        by_body = by_body.max(Some(calls.admission_in_drain(&seen)));
    });
    let is_whole = timeout(HEADER_TIMEOUT, reading).await.ok().flatten().is_some();
    is_held |= sessions::is_held(context.peer, &context.host.entry.target, request.headers());
    if must_be_held && !(is_whole && is_held) {
        let why = "this agent does not hold the request's session, task or question";
        return Some(refuse(StatusCode::MISDIRECTED_REQUEST, Code::NotFound, why));
    }
    let is_draining = activity.is_late() && context.host.streams.is_draining();
    let admission = if is_draining { by_body.unwrap_or(by_head) } else { Admission::Needed };
    if !is_whole || admission == Admission::Refused {
        let why = "this agent is draining, and takes no new work";
        return Some(refuse(StatusCode::SERVICE_UNAVAILABLE, Code::PeerOffline, why));
    }
    if admission == Admission::Needed {
        activity.set_needed();
    }
    None
}

/// Decides on a request without a message. `is_held` says whether its URL names a known task.
fn admission_by_head<B>(request: &Request<B>, is_held: bool) -> Admission {
    let headers = request.headers();
    let is_in_session = headers.contains_key(SESSION_ID);
    // An A2A client needs the card to find the endpoint at which it continues its task.
    let is_card = request.uri().path().contains("/.well-known/agent");
    let continues = match *request.method() {
        Method::GET => is_held || is_card || (is_in_session && headers.contains_key(LAST_EVENT_ID)),
        Method::DELETE => is_in_session,
        _ => false,
    };
    if continues { Admission::Harmless } else { Admission::Refused }
}

/// Shows the messages of a JSON body to `found`. Returns `None` if a part of the body is lost.
async fn read(request: &mut Request<RequestBody>, mut found: impl FnMut(Seen)) -> Option<()> {
    if request.method() != Method::POST || Framing::of(request.headers()) != Some(Framing::Json) {
        return Some(());
    }
    let reserve = |bytes: usize| BUDGET.clone().try_acquire_many_owned(bytes as u32).ok();
    let mut memory = reserve(0)?;
    let mut bytes = Vec::new();
    let mut observer = Observer::new(Framing::Json);
    while let Some(frame) = request.body_mut().frame().await {
        let Ok(data) = frame.ok()?.into_data() else { continue };
        if bytes.len() + data.len() > MESSAGE_BYTES_MAX {
            return None;
        }
        memory.merge(reserve(data.len())?);
        bytes.extend_from_slice(&data);
        observer.push(&data, &mut found);
    }
    if !bytes.is_empty() {
        request.body_mut().put_back(bytes.into(), memory);
    }
    Some(())
}

fn refuse(status: StatusCode, code: Code, why: &str) -> Response<Full<Bytes>> {
    guard::unprocessed(problem(status, code.as_str(), why))
}
