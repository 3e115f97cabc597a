//! Turns away a request that is meant only for the host of its work, if this is not that host.
//!
//! ```text
//! the request                              is answered with   unless
//! has `Homing-If-Held`                     421                its session or a handle is known here
//! came on a stream opened during a drain   503                it starts nothing new
//! ```
//! Both answers have `Homing-Unprocessed`, so the caller can send the request elsewhere.

use homing_api::Code;
use homing_gateway::hop::IF_HELD;
use homing_mcp::headers::LAST_EVENT_ID;
use homing_mcp::observe::{Framing, Handle, Observer};
use homing_mcp::work::Admission;
use homing_streams::streams::Activity;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, Response, StatusCode};
use tokio::time::timeout;

use super::context::StreamContext;
use super::inspection::{RequestBody, Signs};
use super::limits::HEADER_TIMEOUT;
use super::problem::problem;
use super::{guard, sessions};

/// Returns whether a request has to pass [`refusal`].
pub(super) fn is_conditional<B>(request: &Request<B>, activity: &Activity) -> bool {
    activity.is_late() || request.headers().contains_key(IF_HELD)
}

/// Returns the response to a request that must go elsewhere.
pub(super) async fn refusal(
    request: &mut Request<RequestBody>,
    signs: &Signs,
    context: &StreamContext,
    activity: &Activity,
) -> Option<Response<Full<Bytes>>> {
    let calls = &context.calls;
    let must_be_held = request.headers_mut().remove(IF_HELD).is_some();

    let uri = request.uri();
    let mut is_held = Handle::in_url(uri.path(), uri.query()).any(|handle| calls.holds(&handle));
    let by_head = match &signs.rest {
        Some(rest) => calls.admission_in_drain(rest),
        None => admission_by_head(request, signs, is_held),
    };

    // A message in the body says more than the head. In a batch, one that is new work decides for
    // all.
    let mut by_body = None;
    let mut body = Some(Bytes::new());
    if signs.is_json {
        let read = timeout(HEADER_TIMEOUT, request.body_mut().held.whole()).await;
        body = read.ok().and_then(Result::ok);
    }
    let is_whole = body.is_some();
    Observer::new(Framing::Json).push(&body.unwrap_or_default(), |mut seen| {
        if let Some(rest) = &signs.rest {
            seen.method.clone_from(&rest.method);
            seen.task = rest.task.clone().or(seen.task);
        }
        is_held |= seen.handles().any(|handle| calls.holds(&handle));
        by_body = by_body.max(Some(calls.admission_in_drain(&seen)));
    });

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
fn admission_by_head<B>(request: &Request<B>, signs: &Signs, is_held: bool) -> Admission {
    let resumes = signs.has_session && request.headers().contains_key(LAST_EVENT_ID);
    // An A2A client needs the card to find the endpoint at which it continues its task.
    let is_card = request.uri().path().contains("/.well-known/agent");
    let continues = match *request.method() {
        Method::GET => is_held || is_card || resumes,
        Method::DELETE => signs.has_session,
        _ => false,
    };
    if continues { Admission::Harmless } else { Admission::Refused }
}

fn refuse(status: StatusCode, code: Code, why: &str) -> Response<Full<Bytes>> {
    guard::unprocessed(problem(status, code.as_str(), why))
}
