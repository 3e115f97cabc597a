//! Serves HTTP on a peer's stream, from a web server, a directory or an MCP server on stdio.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{FutureExt, TryFutureExt};
use homing_api::{ApiError, Code};
use homing_gateway::downstream::{self, Close, DeferredError, FlushWatch, LastRequest};
use homing_gateway::hop::{INTERCHANGEABLE, ON_DEMAND, STICKY, UNPROCESSED};
use homing_gateway::seldom;
use homing_streams::streams::{Activity, Stream};
use http_body_util::{Either, Full};
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tracing::{Instrument, Span, debug};

use super::card::CardRequest;
use super::context::{Content, StreamContext};
use super::detect::DetectedProtocol;
use super::directory;
use super::failures::{Failures, Tally};
use super::guard::{self, FormCheck, Refusal};
use super::inspection::{RequestBody, Signs};
use super::limits::{HEADER_TIMEOUT, HTTP2_PING};
use super::problem::problem;
use super::process::Caller;
use super::record::{Record, RecordedBody};
use super::replay::ReplayStream;
use super::tasks::{self, ContentBody, ScreenedBody};
use super::tools::ResponseBody;
use super::{continuing, farewell, headers, origin, roots, run, sessions, tools};

/// The rest of a request's body that hyper can skip with one read. After more, it closes.
const SKIPPED_BYTES_MAX: u64 = 8 << 10;
/// The call that a gRPC channel with health checks keeps open.
const GRPC_HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";

/// Serves one connection until it closes, trust ends or the service is removed.
pub(super) async fn serve(io: ReplayStream, first: DetectedProtocol, context: Arc<StreamContext>) {
    debug!(protocol = ?first, "waiting for a request");
    let ended = seldom(context.ended());
    let calls = context.calls.clone();
    let stopped = seldom(io.stream.send.stopped().inspect_err(move |_| calls.on_break()));
    let activity = io.stream.activity();
    activity.set_http(true);
    let connection = connection(TokioIo::new(FlushWatch(io)), first, context, activity);
    tokio::select! {
        served = connection => {
            if let Err(error) = served {
                debug!(%error, "a peer's HTTP connection failed");
            }
        }
        () = ended => {}
        // The client has left, so cancel the request it was waiting for.
        Ok(Some(_)) | Err(_) = stopped => debug!("the caller has stopped reading"),
    }
}

