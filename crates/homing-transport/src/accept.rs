//! Accepts incoming connections, with one loop per door.
//!
//! With two doors, the main door refuses *relayed* connections from endpoints that are not
//! admitted. It does so before the handshake, which would reveal our addresses. A caller over UDP
//! already knows an address and may use `homing/mesh/1`. `homing/stream/1` always requires
//! admission, for which a connection may wait half a second, or longer while the core is behind.
//!
//! A handshake that is dropped costs both sides its work again, so a slow one keeps its place unless
//! places are scarce. After the handshake, new peers take turns.

use std::pin::pin;
use std::sync::Arc;

use homing_core::io::Door;
use homing_os::clock;
use homing_types::InstanceId;
use iroh::Endpoint;
use iroh::endpoint::{Connection, Incoming, IncomingAddr, VarInt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;
use tracing::debug;

use crate::doors::{instance_of, remote_of};
use crate::links::NewLink;
use crate::shared::Shared;
use crate::tasks::Tasks;
use crate::types::{ALPN_MESH, ALPN_SHARED, ALPN_STREAM};
use crate::{addressee, detour, in_use, limits, quic, spans, streams};

/// Closes a `homing/stream/1` connection of an endpoint that was not admitted.
pub(crate) const CLOSE_NOT_ADMITTED: VarInt = VarInt::from_u32(0x101);

/// Starts the accept loops.
pub(crate) fn spawn(shared: &Arc<Shared>, tasks: &Tasks) {
    let Some(doors) = shared.doors.pair() else { return };
    tasks.spawn(serve(shared.clone(), doors.main, Door::Main));
    if !shared.doors.single() {
        tasks.spawn(serve(shared.clone(), doors.front, Door::Front));
    }
}

async fn serve(shared: Arc<Shared>, endpoint: Endpoint, door: Door) {
    let room = Arc::new(Semaphore::new(limits::HANDSHAKES_MAX));
    let handlers = Tasks::default();
    // Cloned for each unfinished handshake. A finished one has proven its address.
    let unfinished = Arc::new(());
    let mut was_crowded = false;

    while let Some(incoming) = endpoint.accept().await {
        // Admitted peers are expected, and a retry would cost each of them a round trip.
        let expected = shared.admission.count().min(limits::HANDSHAKES_MAX / 2);
        let running = Arc::strong_count(&unfinished) - 1;
        let is_crowded = running >= limits::HANDSHAKES_UNCHECKED_MAX + expected;

        // One line for a whole flood, in which any packet can be a new handshake.
        if is_crowded && !was_crowded {
            debug!(?door, "too many handshakes; new ones must prove their address or are ignored");
        }
        was_crowded = is_crowded;

        let Ok(permit) = room.clone().try_acquire_owned() else {
            incoming.ignore();
            continue;
        };
        if is_crowded && is_unchecked(&incoming) {
            // Under load, require address validation (RFC 9000 §8.1.2).
            incoming.retry().ok();
            continue;
        }

        handlers.spawn(handle_incoming(shared.clone(), incoming, door, permit, unfinished.clone()));
    }
}

fn is_unchecked(incoming: &Incoming) -> bool {
    matches!(incoming.remote_addr(), IncomingAddr::Ip(_)) && !incoming.remote_addr_validated()
}

/// Handles an incoming connection, holding the permit until it is established or refused.
async fn handle_incoming(
    shared: Arc<Shared>,
    incoming: Incoming,
    door: Door,
    permit: OwnedSemaphorePermit,
    unfinished: Arc<()>,
) {
    // Any answer with the wrong key would end the dialler's attempt at the node that it means.
    if door == Door::Main && addressee::is_for_another(&incoming, instance_of(shared.doors.main_id))
    {
        return incoming.ignore();
    }

    // This comes before the handshake, which would reveal our addresses.
    if !shared.doors.single() && !may_enter(&shared, door, &incoming).await {
        return incoming.refuse();
    }

    let mut promise = None;
    let start = async {
        if door == Door::Front || quic::is_for_link(&incoming) {
            incoming.accept()
        } else {
            promise = Some(shared.streams.promises.on_handshake());
            incoming.accept_with(shared.doors.stream_server.clone())
        }
    };
    let handshake = match shared.crowd.place(shared.links.count(), start).await {
        Ok(handshake) => handshake,
        Err(error) => return debug!(?door, %error, "an incoming handshake is invalid"),
    };
    let connection = match while_there_is_room(&permit, handshake).await {
        Some(Ok(connection)) => connection,
        Some(Err(error)) => return debug!(?door, %error, "an incoming handshake failed"),
        None => return debug!(?door, "an incoming handshake timed out"),
    };
    drop(unfinished);

    if door == Door::Main {
        detour::watch(&shared, &connection);
    }
    if let Some(promise) = promise {
        promise.complete(in_use::rtt(&connection));
    }

    match connection.alpn() {
        ALPN_MESH => accept_link(&shared, connection, door, &permit).await,
        ALPN_SHARED => {
            accept_link(&shared, connection.clone(), door, &permit).await;
            drop(permit);
            host_beside_link(shared, connection).await;
        }
        ALPN_STREAM => host(shared, connection, permit).await,
        _ => spans::close(&connection, VarInt::from_u32(0), "unknown protocol"),
    }
}

/// Decides before the handshake whether a node with two doors accepts a connection.
async fn may_enter(shared: &Shared, door: Door, incoming: &Incoming) -> bool {
    let IncomingAddr::Relay { endpoint_id, .. } = incoming.remote_addr() else { return true };
    if door == Door::Front {
        return true;
    }
    let endpoint = InstanceId(*endpoint_id.as_bytes());
    let admitted = is_admitted(shared, endpoint).await;
    if !admitted {
        debug!("the main door refused an unknown relayed peer");
    }
    admitted
}

/// Turns a mesh connection into a link once the dialler has opened its stream.
async fn accept_link(
    shared: &Arc<Shared>,
    connection: Connection,
    door: Door,
    permit: &OwnedSemaphorePermit,
) {
    let opened = while_there_is_room(permit, connection.accept_bi()).await;
    let Some(Ok((send, recv))) = opened else {
        return spans::close(&connection, VarInt::from_u32(0), "no stream");
    };
    let remote = remote_of(&connection);
    let turn = match &shared.greetings {
        Some(greetings) if !shared.admission.holds(remote) => tokio::select! {
            biased;
            turn = greetings.turn() => Some(turn),
            _ = connection.closed() => return,
        },
        _ => None,
    };
    let (greeting, answered) = oneshot::channel();
    let new = NewLink { connection, send, recv, dial: None, door, greeting: Some(greeting) };
    shared.links.start(shared, new);
    if let Some(turn) = turn {
        turn.hold(answered, || !shared.admission.holds(remote) && !is_core_behind(shared)).await;
    }
}

async fn host(shared: Arc<Shared>, connection: Connection, permit: OwnedSemaphorePermit) {
    if is_admitted(&shared, remote_of(&connection)).await {
        drop(permit);
        streams::serve(shared, connection, None).await;
    } else {
        spans::close(&connection, CLOSE_NOT_ADMITTED, "not admitted");
    }
}

/// Requires admission only for the first application stream, because the link may be what earns it.
async fn host_beside_link(shared: Arc<Shared>, connection: Connection) {
    let Ok(first) = connection.accept_bi().await else { return };
    if is_admitted(&shared, remote_of(&connection)).await {
        streams::serve(shared, connection, Some(first)).await;
    } else {
        spans::close(&connection, CLOSE_NOT_ADMITTED, "not admitted");
    }
}

/// Waits for a step of an incoming connection, or returns `None` if it has to give up its place.
async fn while_there_is_room<F: Future>(
    place: &OwnedSemaphorePermit,
    step: F,
) -> Option<F::Output> {
    let began = clock::since_boot();
    let mut step = pin!(step);
    loop {
        if let Ok(output) = timeout(limits::HANDSHAKE_TIMEOUT, &mut step).await {
            return Some(output);
        }
        let is_scarce = place.semaphore().available_permits() < limits::HANDSHAKES_FREE_MIN;
        if is_scarce || clock::since_boot().since(began) >= limits::HANDSHAKE_STEP_MAX {
            return None;
        }
    }
}

/// Waits for the core to admit an endpoint. The message that names it may still be in the queue.
async fn is_admitted(shared: &Shared, endpoint: InstanceId) -> bool {
    let began = clock::since_boot();
    loop {
        let was_behind = is_core_behind(shared);
        if shared.admission.wait_for(endpoint, limits::ADMIT_GRACE).await {
            return true;
        }
        let may_be_queued = was_behind || is_core_behind(shared);
        if !may_be_queued || clock::since_boot().since(began) >= limits::HANDSHAKE_STEP_MAX {
            return false;
        }
    }
}

fn is_core_behind(shared: &Shared) -> bool {
    limits::EVENTS_MAX - shared.events.capacity() >= limits::EVENTS_BEHIND
}
