//! Manages the QUIC connections for application streams, with one pooled outgoing connection per
//! peer endpoint.

use std::sync::{Arc, Weak};
use std::time::Duration;

use homing_base::InstanceId;
use homing_core::io::{DialTarget, Door};
use homing_core::message::Refusal;
use homing_system::task;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio::sync::broadcast;
use tokio::time::timeout;
use tracing::debug;

use crate::doors::remote_of;
use crate::pool::{Streams, alive};
use crate::shared::Shared;
use crate::stream::{
    CLOSE_SEVERED, IncomingStream, OpenedStream, RESET_REFUSED, StreamError, StreamHeader,
    read_frame, read_reply, write_frame,
};
use crate::types::{ALPN_STREAM, TransportEvent};
use crate::{dial, lanes, limits, path, spans};

impl Default for Streams {
    fn default() -> Self {
        let (pool, live, draining) = Default::default();
        Self { pool, live, draining, severed: broadcast::Sender::new(64) }
    }
}

/// Resets the streams of a superseded instance unless it acknowledges the close of its link.
pub(crate) async fn drain_superseded(shared: Arc<Shared>, old: Connection) {
    // The entry is removed when the endpoint is expelled.
    if shared.admission.holds(remote_of(&old)) {
        shared.streams.draining().insert(remote_of(&old));
    }
    let rtt = path::view(&old, &shared).map(|view| view.rtt).unwrap_or_default();
    let grace = limits::SUPERSEDED_GRACE.max(4 * rtt);
    // The link closes as soon as the peer acknowledges.
    if timeout(grace, old.closed()).await.is_err() {
        shared.streams.sever(&[remote_of(&old)]);
    }
}

/// Closes a silent connection that has lost its link: at once if the peer has come back as a new
/// instance, otherwise after [`limits::STREAM_OUTAGE_MAX`]. QUIC alone would wait 30 s.
async fn monitor(shared: Weak<Shared>, id: usize) {
    // Silence is counted in checks, so time that this process spends suspended is excluded.
    let (mut packets, mut silence) = (0, Duration::ZERO);
    loop {
        tokio::time::sleep(limits::STREAM_CHECK_PERIOD).await;
        let Some(shared) = shared.upgrade() else { return };
        let connection = shared.streams.live().get(&id).cloned();
        let Some(connection) = connection.filter(alive) else { return };
        let endpoint = remote_of(&connection);
        if packets_received(&connection) != packets || shared.links.reaches(endpoint) {
            (packets, silence) = (packets_received(&connection), Duration::ZERO);
            continue;
        }
        silence += limits::STREAM_CHECK_PERIOD;
        let endpoints =
            shared.admission.peer_of(endpoint).map(|peer| shared.admission.endpoints_of(peer));
        let restarted = endpoints
            .into_iter()
            .flatten()
            .any(|other| other != endpoint && shared.links.reaches(other))
            && !shared.streams.draining().contains(&endpoint);
        if restarted || silence >= limits::STREAM_OUTAGE_MAX {
            shared.streams.severed.send(endpoint).ok();
            return spans::close(&connection, RESET_REFUSED, "no response");
        }
    }
}

/// Opens a stream; see [`crate::Transport::open_stream`].
pub(crate) async fn open(
    shared: &Arc<Shared>,
    target: &DialTarget,
    header: &StreamHeader,
) -> Result<OpenedStream, StreamError> {
    let DialTarget::Endpoint { endpoint, .. } = target else { return Err(StreamError::NoAddress) };
    let mut severed = shared.streams.severed.subscribe();
    let severed = async { while severed.recv().await != Ok(*endpoint) {} };
    tokio::select! {
        biased;
        // Fail early, so that the caller has time to try the peer's new instance.
        () = severed => Err(StreamError::Unreachable("it stopped or was restarted".into())),
        opened = open_pooled(shared, target, header) => opened,
    }
}

async fn open_pooled(
    shared: &Arc<Shared>,
    target: &DialTarget,
    header: &StreamHeader,
) -> Result<OpenedStream, StreamError> {
    let (connection, pooled) = connection(shared, target).await?;
    let before = packets_received(&connection);
    match send_header(&connection, header).await {
        Err(StreamError::Broken(reason)) if pooled && is_dead(&connection, before) => {
            // The pooled connection was dead, so retry on a new one.
            debug!(error = reason, "a pooled connection was replaced");
            spans::close(&connection, RESET_REFUSED, "replaced");
            let (fresh, _) = self::connection(shared, target).await?;
            send_header(&fresh, header).await
        }
        answer => answer,
    }
}

