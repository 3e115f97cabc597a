//! Routes that turn a connection into a stream with HTTP `Upgrade`. Data flows over the connection
//! itself, or over a socket that the caller passes ([`homing_api::handover`]). `connect` also
//! takes a listening socket ([`homing_streams::forward`]).

mod routed;

use std::io::Cursor;
use std::pin::pin;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::Response;
use homing_api::agent::Done;
use homing_api::documents::StreamOutcome;
use homing_api::streams::Protocol;
use homing_api::{
    ApiError, Code, HEADER_PEER, HEADER_PEER_ADDRESS, HEADER_PEER_NAME, HEADER_PROTOCOL,
    HEADER_STREAM, HomeFlag, Schema, UPGRADE_LISTENER, UPGRADE_PROTOCOL, UPGRADE_SOCKET, handover,
};
use homing_expose::exposure::{Arrival, ProxyConnection};
use homing_os::task;
use homing_streams::call_limit::CallLimit;
use homing_streams::forward::{Forward, HANDOVER_MAX, PlainConnection};
use homing_streams::local::Local;
use homing_streams::streams::Stream;
use homing_transport::reset::ResetCause;
use homing_types::{Address, NodeId};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tracing::debug;

use super::answer::{Answer, ErrorResponse, awaits_evidence, number, parameters};
use super::state::AppState;
use crate::node::Node;

/// The header with which a client says that it sends HTTP.
const HTTP_CLIENT: &str = "homing-http-client";
/// The default connect timeout.
const TIMEOUT_DEFAULT_MS: u64 = 10_000;
/// How long the output of a caller that has gone is still sent. It may have been interrupted.
const LAST_OUTPUT_MAX: Duration = Duration::from_secs(1);
/// The longest single attempt to connect. The core holds it even if the caller disconnects.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// Keeps an attempt that will be repeated from reporting a timeout of its own.
const ATTEMPT_MARGIN: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConnectQuery {
    peer: String,
    service: String,
    timeout_ms: Option<u64>,
    /// Whether the connection is treated like one that the listener of `homing forward` accepts.
    #[serde(default)]
    forward: bool,
    /// Whether that forward also serves other users and web pages.
    #[serde(default)]
    shared: bool,
}

/// Handles `POST /v1/connect`.
pub(super) async fn connect(
    State(state): AppState,
    mut request: Request,
) -> Result<Response, ErrorResponse> {
    let switch = upgradable(&mut request, &[UPGRADE_PROTOCOL, UPGRADE_SOCKET, UPGRADE_LISTENER])?;
    let wanted: ConnectQuery = parameters(Query::try_from_uri(request.uri()))?;
    let service = wanted.service.parse().map_err(|error: homing_types::name::LabelError| {
        ApiError::new(Code::Usage, format!("{:?} is not a valid service name", wanted.service))
            .why(error.to_string())
    })?;
    let limit = Duration::from_millis(wanted.timeout_ms.unwrap_or(TIMEOUT_DEFAULT_MS));
    let dialer = &state.node.shared.dialer;
    let extensible = wanted.timeout_ms.is_none() || awaits_evidence(request.headers());

    // With a listener, nothing is dialled for this request. Its connections come later.
    if switch.to == UPGRADE_LISTENER {
        let forward = Forward {
            dialer: dialer.clone(),
            requests: state.node.shared.tunnels.for_forward(&wanted.peer, &service, wanted.shared),
            peer: wanted.peer,
            service,
            limit: CallLimit { timeout: limit.min(ATTEMPT_MAX), extensible },
            home: HomeFlag::current(),
        };
        task::spawn(serve_listener(switch.switch, forward));
        return Ok(switching_to(UPGRADE_LISTENER)
            .body(Body::empty())
            .expect("the parts are valid"));
    }

    let earlier = request.headers().get(homing_api::HEADER_CONTINUES);
    let earlier = earlier.map(|id| number(id.to_str().unwrap_or_default())).transpose()?;
    let attempt = |timeout| {
        dialer.connect_for_user(&wanted.peer, &service, CallLimit { timeout, extensible }, earlier)
    };

    // The gateway may route the requests of a forward or an HTTP client one by one.
    let tunnels = &state.node.shared.tunnels;
    if wanted.forward {
        let server = tunnels.for_forward(&wanted.peer, &service, wanted.shared);
        let opening = in_attempts(limit, ATTEMPT_MAX, attempt);
        return routed::connect(switch, server, opening, &state.node).await;
    }
    if request.headers().contains_key(HTTP_CLIENT) {
        let server = tunnels.for_http(&wanted.peer, &service);
        let opening = in_attempts(limit, ATTEMPT_MAX, attempt);
        return routed::connect(switch, server, opening, &state.node).await;
    }

    let stream = in_attempts(limit, ATTEMPT_MAX, attempt).await?;
    carry(switch, stream, &state.node).await
}

async fn serve_listener(switch: OnUpgrade, forward: Forward) {
    let Ok(upgraded) = switch.await else { return };
    let Ok(parts) = upgraded.downcast::<TokioIo<UnixStream>>() else { return };
    if let Err(error) = forward.serve(parts.io.into_inner()).await {
        debug!(%error, "no listener was handed over");
    }
}

