//! Mesh links: the first stream of a QUIC connection each, framed as `length u32 BE ‖ CBOR`.
//!
//! A reader task reports the link, its messages and its end, in that order. A writer task drains a
//! bounded queue and flushes it before closing. An oversized frame closes the link.
//!
//! A duplicate is closed while both sides may still be sending on it. So each side goes on reading
//! until the other has finished, and no message is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use homing_core::io::{DialId, Door, Input, LinkId, LinkUp};
use homing_core::message::{ByeReason, Message};
use homing_os::task;
use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::{InstanceId, Mono};
use iroh::endpoint::{Connection, PathEvent, RecvStream, SendStream};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tracing::{Span, debug};

use crate::activity::PendingAnswer;
use crate::detour::entry::is_direct;
use crate::doors::remote_of;
use crate::limits::{CLOSE_TIMEOUT, DUPLICATE_CLOSE_TIMEOUT, LINK_QUEUE_MESSAGES_MAX};
use crate::link_handle::LinkHandle;
use crate::shared::Shared;
use crate::tasks::Tasks;
use crate::types::TransportEvent;
use crate::{in_use, spans};

/// All open links.
#[derive(Default)]
pub(crate) struct Links {
    table: Mutex<BTreeMap<LinkId, Link>>,
    by_endpoint: Mutex<BTreeSet<(InstanceId, LinkId)>>,
    /// The remote addresses of the links that use a direct path.
    direct: Mutex<BTreeMap<LinkId, SocketAddr>>,
    next: AtomicU64,
    tasks: Tasks,
    bytes: Mutex<MessageBytes>,
}

/// Bytes of mesh messages since the start, by kind, without their length prefix.
#[derive(Clone, Debug, Default)]
pub struct MessageBytes {
    /// Bytes received from peers.
    pub received: BTreeMap<&'static str, u64>,
    /// Bytes sent to peers.
    pub sent: BTreeMap<&'static str, u64>,
}

struct Link {
    handle: LinkHandle,
    /// Whether the core has been told that streams crowd it.
    is_crowded: bool,
    door: Door,
    queue: mpsc::Sender<Job>,
    answer: Arc<PendingAnswer>,
}

enum Job {
    Send(Vec<u8>),
    Close(ByeReason),
}

/// A connection that is about to become a link.
pub(crate) struct NewLink {
    pub(crate) connection: Connection,
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    pub(crate) dial: Option<DialId>,
    pub(crate) door: Door,
    /// Dropped once the peer has answered our `Hello`.
    pub(crate) greeting: Option<oneshot::Sender<()>>,
}

impl Links {
    /// Registers a connection as a link and starts its tasks.
    pub(crate) fn start(&self, shared: &Arc<Shared>, new: NewLink) {
        let link = LinkId(self.next.fetch_add(1, Ordering::Relaxed));
        let (queue, jobs) = mpsc::channel(LINK_QUEUE_MESSAGES_MAX);
        let NewLink { connection, send, recv, dial, door, greeting } = new;
        let remote = remote_of(&connection);
        let answer = Arc::new(PendingAnswer::default());
        let handle = LinkHandle::new(connection.clone());
        // Its messages go before the bytes of application streams.
        send.set_priority(1).ok();
        let entry =
            Link { handle: handle.clone(), is_crowded: false, door, queue, answer: answer.clone() };
        self.table().insert(link, entry);
        self.by_endpoint.lock().insert((remote, link));
        self.tasks.spawn(write(handle.clone(), send, jobs));
        self.tasks.spawn(follow_path(shared.clone(), link, door, connection.path_events()));
        let address = in_use::direct_address(&connection);
        let up = LinkUp { link, dial, remote, door, address };
        let span = spans::link(link, &connection);
        let reading = read(shared.clone(), up, handle, recv, answer, greeting, span.clone());
        self.tasks.spawn(task::in_span(span, reading.boxed()));
    }