async fn connection(
    shared: &Arc<Shared>,
    target: &DialTarget,
) -> Result<(Connection, bool), StreamError> {
    let DialTarget::Endpoint { endpoint, relays, direct, .. } = target else {
        return Err(StreamError::NoAddress);
    };
    let slot = shared.streams.slot(*endpoint);
    debug!("waiting for a connection to the host");
    let mut held = slot.lock().await;
    if let Some(connection) = held.as_ref().filter(|c| alive(c)) {
        return Ok((connection.clone(), true));
    }
    let reached = dial::reach(shared, *endpoint, Door::Main, relays, direct, ALPN_STREAM);
    let (connection, _) = timeout(limits::STREAM_CONNECT_TIMEOUT, reached)
        .await
        .map_err(|_| StreamError::Unreachable("no answer within 5 s".into()))??;
    register(shared, &connection);
    *held = Some(connection.clone());
    Ok((connection, false))
}

fn packets_received(connection: &Connection) -> u64 {
    connection.stats().udp_rx.datagrams
}

/// Tells a dead connection from a slow peer, whose other streams must keep running.
fn is_dead(connection: &Connection, packets_before: u64) -> bool {
    !alive(connection) || packets_received(connection) == packets_before
}

async fn send_header(
    connection: &Connection,
    header: &StreamHeader,
) -> Result<OpenedStream, StreamError> {
    debug!("waiting for room on the connection");
    // At the peer's stream limit, this waits for another stream to end.
    let before = packets_received(connection);
    let opened = timeout(limits::STREAM_PLACE_TIMEOUT, connection.open_bi()).await;
    let opened = opened.map_err(|_| match is_dead(connection, before) {
        true => StreamError::Broken("no packets received for 5 s".into()),
        false => StreamError::Refused(Refusal::RateLimited),
    })?;
    let (mut send, mut recv) = opened.map_err(|e| StreamError::Broken(e.to_string()))?;
    debug!(
        stream = spans::stream_id(connection, send.id().into()),
        "waiting for the host to accept"
    );
    let asked = async {
        write_frame(&mut send, &homing_base::cbor::encode(header)).await?;
        let protocol = read_reply(&read_frame(&mut recv).await?)?;
        Ok(OpenedStream { send, recv, protocol, connection: connection.clone() })
    };
    match timeout(limits::STREAM_REPLY_TIMEOUT, asked).await {
        Ok(Err(StreamError::Broken(reason))) => {
            let reason = connection.close_reason().map_or(reason, |r| r.to_string());
            Err(StreamError::Broken(reason))
        }
        Ok(answer) => answer,
        Err(_) => Err(StreamError::Broken("no answer within 5 s".into())),
    }
}

/// Accepts streams on an admitted peer's connection until it closes.
pub(crate) async fn serve(shared: Arc<Shared>, connection: Connection) {
    if register(&shared, &connection) > limits::STREAM_CONNECTIONS_MAX {
        // Otherwise a peer could multiply the per-connection limits.
        return spans::close(&connection, RESET_REFUSED, "too many connections");
    }
    let endpoint = remote_of(&connection);
    if !shared.admission.holds(endpoint) {
        // The endpoint was expelled before the connection was registered.
        spans::close(&connection, CLOSE_SEVERED, "trust ended");
    }
    while let Ok(halves) = connection.accept_bi().await {
        let (shared, connection) = (shared.clone(), connection.clone());
        task::spawn(async move { read_header(&shared, endpoint, connection, halves).await });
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
        let peer = || shared.admission.peer_of(endpoint);
        let span = spans::stream(&connection, &send, peer, &header.service);
        span.in_scope(|| debug!("waiting for the access decision"));
        let stream = IncomingStream::new(endpoint, header, connection, (send, recv), span);
        shared.emit(TransportEvent::Stream(stream)).await;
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
fn register(shared: &Arc<Shared>, connection: &Connection) -> usize {
    connection.set_receive_window(limits::STREAMS_WINDOW_BYTES.into());
    task::spawn(monitor(Arc::downgrade(shared), connection.stable_id()));
    let mut live = shared.streams.live();
    live.retain(|_, c| alive(c));
    live.insert(connection.stable_id(), connection.clone());
    live.values().filter(|c| remote_of(c) == remote_of(connection)).count()
}
