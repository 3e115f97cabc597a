//! Server-Sent Events: `events` and `listen`. Both end when the node stops.

use std::time::Duration;

use axum::extract::State;
use axum::response::sse::{Event as SseEvent, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, Stream as Events, StreamExt};
use homing_api::documents::IncomingStream;
use homing_api::streams::{ListenReady, ListenRequest};
use homing_api::{ApiError, Schema, events};
use homing_control::events::lagged;
use homing_expose::exposure::{Arrival, ProgramListener};
use homing_os::task;
use homing_streams::streams::Group;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::answer::{ErrorResponse, body, parameters};
use super::state::{ApiState, AppState, Body, Parameters};

/// An incoming stream is refused if no caller accepts it within this time.
const TAKE_MAX: Duration = Duration::from_secs(10);
/// The interval of keep-alive comments, which let both ends detect a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Builds an event stream response with keep-alive comments.
pub(super) fn respond(stream: impl Events<Item = SseEvent> + Send + 'static) -> Response {
    let events = stream.map(Ok::<_, !>);
    Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE)).into_response()
}

/// Builds an event stream response whose first event confirms the request.
pub(super) fn respond_after(
    first: SseEvent,
    rest: impl Events<Item = SseEvent> + Send + 'static,
) -> Response {
    respond(stream::iter([first]).chain(rest))
}

/// Builds an event with JSON data.
pub(super) fn event(kind: &str, data: &impl Serialize) -> SseEvent {
    let text = serde_json::to_string(data).expect("API types serialise");
    SseEvent::default().event(kind).data(text)
}

/// Handles `GET /v1/events`.
pub(super) async fn events(State(state): AppState) -> Response {
    let feed = (state.node.events(), state);
    respond(stream::unfold(feed, |(mut feed, state)| async move {
        let next = tokio::select! {
            next = next_event(&mut feed) => next?,
            () = state.node.shared.agent.ended() => return None,
        };
        Some((event(&next.kind, &next), (feed, state)))
    }))
}

async fn next_event(feed: &mut Receiver<events::Event>) -> Option<events::Event> {
    match feed.recv().await {
        Ok(event) => Some(event),
        Err(RecvError::Lagged(missed)) => Some(lagged(missed)),
        Err(RecvError::Closed) => None,
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListenQuery {
    group: Option<Group>,
    #[serde(default)]
    shared_tasks: bool,
}

/// Exposes a service until the caller disconnects or the node stops.
pub(super) async fn listen(
    State(state): AppState,
    query: Parameters<ListenQuery>,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let request: ListenRequest = body(bytes)?;
    let ListenQuery { group, shared_tasks } = parameters(query)?;
    let (exposures, service) = (&state.node.shared.exposures, request.service.clone());
    let listener = exposures.listen(service, request.protocol, group, shared_tasks)?;
    let ready = ListenReady { schema: Schema::new(), service: request.service };
    let arrivals = stream::unfold((listener, state), |(mut listener, state)| async move {
        Some((arrival(&mut listener, &state).await.ok()?, (listener, state)))
    });
    Ok(respond_after(event("ready", &ready), arrivals))
}

/// Waits for an incoming stream or a connection of its proxy, and holds it until a caller accepts it.
async fn arrival(listener: &mut ProgramListener, state: &ApiState) -> Result<SseEvent, ApiError> {
    let Some(arrival) = listener.accept().await else {
        return Err(homing_control::problem::stopping());
    };
    let (id, peer) = match &arrival {
        Arrival::Stream(stream) => (stream.id(), stream.peer()),
        Arrival::Connection(connection) => (connection.id, connection.peer),
    };

    // Stored before the next await: if that is cancelled, dropping the stream would end it cleanly.
    state.waiting.lock().insert(id, arrival);

    // A stream that nobody takes is aborted, so that its peer is not left waiting.
    let (waiting, service) = (state.waiting.clone(), listener.service().clone());
    task::spawn(async move {
        tokio::time::sleep(TAKE_MAX).await;
        let mut waiting = waiting.lock();
        match waiting.remove(&id) {
            Some(Arrival::Stream(stream)) => stream.abort(),
            // The proxy gives up sooner, so this is a later connection of the same stream.
            Some(Arrival::Connection(later)) if !later.socket.is_closed() => {
                waiting.insert(id, Arrival::Connection(later));
            }
            _ => {}
        }
    });

    let (peer, fleets) = state.node.shared.agent.caller(peer).await?;
    let incoming = IncomingStream { schema: Schema::new(), id, service, peer, fleets };
    Ok(event("stream", &incoming))
}
