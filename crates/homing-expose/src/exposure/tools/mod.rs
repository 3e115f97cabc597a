//! Records the MCP tool calls and A2A tasks that a service receives, and enforces rules for tools.
//!
//! ```text
//!                      no rule for tools           a rule for tools
//! client's messages    watched as they pass        held, parsed strictly and judged (`judge`)
//! server's messages    watched as they pass        lists and handshakes filtered (`dialogue`)
//! ```
//! A caller with a rate has its messages judged too, where a server is known to speak MCP
//! (`endpoints`), and its batches elsewhere (`batches`). [`homing_mcp::rules`] knows the protocol.
//!
//! HTTP requests enter at [`answer`], and the raw stream of a command at [`attach`]. The permit is
//! read again for each message, so a change applies to running sessions.
//! See docs/reference/rules.md. Not here: rules for methods and paths ([`super::guard`]).

mod batches;
mod dialogue;
mod endpoints;
mod feeds;
mod filtered;
pub mod fuzzing;
mod judge;
mod limits;
mod request;
mod response;
mod scope;
mod stdio;
mod view;

use std::sync::Arc;

use homing_api::Code;
use homing_api::calls::CallOutcome;
use homing_streams::calls::{Origin, RunningCall};
use http_body_util::Either;
use hyper::body::{Body, Bytes};
use hyper::{Method, Request, Response};
use parking_lot::Mutex;

use self::dialogue::{Dialogue, Inbound};
use self::response::Head;
use super::inspection::{BoxError, RequestBody, Watcher};

pub(super) use self::response::{KnownMessages, ResponseBody, mark_filtered};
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
    let signs = scope.signs;
    let head = Head::of(&request);
    let is_plain = !signs.is_json && signs.rest.is_none() && !signs.listens;
    if scope.is_admitted && is_plain && !batches::may_hold(&request, scope) {
        let trial = scope.trial(&request);
        let dialogue = || Dialogue::new(trial, scope.state.tasks_of(scope.peer));
        // Boxed, or a request with messages would hold room for this future and for its own.
        return response::pass(Box::pin(forward(request)).await, &head, dialogue, scope);
    }
    // Its large state would otherwise be moved for every plain request too.
    Box::pin(answer_messages(request, head, scope, call, forward)).await
}

/// Answers a request that may hold messages, or that has to be judged.
async fn answer_messages<B, F>(
    mut request: Request<RequestBody>,
    head: Head,
    scope: &Scope<'_>,
    call: &mut Option<RunningCall>,
    forward: impl FnOnce(Request<RequestBody>) -> F,
) -> Response<ResponseBody<B>>
where
    F: Future<Output = Response<B>>,
    B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
{
    let headers = request.headers();
    let is_post = head.method == Method::POST;
    let feed = if is_post { scope.state.feeds.find(scope.peer, &head.uri) } else { None };
    let dialogue = match &feed {
        Some(feed) => feed.dialogue.clone(),
        None => Dialogue::new(scope.trial(&request), scope.state.tasks_of(scope.peer)),
    };
    let pending = dialogue.pending.clone();
    let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
    let traceparent = traceparent.map(str::to_owned);
    if let Some(call) = call.as_mut() {
        // This stands if the client leaves before the response.
        call.fail(Code::StreamBroken);
    }
    let origin = Origin::new(scope.calls.clone(), call.take(), pending, traceparent);
    let mut inbound = Inbound { origin, dialogue: dialogue.clone() };
    let admitted = if scope.is_admitted {
        batches::count(&mut request, &mut inbound, scope).await
    } else {
        request::admit(&mut request, &mut inbound, feed.is_some(), scope).await
    };
    let admission = match admitted {
        Ok(admission) => admission,
        Err(refusal) => {
            let response = response::refuse(refusal, &mut inbound.origin, feed).await;
            *call = inbound.origin.request.take().map(unbroken);
            return response.map(Either::Right);
        }
    };
    let is_judged = admission.is_judged || admission.needs_mcp;
    let rest = if is_judged { None } else { scope.signs.rest.as_deref() };
    if let Some(rest) = rest {
        inbound.origin.on_rest(rest);
    }
    let inbound = Arc::new(Mutex::new(inbound));
    if scope.signs.is_json && !admission.is_judged {
        request.body_mut().watcher = Some(watcher(&inbound, rest.is_some()));
    }

    let response = forward(request).await;
    *call = inbound.lock().origin.request.take().map(unbroken);
    let exchange = response::Exchange { head, admission, dialogue, feed, is_rest: rest.is_some() };
    exchange.complete(response, scope).await
}

fn unbroken(mut call: RunningCall) -> RunningCall {
    (call.outcome, call.error) = (CallOutcome::Ok, None);
    call
}

/// Records the calls in a body as it passes.
fn watcher(inbound: &Arc<Mutex<Inbound>>, is_rest: bool) -> Watcher {
    // The client may keep the body for longer than the request runs.
    let inbound = Arc::downgrade(inbound);
    Box::new(move |seen| match inbound.upgrade() {
        Some(inbound) if is_rest => inbound.lock().origin.pending.on_rest_body(seen),
        Some(inbound) => inbound.lock().on_message(seen),
        None => {}
    })
}
