//! Accepts application streams, and closes the connections that are unused or whose peer has gone.

use std::sync::{Arc, Weak};
use std::time::Duration;

use homing_base::InstanceId;
use homing_system::task;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio::time::timeout;
use tracing::debug;

use crate::activity::packets_received;
use crate::doors::remote_of;
use crate::link_handle::LinkHandle;
use crate::shared::Shared;
use crate::stream::{CLOSE_SEVERED, IncomingStream, RESET_REFUSED, StreamHeader, read_frame};
use crate::tasks::Tasks;
use crate::types::TransportEvent;
use crate::{lanes, limits, path, sharing, spans};

/// Resets the streams of a superseded instance unless it acknowledges the close of its link.
pub(crate) fn drain_superseded(shared: &Arc<Shared>, tasks: &Tasks, old: LinkHandle) {
    let endpoint = remote_of(&old.connection);
    // The entry is removed when the endpoint is expelled.
    if shared.admission.holds(endpoint) {
        shared.streams.draining().insert(endpoint);
    }
    let rtt = path::view(&old.connection, shared).map(|view| view.rtt).unwrap_or_default();
    let grace = limits::SUPERSEDED_GRACE.max(4 * rtt);
    let shared = shared.clone();
    tasks.spawn(async move {
        // The link closes as soon as the peer acknowledges.
        if timeout(grace, old.ended()).await.is_err() {
            shared.streams.sever(&[endpoint]);
        }
    });
}

/// Closes a silent connection that has lost its link: at once if the peer has come back as a new
/// instance, otherwise after [`limits::STREAM_OUTAGE_MAX`]. QUIC alone would wait 30 s.
///
/// A front link shows that the peer runs, but not a restart. Nor does a link to one of the `known`
/// endpoints, which are older than the connection.
///
/// The dialler also closes a connection that has neither a link nor a stream. Its keep-alives would
/// otherwise cost both sides and their relay for ever.
async fn monitor(shared: Weak<Shared>, endpoint: InstanceId, id: usize, known: Vec<InstanceId>) {
    let mut packets = 0;
    // Silence is counted in checks, so time that this process spends suspended is excluded.
    let mut silence = Duration::ZERO;
    let mut frames = 0;
    let mut unused = Duration::ZERO;
    loop {
        if let Some(received) = while_linked(&shared, endpoint, id).await {
            packets = received;
        }
        tokio::time::sleep(limits::STREAM_CHECK_PERIOD).await;
        let Some(shared) = shared.upgrade() else { return };
        let open = shared.streams.connections_with(endpoint);
        let Some(connection) = open.iter().find(|it| it.stable_id() == id) else { return };
        let before = std::mem::replace(&mut packets, packets_received(connection));
        let sent = std::mem::replace(&mut frames, connection.stats().frame_tx.stream);
        let is_linked = shared.links.reaches(endpoint);
        let is_used = is_linked || frames != sent;
        unused = if is_used { Duration::ZERO } else { unused + limits::STREAM_CHECK_PERIOD };
        if packets != before || is_linked {
            // Right after an outage, lost bytes have not been sent again yet.
            if silence > limits::KEEP_ALIVE_GAP_MAX {
                unused = Duration::ZERO;
            }
            silence = Duration::ZERO;
            if unused >= limits::STREAM_LINGER && connection.side().is_client() {
                drop(open);
                shared.streams.close_if_unused(endpoint, id);
            }
            continue;
        }
        let mut linked = shared.admission.siblings(endpoint);
        let is_draining = shared.streams.draining().contains(&endpoint);
        linked.retain(|other| !is_draining && shared.links.reaches(*other));
        let restarted =
            linked.iter().any(|it| !known.contains(it) && shared.links.reaches_from_main(*it));
        silence =
            if linked.is_empty() { silence + limits::STREAM_CHECK_PERIOD } else { Duration::ZERO };
        if restarted || silence >= limits::STREAM_OUTAGE_MAX {
            shared.streams.abort_openings(endpoint);
            // The next check takes it out of the pool.
            spans::close(connection, RESET_REFUSED, "no response");
        }
    }
}

/// Sleeps while a link vouches for a connection, and returns its count of packets after that.
async fn while_linked(shared: &Weak<Shared>, endpoint: InstanceId, id: usize) -> Option<u64> {
    let shared = shared.upgrade()?;
    let link = shared.links.handle(*shared.links.ids_with(endpoint).last()?)?;
    let open = shared.streams.connections_with(endpoint);
    let connection = open.into_iter().find(|it| it.stable_id() == id)?;
    drop(shared);
    tokio::select! {
        () = link.ended() => {}
        _ = connection.closed() => {}
    }
    Some(packets_received(&connection))
}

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
    if let Ok(header) = StreamHeader::decode(&bytes) {
        sharing::on_stream(shared, &connection, &send, &header.service);
        let peer = || shared.admission.peer_of(endpoint);
        let span = spans::stream(&connection, &send, peer, &header.service);
        span.in_scope(|| debug!("waiting for the access decision"));
        let promises = shared.streams.promises.clone();
        let stream =
            IncomingStream::new(endpoint, header, connection, (send, recv), promises, span);
        let left = match shared.stream_taker.get() {
            Some(take) => take(stream),
            None => Some(stream),
        };
        if let Some(stream) = left {
            shared.emit(TransportEvent::Stream(stream)).await;
        }
    } else if let Some(offer) = lanes::Offer::decode(&bytes) {
        lanes::answer(shared, &connection, offer, (send, recv)).await;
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
    let count = shared.streams.insert(connection);
    let endpoint = remote_of(connection);
    let known = shared.admission.siblings(endpoint);
    task::spawn(monitor(Arc::downgrade(shared), endpoint, connection.stable_id(), known));
    count
}