    /// Queues a message; see [`crate::Transport::send`].
    pub(crate) fn send(&self, link: LinkId, message: &Message) {
        let bytes = message.encode();
        if bytes.len() > MESSAGE_BYTES_MAX {
            tracing::warn!(bytes = bytes.len(), "dropped an oversized mesh message");
            return;
        }
        *self.counted().sent.entry(message.kind()).or_default() += bytes.len() as u64;
        let mut frame = Vec::with_capacity(bytes.len() + 4);
        frame.extend((bytes.len() as u32).to_be_bytes());
        frame.extend(bytes);
        if matches!(message, Message::Hello(_) | Message::Ping(_))
            && let Some(link) = self.table().get(&link)
        {
            link.answer.on_question(&link.handle.connection);
        }
        self.queue(link, Job::Send(frame));
    }

    /// Returns the byte counts by message kind.
    pub(crate) fn bytes(&self) -> MessageBytes {
        self.counted().clone()
    }

    fn counted(&self) -> parking_lot::MutexGuard<'_, MessageBytes> {
        self.bytes.lock()
    }

    /// Closes a link after flushing its queue; see [`crate::Transport::close_link`].
    pub(crate) fn close(&self, link: LinkId, reason: ByeReason) {
        let Some(handle) = self.handle(link) else { return };
        self.queue(link, Job::Close(reason));

        // Otherwise a peer that stops reading would block the close forever.
        let is_duplicate = reason == ByeReason::Duplicate;
        let limit = if is_duplicate { DUPLICATE_CLOSE_TIMEOUT } else { CLOSE_TIMEOUT };
        self.tasks.spawn(async move {
            if tokio::time::timeout(limit, handle.ended()).await.is_err() {
                handle.end(reason);
            }
        });
    }

    /// Returns whether a link to this endpoint is up.
    pub(crate) fn reaches(&self, endpoint: InstanceId) -> bool {
        !self.ids_with(endpoint).is_empty()
    }

    /// Returns whether a link of the main door has no direct path.
    pub(crate) fn seeks_direct_path(&self) -> bool {
        let table = self.table();
        let mut main = table.values().filter(|link| link.door == Door::Main);
        main.any(|link| !has_direct_path(&link.handle.connection))
    }

    /// Returns the remote address of any direct path that a link uses.
    pub(crate) fn any_direct_address(&self) -> Option<SocketAddr> {
        self.direct.lock().values().next().copied()
    }

    fn note_path(&self, link: LinkId, direct: Option<SocketAddr>) {
        // The table stays locked, so that a link that has just ended is not entered again.
        let table = self.table();
        match direct.filter(|_| table.contains_key(&link)) {
            Some(address) => self.direct.lock().insert(link, address),
            None => self.direct.lock().remove(&link),
        };
    }

    /// Returns when the latest message arrived on any open link.
    pub(crate) fn heard_at(&self) -> Option<Mono> {
        self.table().values().map(|link| link.handle.heard_at()).max()
    }

    /// Ends every link with an endpoint at once.
    pub(crate) fn cut(&self, endpoint: InstanceId) {
        for handle in self.ids_with(endpoint).into_iter().filter_map(|link| self.handle(link)) {
            handle.end(ByeReason::Idle);
        }
    }

    /// Closes all links and waits up to 1.5 s for them to end.
    pub(crate) async fn close_all(&self, reason: ByeReason) {
        let all: Vec<_> = self.table().iter().map(|(l, s)| (*l, s.handle.clone())).collect();
        for (link, _) in &all {
            self.close(*link, reason);
        }
        let gone = futures_util::future::join_all(all.iter().map(|(_, handle)| handle.ended()));
        if tokio::time::timeout(CLOSE_TIMEOUT * 3 / 2, gone).await.is_err() {
            debug!("some links did not close in time");
        }
    }

    /// Drops the handles of all closed connections.
    pub(crate) fn forget_all(&self) {
        self.table().clear();
        self.by_endpoint.lock().clear();
    }

    /// Returns the link on a connection, the first time that streams crowd it.
    pub(crate) fn mark_crowded(&self, connection: &Connection) -> Option<LinkId> {
        let ids = self.ids_with(remote_of(connection));
        let mut table = self.table();
        ids.into_iter().find(|id| {
            let link = table.get_mut(id).filter(|link| link.handle.is_on(connection));
            link.is_some_and(|link| !std::mem::replace(&mut link.is_crowded, true))
        })
    }

    pub(crate) fn handle(&self, link: LinkId) -> Option<LinkHandle> {
        self.table().get(&link).map(|l| l.handle.clone())
    }

    pub(crate) fn connection(&self, link: LinkId) -> Option<Connection> {
        self.table().get(&link).map(|l| l.handle.connection.clone())
    }

    pub(crate) fn connections(&self) -> Vec<Connection> {
        self.table().values().map(|l| l.handle.connection.clone()).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.table().len()
    }

    /// Returns the links with an endpoint.
    pub(crate) fn ids_with(&self, endpoint: InstanceId) -> Vec<LinkId> {
        let theirs = (endpoint, LinkId(0))..=(endpoint, LinkId(u64::MAX));
        self.by_endpoint.lock().range(theirs).map(|(_, link)| *link).collect()
    }

    pub(crate) fn connections_with(&self, endpoint: InstanceId) -> Vec<Connection> {
        self.ids_with(endpoint).into_iter().filter_map(|link| self.connection(link)).collect()
    }

    fn queue(&self, link: LinkId, job: Job) {
        let table = self.table();
        let Some(link) = table.get(&link) else { return };
        if let Err(TrySendError::Full(job)) = link.queue.try_send(job) {
            let reason = match job {
                Job::Send(_) => ByeReason::Overload,
                Job::Close(reason) => reason,
            };
            link.handle.end(reason);
        }
    }

    fn table(&self) -> parking_lot::MutexGuard<'_, BTreeMap<LinkId, Link>> {
        self.table.lock()
    }
}

