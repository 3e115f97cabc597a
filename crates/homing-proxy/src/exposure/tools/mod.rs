//! Records the MCP tool calls and A2A tasks that a service receives, and enforces rules for tools.
//!
//! ```text
//!                      no rule for tools           a rule for tools
//! client's messages    watched as they pass        held, parsed (`strict`) and judged (`judge`)
//! server's messages    watched as they pass        held, and lists filtered (`sieve`)
//! ```
//! A caller with a rate also has its HTTP batches held and counted (`batches`).
//!
//! HTTP requests enter at [`answer`], and the raw stream of a command at [`attach`]. The permit is
//! read again for each message, so a change applies to running sessions.
//! See docs/reference/rules.md. Not here: rules for methods and paths ([`super::guard`]).

mod batches;
mod body;
mod feeds;
pub mod fuzzing;
mod judge;
mod limits;
mod request;
mod response;
mod scope;
mod sieve;
mod stdio;
mod strict;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use homing_api::Code;
use homing_api::calls::CallOutcome;
use homing_mcp::observe::{Framing, Observer, Seen};
use homing_streams::calls::{Origin, RunningCall};
use http_body_util::Either;
use hyper::body::{Body, Bytes};
use hyper::{Method, Request, Response};
use parking_lot::Mutex;

use self::response::BoxError;

pub(super) use self::body::RequestBody;
pub(super) use self::response::ResponseBody;
pub(super) use self::scope::{Scope, ServiceState};
pub(super) use self::stdio::{attach, looks_like_mcp};

/// Answers a request, usually by passing it to `forward`.
///
/// `call` is the request's `Http` record, with its method, path and trace. It is `None` afterwards
/// if it has become the first `Tool` or `Task` record.
pub(super) async fn answer<B, F>(
    request: Request<RequestBody>,
    scope: &Scope<'_>,
    call: &mut Option<RunningCall>,
    forward: impl FnOnce(Request<RequestBody>) -> F,
) -> Response<ResponseBody<B>>
where
    F: Future<Output = Response<B>>,
    B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
{
    let (headers, method) = (request.headers(), request.method());
    let is_json = method == Method::POST && Framing::of(headers) == Some(Framing::Json);
    let rest = Seen::of_rest(method.as_str(), request.uri().path(), headers);
    if scope.is_admitted && !is_json && rest.is_none() && !batches::may_hold(&request, scope) {
        let (uri, is_get) = (request.uri().clone(), method == Method::GET);
        // Boxed, or a request with messages would hold room for this future and for its own.
        return response::pass(Box::pin(forward(request)).await, is_get, &uri, scope);
    }
    // Its large state would otherwise be moved for every plain request too.
    Box::pin(answer_messages(request, is_json, rest, scope, call, forward)).await
}

/// Answers a request that may hold messages, or that has to be judged. `rest` is the A2A call that
/// its path names.
async fn answer_messages<B, F>(
    mut request: Request<RequestBody>,
    is_json: bool,
    rest: Option<Seen>,
    scope: &Scope<'_>,
    call: &mut Option<RunningCall>,
    forward: impl FnOnce(Request<RequestBody>) -> F,
) -> Response<ResponseBody<B>>
where
    F: Future<Output = Response<B>>,
    B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
{
    let (headers, state, uri) = (request.headers(), scope.state, request.uri().clone());
    let (is_post, is_get) = (request.method() == Method::POST, request.method() == Method::GET);
    let feed = if is_post { state.feeds.find(scope.peer, &uri) } else { None };
    let pending = feed.as_ref().map(|feed| feed.pending.clone()).unwrap_or_default();
    let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
    let traceparent = traceparent.map(str::to_owned);
    if let Some(call) = call.as_mut() {
        // This stands if the client leaves before the response.
        call.fail(Code::StreamBroken);
    }
    let mut origin = Origin::new(scope.calls.clone(), call.take(), pending.clone(), traceparent);
    let admitted = if scope.is_admitted {
        batches::count(&mut request, &mut origin, scope).await
    } else {
        request::admit(&mut request, &mut origin, feed.is_some(), scope).await
    };
    let admission = match admitted {
        Ok(admission) => admission,
        Err(refusal) => {
            let response = response::refuse(refusal, &mut origin, feed).await;
            *call = origin.request.take().map(unbroken);
            return response.map(Either::Right);
        }
    };
    let rest = rest.filter(|_| !admission.is_judged);
    if let Some(rest) = &rest {
        origin.on_rest(rest);
    }
    let origin = Arc::new(Mutex::new(origin));
    if is_json && !admission.is_judged {
        watch(request.body_mut(), &origin, rest.is_some());
    }

    let response = forward(request).await;
    *call = origin.lock().request.take().map(unbroken);
    if is_get && rest.is_none() && !admission.is_judged && !admission.needs_mcp {
        return response::pass(response, is_get, &uri, scope);
    }
    let exchange = response::Exchange { admission, pending, feed, uri, is_get, is_post };
    exchange.complete(response, scope).await
}

fn unbroken(mut call: RunningCall) -> RunningCall {
    (call.outcome, call.error) = (CallOutcome::Ok, None);
    call
}

/// Records the calls in a body as it passes.
fn watch(body: &mut RequestBody, origin: &Arc<Mutex<Origin>>, is_rest: bool) {
    // The client may keep the body for longer than the request runs.
    let (origin, mut observer) = (Arc::downgrade(origin), Observer::new(Framing::Json));
    body.watch(move |bytes: &[u8]| {
        observer.push(bytes, |seen| match origin.upgrade() {
            Some(origin) if is_rest => origin.lock().pending.on_rest_body(seen),
            Some(origin) => origin.lock().on_message(seen),
            None => {}
        });
    });
}