/// Drives a connection, and ends it after its running requests once `$closing` resolves. hyper's
/// connection types share no public trait for this.
macro_rules! serve_or_drain {
    ($connection:expr, $closing:expr) => {{
        let mut connection = $connection;
        tokio::select! {
            // A request that has already arrived is read first, and so is still answered.
            biased;
            ended = connection.as_mut() => ended,
            () = $closing => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    }};
}

async fn connection(
    io: TokioIo<FlushWatch<ReplayStream>>,
    first: DetectedProtocol,
    context: Arc<StreamContext>,
    activity: Arc<Activity>,
) -> hyper::Result<()> {
    let failures = Arc::<Failures>::default();
    let is_http2 = first == DetectedProtocol::Http2;
    let may_go_away = is_http2 && context.may_call_by_tag();
    let closing = async {
        tokio::select! {
            () = context.draining() => {}
            () = context.host.streams.may_close(&activity), if !is_http2 => {}
            () = context.host.streams.may_go_away(&activity), if is_http2 => {}
            () = failures.exceeded(&context), if may_go_away => {}
        }
    };

    let last = LastRequest::default();
    let answer = service_fn(|request: Request<Incoming>| {
        let context = context.clone();
        let activity = activity.clone();
        let tally = failures.begin();
        last.set(&request);
        async move { Ok::<_, !>(answer_counted(request, &context, &activity, tally).await) }
    });

    if is_http2 {
        let mut server = downstream::http2();
        let served = server
            .keep_alive_interval(HTTP2_PING)
            .keep_alive_timeout(homing_transport::limits::STREAM_OUTAGE_MAX)
            .serve_connection(io, answer);
        // Boxed, so that connections with HTTP/1 do not hold room for it.
        let mut served = Box::pin(served);
        return serve_or_drain!(served.as_mut(), closing);
    }

    let mut server = downstream::http1(HEADER_TIMEOUT);
    // A peer that half-closes after its request still expects the response.
    server.half_close(true);
    let mut served = server.serve_connection(io, answer).with_upgrades();
    let was_closed = AtomicBool::new(false);
    let closing = closing.map(|()| was_closed.store(true, Ordering::Relaxed));
    let closing = pin!(closing);
    let ended = {
        let serving = pin!(async { serve_or_drain!(Pin::new(&mut served), closing) });
        downstream::watch_flushes(serving).await
    };

    // After an upgrade, the stream belongs to the tunnel.
    let Some(mut io) = served.into_parts().map(|parts| parts.io.into_inner().0) else {
        return ended;
    };

    if activity.owes_farewell() {
        farewell::close(&mut io.stream, &ended, was_closed.load(Ordering::Relaxed)).await.ok();
    }
    match last.close(&ended) {
        Close::Now => {}
        Close::Reset => {
            io.stream.cut_with(ApiError::new(Code::StreamBroken, "the response was truncated"));
            io.stream.deliver().await;
        }
        Close::Linger => downstream::linger(&mut io).await,
    }

    if ended.is_ok() && io.stream.has_sent_bulk() {
        Box::pin(stay_cancellable(&mut io.stream, &context)).await;
    }
    ended
}

/// Keeps a stream until its response has arrived. Once it is dropped, QUIC sends the rest even if
/// the caller cancels. A drain has its own way to wait for those bytes.
async fn stay_cancellable(stream: &mut Stream, context: &StreamContext) {
    tokio::select! {
        _ = stream.finish(HEADER_TIMEOUT) => {}
        () = context.draining() => {}
        () = context.host.streams.until_draining() => {}
    }
}

/// Answers a request, which counts as running until its response is complete, and is then recorded.
/// While the agent drains or the target fails, the response tells the client to connect again.
async fn answer_counted(
    mut request: Request<Incoming>,
    context: &Arc<StreamContext>,
    activity: &Arc<Activity>,
    mut tally: Tally,
) -> Response<RecordedBody> {
    let mut running = activity.request();
    let mut record = Record::begin(&context.calls, &mut request);
    let signs = Signs::of(&request, &context.host.entry);

    // The request is about to be given away, so what the response needs of it is noted first.
    let is_get = request.method() == Method::GET;
    let is_http1 = request.version() != Version::HTTP_2;
    let is_health_watch = request.uri().path() == GRPC_HEALTH_WATCH;
    let is_delete = request.method() == Method::DELETE;
    let length = request.body().size_hint().lower();
    let wants_farewell = farewell::is_wanted(&request);

    let span = record.call.as_ref().map_or_else(Span::none, |call| call.span.clone());
    let mut response = pin!(answer(request, &signs, context, activity, &mut record))
        .instrument(span.clone())
        .await;
    span.in_scope(|| debug!(status = response.status().as_u16(), "sending the response"));

    let kind = response.headers().get(CONTENT_TYPE);
    let is_events = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
    if (is_get && is_events) || is_health_watch {
        running.set_feed(signs.listens || is_health_watch);
    }
    if is_delete
        && response.status().is_success()
        && let Some(call) = &record.call
    {
        context.calls.end_session(call);
    }

    let is_last = tally.on_response(&response) && context.may_call_by_tag();
    // A kept connection would pass the streams that wait for its place.
    let is_last = is_last || context.place.is_wanted();
    // The caller's next request would cross the close that follows an early refusal.
    let unread = length.saturating_sub(record.received.load(Ordering::Relaxed));
    let is_last = is_last || (unread > SKIPPED_BYTES_MAX && !response.status().is_success());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        activity.set_http(false);
    } else if is_http1 && (is_last || context.host.streams.is_draining()) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }

    // The record comes first, because a refusal in gRPC's form has the status 200.
    record.on_response(&response);
    if let Some(kind) = signs.grpc
        && let Some(refusal) = response.extensions_mut().remove::<Refusal>()
    {
        let is_unprocessed = response.headers().contains_key(UNPROCESSED);
        response = own(refusal.into_grpc_response(kind)).map(Either::Left);
        if is_unprocessed {
            response = guard::unprocessed(response);
        }
    }

    let options = &context.host.entry.options;
    // Only the owner can say so, and not the program.
    response.headers_mut().remove(INTERCHANGEABLE);
    for (mark, applies) in [
        (STICKY, options.sticky),
        (INTERCHANGEABLE, options.interchangeable),
        (ON_DEMAND, !signs.has_session && matches!(context.host.content, Content::Command(_))),
    ] {
        if applies {
            response.headers_mut().insert(mark, HeaderValue::from_static("1"));
        }
    }
    run::name(&context.host.content, signs.has_session, &mut response);
    farewell::on_response(&mut response, wants_farewell, activity);

    response.map(|body| RecordedBody {
        body,
        error: DeferredError::default(),
        record,
        tally,
        running,
    })
}