async fn read(
    shared: Arc<Shared>,
    up: LinkUp,
    handle: LinkHandle,
    mut recv: RecvStream,
    answer: Arc<PendingAnswer>,
    mut greeting: Option<oneshot::Sender<()>>,
    span: Span,
) {
    let link = up.link;
    let connection = &handle.connection;
    let record_peer = || {
        if !span.is_disabled()
            && let Some(peer) = shared.admission.peer_of(up.remote)
        {
            span.record("peer", peer.fmt_short());
        }
    };
    record_peer();
    debug!(door = ?up.door, attempt = up.dial.map(|dial| dial.0), "link up");
    let mut listening = shared.emit(TransportEvent::Input(Input::LinkUp(up))).await;
    let mut end = String::from("the peer finished");
    let mut is_duplicate = false;
    while listening {
        let next = tokio::select! {
            biased;
            () = handle.ended_here() => Err(FrameError::Broken("closed".into())),
            next = frame(&mut recv) => next,
            never = report_slow_answers(&shared, link, connection, &answer) => match never {},
        };
        answer.clear();
        let input = match next {
            Ok(Some(bytes)) => match Message::decode(&bytes) {
                Ok(message) => {
                    handle.on_message();
                    is_duplicate = message == Message::Bye(ByeReason::Duplicate);
                    // A peer sends these before it has heard from us.
                    let is_unprompted =
                        matches!(message, Message::Hello(_) | Message::Candidates(_));
                    greeting.take_if(|_| !is_unprompted);
                    if let Some(pace) = pace_in(&message) {
                        shared.detours.on_pace(connection.remote_id(), pace);
                    }
                    let count = bytes.len() as u64;
                    *shared.links.counted().received.entry(message.kind()).or_default() += count;
                    Input::Message { link, message: Box::new(message) }
                }
                Err(error) => {
                    debug!(%error, "undecodable message");
                    Input::Garbage { link }
                }
            },
            Ok(None) => break,
            Err(FrameError::TooLong) => {
                shared.emit(TransportEvent::Input(Input::Garbage { link })).await;
                handle.end(ByeReason::Protocol);
                end = "the peer sent an oversized message".into();
                break;
            }
            Err(FrameError::Broken(reason)) => {
                end = connection.close_reason().map_or(reason, |r| r.to_string());
                break;
            }
        };
        listening = shared.emit(TransportEvent::Input(input)).await;
    }

    // The peer is waiting for what the core sent before it read that `Bye`.
    handle.on_read_to_end();
    if is_duplicate {
        tokio::time::timeout(DUPLICATE_CLOSE_TIMEOUT, handle.ended()).await.ok();
    }

    record_peer();
    debug!(reason = end, "link down");
    shared.links.table().remove(&link);
    shared.links.note_path(link, None);
    shared.links.by_endpoint.lock().remove(&(up.remote, link));
    handle.end(ByeReason::Idle);
    drop(recv);
    shared.emit(TransportEvent::Input(Input::LinkDown { link, reason: end })).await;
    handle.release(&shared.admission, &shared.streams).await;
}