/// Spends up to `limit` on attempts of at most `attempt_max`, repeating those that run out of time.
async fn in_attempts<T, F: Future<Output = Result<T, ApiError>>>(
    mut limit: Duration,
    attempt_max: Duration,
    attempt: impl Fn(Duration) -> F,
) -> Result<T, ApiError> {
    while limit > attempt_max {
        match timeout(attempt_max, attempt(attempt_max + ATTEMPT_MARGIN)).await {
            Ok(answer) => return answer,
            Err(_) => limit -= attempt_max,
        }
    }
    attempt(limit).await
}

/// Handles `POST /v1/streams/{id}`.
pub(super) async fn accept_stream(
    State(state): AppState,
    Path(id): Path<String>,
    mut request: Request,
) -> Result<Response, ErrorResponse> {
    let id = number(&id)?;
    let switch = upgradable(&mut request, &[UPGRADE_PROTOCOL, UPGRADE_SOCKET])?;
    let arrival = state.waiting.lock().remove(&id);
    let arrival = arrival.ok_or_else(|| {
        ApiError::new(Code::NotFound, format!("stream {id} is not waiting to be accepted"))
            .why("it was already accepted, or it expired after 10 seconds")
    })?;
    match arrival {
        Arrival::Stream(stream) => carry(switch, stream, &state.node).await,
        Arrival::Connection(connection) => {
            let (to, peer) = (switch.to, connection.peer);
            task::spawn(give_to_proxy(switch, connection));
            switching(to, id, peer, Protocol::Http, &state.node).await
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AbortQuery {
    cause: ResetCause,
}

/// Handles `POST /v1/streams/{id}/abort`.
pub(super) async fn abort_stream(
    State(state): AppState,
    Path(id): Path<String>,
    uri: Uri,
) -> Answer<Done> {
    let id = number(&id)?;
    let query: Result<AbortQuery, _> = parameters(Query::try_from_uri(&uri));
    // Even with an unknown cause, the peer must not mistake the stream's end for a clean one.
    let cause = query.as_ref().map_or_default(|query| query.cause);
    let changed = state.node.shared.streams.abort(id, cause);
    state.waiting.lock().remove(&id);
    query.map_err(|error| error.hint("correct the cause; the stream was aborted without one"))?;
    Ok(Json(Done::new(changed)))
}

/// Handles `GET /v1/streams/{id}`.
pub(super) async fn stream_outcome(
    State(state): AppState,
    Path(id): Path<String>,
) -> Answer<StreamOutcome> {
    let id = number(&id)?;
    let outcome = state.node.shared.streams.find(id).ok_or_else(|| {
        ApiError::new(Code::NotFound, format!("unknown stream {id}"))
            .why("the daemon remembers only the last 8,192 streams since it started")
    })?;
    let (peer, endpoint) = (outcome.facts.peer, state.node.shared.streams.endpoint_of(id));
    let is_leaving =
        state.node.query(move |agent| endpoint.is_some_and(|at| agent.is_leaving(peer, at)));
    let peer_is_leaving = is_leaving.await?;
    let has_exited = outcome.facts.peer_cause == Some(ResetCause::Exited);
    let peer_exited = outcome.facts.error.is_some().then_some(has_exited);
    Ok(Json(StreamOutcome {
        schema: Schema::new(),
        id,
        peer: state.node.summary(peer).await?,
        service: outcome.facts.service.clone(),
        state: outcome.facts.state,
        error: outcome.facts.error.clone(),
        received_bytes: outcome.received,
        sent_bytes: outcome.sent,
        peer_is_leaving,
        peer_exited,
        sticky: outcome.facts.is_sticky,
    }))
}

/// A pending connection upgrade.
struct PendingUpgrade {
    to: &'static str,
    switch: OnUpgrade,
}

fn upgradable(request: &mut Request, known: &[&'static str]) -> Result<PendingUpgrade, ApiError> {
    let wanted = request.headers().get(header::UPGRADE).map(|v| v.as_bytes().to_ascii_lowercase());
    let to = known.iter().copied().find(|known| wanted.as_deref() == Some(known.as_bytes()));
    let switch = request.extensions_mut().remove::<OnUpgrade>();
    match (to, switch) {
        (Some(to), Some(switch)) => Ok(PendingUpgrade { to, switch }),
        _ => Err(ApiError::new(Code::Usage, "this operation requires a connection upgrade")
            .hint(format!("send Connection: Upgrade and Upgrade: {UPGRADE_PROTOCOL}"))),
    }
}

/// Responds with 101 and forwards the stream over the upgraded connection.
async fn carry(
    PendingUpgrade { to, switch }: PendingUpgrade,
    stream: Stream,
    node: &Node,
) -> Result<Response, ErrorResponse> {
    let (id, peer, protocol) = (stream.id(), stream.peer(), stream.protocol());
    let owner = node.clone();
    stream.allow_lanes();
    task::spawn_in(stream.span(), async move {
        debug!("waiting for the local program's connection");
        let ended = match switch.await {
            Ok(upgraded) if to == UPGRADE_SOCKET => over_socket(upgraded, stream, &owner).await,
            Ok(upgraded) => over(upgraded, stream).await,
            Err(error) => {
                debug!(%error, "the caller disconnected before its stream started");
                stream.abort();
                return;
            }
        };
        if let Err(error) = ended {
            debug!(%error, "stream broke");
        }
    });
    switching(to, id, peer, protocol, node).await
}

fn switching_to(protocol: &'static str) -> axum::http::response::Builder {
    Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, protocol)
}

/// Builds the 101 response that describes a stream.
async fn switching(
    to: &'static str,
    id: u64,
    peer: NodeId,
    protocol: Protocol,
    node: &Node,
) -> Result<Response, ErrorResponse> {
    let mut response = switching_to(to)
        .header(HEADER_STREAM, id)
        .header(HEADER_PEER, peer.to_string())
        .header(HEADER_PEER_ADDRESS, Address::of(&peer).to_string())
        .header(HEADER_PROTOCOL, protocol.as_str());
    if let Some(name) = node.summary(peer).await?.name {
        response = response.header(HEADER_PEER_NAME, name.as_str());
    }
    Ok(response.body(Body::empty()).expect("the parts are valid"))
}

/// Passes the upgraded connection, or the caller's socket, to the proxy that is waiting for it. After
/// a failure, the proxy answers its request with 502.
async fn give_to_proxy(PendingUpgrade { to, switch }: PendingUpgrade, connection: ProxyConnection) {
    let Ok(upgraded) = switch.await else { return };
    let Ok(parts) = upgraded.downcast::<TokioIo<UnixStream>>() else { return };
    let mut caller = parts.io.into_inner();
    if to != UPGRADE_SOCKET {
        connection.socket.send(Local::Unix(caller)).ok();
    } else if let Ok(local) = take_socket(&mut caller).await
        && connection.socket.send(local).is_ok()
    {
        // The caller would take an earlier close for a broken stream.
        handover::ended(&mut caller).await;
    }
}

async fn take_socket(caller: &mut UnixStream) -> std::io::Result<Local> {
    let handed = async {
        handover::invite(caller).await?;
        let (socket, other_end) = handover::take_pair(caller).await?;
        Local::of(socket, other_end)
    };
    timeout(HANDOVER_MAX, handed).await?
}

/// Forwards the stream over the caller's socket, and aborts it if the caller disconnects without
/// releasing it.
async fn over_socket(upgraded: Upgraded, stream: Stream, node: &Node) -> Result<(), ApiError> {
    let Ok(parts) = upgraded.downcast::<TokioIo<UnixStream>>() else {
        stream.abort();
        return Ok(());
    };
    let mut caller = parts.io.into_inner();
    let local = match take_socket(&mut caller).await {
        Ok(local) => local,
        Err(error) => {
            debug!(%error, "no socket was handed over");
            stream.abort();
            return Ok(());
        }
    };
    carry_for(caller, PlainConnection { stream, local, unsent: Vec::new() }, node).await
}

/// Carries a socket that `caller` has handed over.
async fn carry_for(
    mut caller: UnixStream,
    plain: PlainConnection,
    node: &Node,
) -> Result<(), ApiError> {
    let PlainConnection { stream, local, unsent } = plain;
    let id = stream.id();
    let (release, on_release) = tokio::sync::oneshot::channel();
    let mut carrying = pin!(stream.carry_releasable(local, unsent, Some(on_release)));
    let ended = tokio::select! {
        ended = &mut carrying => ended,
        released = handover::ended(&mut caller) => {
            if released {
                release.send(()).ok();
            } else {
                node.shared.streams.fail(id);
                if let Ok(ended) = timeout(LAST_OUTPUT_MAX, &mut carrying).await {
                    return ended;
                }
                node.shared.streams.abort(id, ResetCause::Exited);
            }
            carrying.await
        }
    };
    if ended.is_ok() {
        // The caller may already have disconnected.
        handover::end(&mut caller).await.ok();
    }
    ended
}

/// Forwards the stream, using the underlying socket if possible because its halves need no lock.
async fn over(upgraded: Upgraded, stream: Stream) -> Result<(), ApiError> {
    match upgraded.downcast::<TokioIo<UnixStream>>() {
        Ok(parts) => {
            let (from, to) = parts.io.into_inner().into_split();
            stream.carry(Cursor::new(parts.read_buf).chain(from), to).await
        }
        Err(upgraded) => {
            let (from, to) = tokio::io::split(TokioIo::new(upgraded));
            stream.carry(from, to).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_above_the_limit_of_one_attempt_is_spent_in_full() {
        let attempts = std::cell::Cell::new(0);
        let (limit, attempt_max) = (Duration::from_millis(70), Duration::from_millis(20));
        let silent_at_first = |within| {
            assert!(within <= attempt_max + ATTEMPT_MARGIN);
            let earlier = attempts.replace(attempts.get() + 1);
            async move {
                if earlier < 3 {
                    std::future::pending::<()>().await;
                }
                Ok(earlier)
            }
        };
        assert_eq!(in_attempts(limit, attempt_max, silent_at_first).await.unwrap(), 3);
    }
}