/// Applies the caller's rules to a request, and passes it on if they allow it.
async fn answer(
    request: Request<Incoming>,
    signs: &Signs,
    context: &Arc<StreamContext>,
    activity: &Activity,
    record: &mut Record,
) -> Response<ResponseBody<ScreenedBody>> {
    if let Some(why) = headers::ambiguity(request.version(), request.headers()) {
        debug!(peer = %context.peer.fmt_short(), why, "an ambiguous request was refused");
        return own(problem(StatusCode::BAD_REQUEST, "usage", why)).map(Either::Left);
    }

    let state = &context.host.tools;
    let received = Some(record.received.clone());
    let mut request = request.map(|body| RequestBody::new(body, &state.budget, received));

    // A request that goes on to another host is neither recorded nor counted against a rate here.
    if continuing::is_conditional(&request, activity)
        && let Some(refusal) =
            Box::pin(continuing::refusal(&mut request, signs, context, activity)).await
    {
        if let Some(call) = record.call.take() {
            call.discard();
        }
        return own(refusal).map(Either::Left);
    }

    let calls = &context.calls;
    let scope = tools::Scope::new(&request, &record.permit, calls, state, signs);
    match (guard::admit(&request, &record.permit, calls, !scope.is_admitted), &mut record.call) {
        (Err(refusal), _) => return own(refusal.into_unprocessed()).map(Either::Left),
        (Ok(Some(rule)), Some(call)) => call.rule = Some(rule),
        (Ok(_), _) => {}
    }

    let form = guard::form_check(&request, &record.permit);
    let forward = |request| forward_screened(request, signs, context, form);
    tools::answer(request, &scope, &mut record.call, forward).await
}

/// Forwards a request so that it neither reaches nor shows the tasks of other callers.
async fn forward_screened(
    mut request: Request<RequestBody>,
    signs: &Signs,
    context: &Arc<StreamContext>,
    form: Option<Box<FormCheck>>,
) -> Response<ScreenedBody> {
    let state = &context.host.tools;
    let mut reader = None;
    if let Some(caller) = state.tasks_of(context.peer) {
        match tasks::screen(&mut request, signs, caller, context).await {
            Ok(screened) => reader = screened,
            Err(refusal) => return own(*refusal),
        }
    }
    let response = forward(request, signs, context, form).await;
    let Some(reader) = reader else { return response.map(ScreenedBody::unread) };
    reader.read(response, &state.budget).await.unwrap_or_else(|why| {
        let why = format!("cannot take other callers' tasks out of the server's list: {why}");
        own(problem(StatusCode::BAD_GATEWAY, "target_broken", &why))
    })
}

/// Passes a request to what is behind the service. `form` checks a form that may override
/// the request's method.
async fn forward(
    mut request: Request<RequestBody>,
    signs: &Signs,
    context: &Arc<StreamContext>,
    form: Option<Box<FormCheck>>,
) -> Response<ContentBody> {
    let card = match context.host.content {
        Content::Proxy(_) => CardRequest::prepare(&mut request, signs, &context.host.entry).await,
        _ => None,
    };

    let request = match roots::of_request(request, signs, &context.host.entry) {
        Ok(request) => request,
        Err(why) => return as_content(problem(StatusCode::UNSUPPORTED_MEDIA_TYPE, "usage", why)),
    };

    match &context.host.content {
        Content::Proxy(proxy) => {
            let server = &context.host.entry.target;
            // Another peer's session gets the same answer as one that does not exist.
            if sessions::is_of_another(context.peer, server, request.headers()) {
                let why = "the session is unknown or has ended; send initialize";
                return as_content(problem(StatusCode::NOT_FOUND, Code::NotFound.as_str(), why));
            }
            let mut answer = proxy.answer(request, context, form).await;
            if let Some(card) = card {
                answer = Box::pin(card.relocate(answer, proxy)).await;
            }
            sessions::note(context.peer, server, answer.headers());
            answer.map(|body| match body {
                Either::Left(theirs) => Either::Left(theirs),
                Either::Right(ours) => Either::Right(Either::Left(ours)),
            })
        }
        Content::Directory(_)
            if !context.host.entry.options.keep_host && origin::has_foreign_host(&request) =>
        {
            as_content(problem(StatusCode::BAD_REQUEST, "usage", origin::FOREIGN_REFUSAL))
        }
        Content::Directory(folder) => {
            let (head, _) = request.into_parts();
            Box::pin(directory::answer(folder.clone(), &head, context.calls.permit()))
                .await
                .map(Either::Right)
        }
        Content::Command(bridge) => {
            let caller = context.calls.caller();
            let answer = Box::pin(bridge.answer(request, Caller::of(&caller))).await;
            sessions::note(context.peer, &context.host.entry.target, answer.headers());
            answer.map(|body| Either::Left(Either::Right(body)))
        }
    }
}

/// Converts a response that this node has made.
fn own(response: Response<Full<Bytes>>) -> Response<ScreenedBody> {
    as_content(response).map(ScreenedBody::unread)
}

fn as_content(response: Response<Full<Bytes>>) -> Response<ContentBody> {
    response.map(|body| Either::Right(Either::Left(body)))
}