/// Returns the pause between probes that a message asks for. Only a peer with a crowd names one.
fn pace_in(message: &Message) -> Option<Duration> {
    let millis = match message {
        Message::Hello(hello) => hello.pace?,
        Message::Pace(millis) => *millis,
        _ => return None,
    };
    Some(Duration::from_millis(millis.into()))
}

/// Tells the core whenever the peer is late with an answer, although it is there.
async fn report_slow_answers(
    shared: &Shared,
    link: LinkId,
    connection: &Connection,
    answer: &PendingAnswer,
) -> ! {
    loop {
        answer.until_slow(connection).await;
        shared.emit(TransportEvent::Input(Input::LinkAlive { link })).await;
    }
}

enum FrameError {
    TooLong,
    Broken(String),
}

/// Reads the next frame, or `None` when the peer ended the stream between two frames.
async fn frame(recv: &mut RecvStream) -> Result<Option<Vec<u8>>, FrameError> {
    use iroh::endpoint::ReadExactError;
    let mut length = [0; 4];
    match recv.read_exact(&mut length).await {
        Ok(()) => {}
        Err(ReadExactError::FinishedEarly(0)) => return Ok(None),
        Err(error) => return Err(FrameError::Broken(error.to_string())),
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(FrameError::TooLong);
    }
    let mut bytes = vec![0; length];
    recv.read_exact(&mut bytes).await.map_err(|e| FrameError::Broken(e.to_string()))?;
    Ok(Some(bytes))
}

async fn write(handle: LinkHandle, mut send: SendStream, jobs: mpsc::Receiver<Job>) {
    let flushed = async {
        let reason = write_jobs(&mut send, jobs).await?;
        if send.finish().is_ok() {
            let arrived = send.stopped().await;
            tracing::trace!(arrived = arrived.is_ok(), "link closing");
        }
        if reason == ByeReason::Duplicate {
            handle.read_to_end().await;
        }
        Some(reason)
    };
    tokio::select! {
        Some(reason) = flushed => handle.end(reason),
        () = handle.ended() => {}
    }
}

/// Writes frames until the stream breaks, or until a close whose reason it returns.
async fn write_jobs(send: &mut SendStream, mut jobs: mpsc::Receiver<Job>) -> Option<ByeReason> {
    loop {
        let mut bytes = match jobs.recv().await? {
            Job::Send(bytes) => bytes,
            Job::Close(reason) => return Some(reason),
        };
        let close = gather(&mut bytes, &mut jobs);
        send.write_all(&bytes).await.ok()?;
        if close.is_some() {
            return close;
        }
    }
}

/// Batches queued frames into one write. Returns the reason if a close was queued after them.
fn gather(bytes: &mut Vec<u8>, jobs: &mut mpsc::Receiver<Job>) -> Option<ByeReason> {
    while bytes.len() < MESSAGE_BYTES_MAX {
        match jobs.try_recv() {
            Ok(Job::Send(more)) => bytes.extend(more),
            Ok(Job::Close(reason)) => return Some(reason),
            Err(_) => return None,
        }
    }
    None
}

fn has_direct_path(connection: &Connection) -> bool {
    connection.paths().iter().any(|path| is_direct(connection, &path))
}

async fn follow_path(
    shared: Arc<Shared>,
    link: LinkId,
    door: Door,
    mut events: impl futures_util::Stream<Item = PathEvent> + Unpin,
) {
    while let Some(connection) = shared.links.connection(link) {
        shared.links.note_path(link, in_use::direct_address(&connection));
        // Hole punching needs a fresh external address.
        if door == Door::Main && !has_direct_path(&connection) {
            shared.main_used.notify_one();
        }
        // A handle that outlasted the link would keep a shared connection open for ever.
        drop(connection);
        if events.next().await.is_none() {
            return;
        }
        // If the queue is full, only the notification is lost; `path` stays accurate.
        shared.events.try_send(TransportEvent::PathChanged { link }).ok();
    }
}
