//! Accepts application streams.

use std::sync::Arc;

use homing_os::task;
use homing_types::InstanceId;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::debug;

use crate::doors::remote_of;
use crate::queries::wire::Query;
use crate::shared::Shared;
use crate::stream::{CLOSE_SEVERED, Header, IncomingStream, RESET_REFUSED, read_frame};
use crate::types::TransportEvent;
use crate::{lanes, lifetime, limits, queries, sharing, spans, windows};

/// Accepts streams on an admitted peer's connection until it closes.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    connection: Connection,
    first: Option<(SendStream, RecvStream)>,
) {
    if register(&shared, &connection) > limits::STREAM_CONNECTIONS_MAX {
        // Otherwise a peer could multiply the per-connection limits.
        return spans::close(&connection, RESET_REFUSED, "too many connections");
    }
    let endpoint = remote_of(&connection);
    if !shared.admission.holds(endpoint) {
        // The endpoint was expelled before the connection was registered.
        return spans::close(&connection, CLOSE_SEVERED, "trust ended");
    }
    accept_all(&shared, endpoint, &connection, first).await;
}

/// Takes each stream of a connection as coming from `endpoint`.
pub(crate) async fn accept_all(
    shared: &Arc<Shared>,
    endpoint: InstanceId,
    connection: &Connection,
    first: Option<(SendStream, RecvStream)>,
) {
    let take = |halves| {
        let shared = shared.clone();
        let connection = connection.clone();
        task::spawn(async move { read_header(&shared, endpoint, connection, halves).await });
    };
    if let Some(halves) = first {
        take(halves);
    }
    while let Ok(halves) = connection.accept_bi().await {
        take(halves);
    }
}

async fn read_header(
    shared: &Shared,
    endpoint: InstanceId,
    connection: Connection,
    (mut send, mut recv): (SendStream, RecvStream),
) {
    let header = timeout(limits::HANDSHAKE_TIMEOUT, read_frame(&mut recv)).await;
    let bytes = header.ok().and_then(Result::ok).unwrap_or_default();

    // Queries, lanes and stripes open streams on the same connection, and only the first frame
    // tells them apart.
    if let Ok(header) = Header::decode(&bytes) {
        sharing::on_stream(shared, &connection, &send, &header.service);
        let peer = || shared.admission.peer_of(endpoint);
        let span = spans::stream(&connection, &send, peer, &header.service);
        span.in_scope(|| debug!("waiting for the access decision"));
        let promises = shared.streams.promises.clone();
        let stream =
            IncomingStream::new(endpoint, header, connection, (send, recv), promises, span);

        // A stream whose decision is published need not queue behind the core's other events.
        let left = match shared.stream_taker.get() {
            Some(take) => take(stream),
            None => Some(stream),
        };
        if let Some(stream) = left {
            shared.emit(TransportEvent::Stream(stream)).await;
        }
    } else if let Some(query) = Query::decode(&bytes) {
        queries::answer(shared, &connection, query, (send, recv)).await;
    } else if let Some(offer) = lanes::Offer::decode(&bytes) {
        lanes::answer(shared, &connection, offer, (send, recv)).await;
    } else if let Some(stripe) = windows::control::Header::decode(&bytes) {
        windows::control::answer(&shared.windows, &connection, stripe, (send, recv)).await;
    } else {
        debug!(
            stream = spans::stream_id(&connection, send.id().into()),
            "reset a stream without a valid header"
        );
        send.reset(RESET_REFUSED).ok();
        recv.stop(RESET_REFUSED).ok();
    }
}

/// Tracks a connection and returns how many its endpoint has.
pub(crate) fn register(shared: &Arc<Shared>, connection: &Connection) -> usize {
    connection.set_receive_window(limits::STREAMS_WINDOW_BYTES.into());
    let retired = Arc::new(Notify::new());
    let count = shared.streams.insert(connection, retired.clone());
    lifetime::watch(shared, connection, retired);
    count
}
