//! Tracks listeners, open application streams and the outcomes of closed ones.
//!
//! ```text
//! peer ──stream header──► transport ──► on_incoming ──Authorize──► core ──► the service's Listener
//!                                            │ refused: NotTrusted · ScopeDenied · NoSuchService
//!                                            └ before the application sees a byte
//! ```
//! Trust is checked before the service is looked up, so untrusted nodes cannot discover services.
//! The core's `Sever` resets all of a peer's streams, and `Confine` resets those outside a changed
//! grant. While the agent drains, new streams to users' services are refused, unless they continue
//! its work.

mod admission;
mod bytes;
mod carry;
mod console;
mod drain;
mod ending;
mod entry;
mod evidence;
mod failure;
mod handling;
mod listener;
mod outcomes;
mod peer_timeout;
mod peers;
mod permits;
mod raw;
mod records;
pub mod reported;
pub mod survey;
#[cfg(test)]
mod tests;
mod traffic;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use homing_api::ApiError;
use homing_api::calls::Direction;
use homing_api::streams::Protocol;
use homing_call_log::CallLog;
use homing_control::agent::AgentHandle;
use homing_control::problem;
use homing_os::opaque::Opaque;
use homing_transport::lanes::{LaneAccess, Switch};
use homing_transport::queries::receipts::{Receipts, Registration};
use homing_transport::reset::ResetCause;
use homing_transport::windows::WindowAccess;
use homing_transport::{OpenedStream, spans};
use homing_types::permit::Backend;
use homing_types::{InstanceId, Mono, NodeId, Scope, Service};
use iroh::endpoint::{Connection, RecvStream, SendStream};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tracing::Span;

use crate::calls::{DatedParty, OutcomeSink, Rates, SharedLedger, StreamWork, Unfinished};
use entry::{Entry, StreamLoad};
use outcomes::{Outcome, Outcomes};
use peers::PeerStreams;
use turns::Turns;

pub use crate::activity::Activity;
pub use crate::activity::RunningRequest;
pub use carry::LocalKind;
pub(crate) use ending::gone;
pub use listener::Group;
pub use listener::Listener;
pub use outcomes::OUTCOMES_MAX;

/// The accept queue per listener, sized for a burst of 1,000 streams. Further ones wait for room.
pub const BACKLOG_MAX: usize = 1_024;

/// One open application stream. Read from `recv`, write to `send`; both are QUIC stream halves.
#[derive(Debug)]
pub struct Stream {
    /// The sending half. `finish()` signals end of file.
    pub send: SendStream,
    /// The receiving half.
    pub recv: RecvStream,
    open: OpenStream,
    connection: Connection,
    switch: Arc<Switch>,
    is_for_tag: bool,
    /// Dropped after `open`, which reports a break to it.
    lease: Opaque<Mutex<Option<Arc<dyn OutcomeSink>>>>,
}

impl Stream {
    /// Returns the ID used by the local API.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.open.entry.id
    }

    /// Returns the authenticated peer.
    #[must_use]
    pub fn peer(&self) -> NodeId {
        self.open.entry.peer
    }

    /// Returns the peer's endpoint key.
    pub fn endpoint(&self) -> InstanceId {
        self.open.entry.endpoint
    }

    /// Returns the service that the stream was opened for.
    #[must_use]
    pub fn service(&self) -> &Service {
        &self.open.entry.service
    }

    /// Returns the service's protocol.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        self.open.entry.protocol
    }

    /// Returns whether the caller of an incoming stream can turn to another member of a tag.
    #[must_use]
    pub fn is_for_tag(&self) -> bool {
        self.is_for_tag
    }

    /// Returns the stream's span in the log, for the task that serves it.
    pub fn span(&self) -> Span {
        self.open.entry.calls.span.clone()
    }

    /// Returns the underlying connection, for sending datagrams.
    pub fn connection(&self) -> Connection {
        self.connection.clone()
    }

    /// Lets the stream use a TCP lane or stripes while it is busy. No byte may ever pass through
    /// `send` or `recv` directly, so an embedder's streams have neither.
    pub fn allow_lanes(&self) {
        self.open.entry.ending.is_counted.store(true, Ordering::Relaxed);
        let Some(streams) = self.open.streams.upgrade() else { return };
        if let Some(windows) = streams.windows.get() {
            windows.allow(&self.switch, &self.connection, &self.send);
        }
        // Lanes meet at the main door, which the agent's calls to itself do not use.
        if let Some(lanes) = streams.lanes.get().filter(|_| self.peer() != streams.agent.node_id) {
            let is_hosted = self.open.entry.incoming;
            lanes.allow(&self.switch, &self.connection, &self.send, is_hosted, self.span());
        }
    }

    /// Adds sent datagrams to the stream's byte count.
    pub fn note_sent(&self, bytes: usize) {
        self.open.entry.on_sent(bytes);
    }

    /// Adds received datagrams to the stream's byte count.
    pub fn note_received(&self, bytes: usize) {
        self.open.entry.on_received(bytes);
    }

    /// Resolves after the stream has been idle for between one and two times `idle`.
    pub fn idle_for(&self, idle: Duration) -> impl Future<Output = ()> + Send + use<> {
        let entry = self.open.entry.clone();
        async move { entry.idle_for(idle).await }
    }

    /// Resolves once the stream has been dropped.
    pub fn dropped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut severed = self.open.entry.severed.subscribe();
        async move { while severed.changed().await.is_ok() {} }
    }

    /// Resolves when trust ends or the grant stops covering the service, unless the stream is
    /// dropped first.
    ///
    /// [`Stream::carry`] handles this itself. Other users must drop the stream when it resolves,
    /// because a narrowed grant does not break the halves automatically.
    pub fn severed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut severed = self.open.entry.severed.subscribe();
        async move {
            if severed.wait_for(|severed| *severed).await.is_err() {
                std::future::pending().await
            }
        }
    }
}

/// Marks the stream as ended when dropped.
#[derive(Debug)]
struct OpenStream {
    entry: Arc<Entry>,
    streams: Weak<Streams>,
    _receipts: Option<Registration>,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        if let Some(streams) = self.streams.upgrade() {
            streams.on_end(&self.entry);
        }
    }
}

/// Stream counters since startup.
#[derive(Debug, Default)]
pub struct StreamCounts {
    /// Streams that this agent opened to peers.
    pub opened: AtomicU64,
    /// Inbound streams that were admitted.
    pub accepted: AtomicU64,
    /// Inbound streams that were turned away.
    pub refused: AtomicU64,
    /// Open streams that were cut because the peer lost its access.
    pub severed: AtomicU64,
    /// Requests that the gateway has begun to handle.
    pub gateway_requests: AtomicU64,
    /// Failures of the gateway to connect to a peer.
    pub gateway_unconnected: AtomicU64,
}

#[derive(Debug, Default)]
struct Tables {
    listeners: BTreeMap<Service, listener::Queues>,
    /// The services whose program has ended, and until when it is expected back.
    restarting: BTreeMap<Service, Mono>,
    turns: Turns,
    console: Option<mpsc::Sender<Stream>>,
    open: BTreeMap<u64, Arc<Entry>>,
    peers: PeerStreams,
    ended: Outcomes,
    /// Closed streams whose last bytes the peer has not acknowledged yet.
    undelivered: BTreeMap<u64, StreamLoad>,
    /// The work of MCP and A2A, by service and by whether it has come in.
    ledgers: BTreeMap<(Service, bool), SharedLedger>,
    drain_began: Mono,
    /// Whether a stop has no work left that a new stream could continue.
    is_closed: bool,
    /// The running HTTP requests of local programs, numbered like streams.
    calls: BTreeSet<u64>,
    /// The current scopes of peers whose grant has changed.
    scopes: BTreeMap<NodeId, Scope>,
    /// Whether attestation has been enforced in this run.
    enforces_evidence: bool,
}

/// All streams of one node.
#[derive(Debug)]
pub struct Streams {
    me: Weak<Streams>,
    agent: AgentHandle,
    tables: Opaque<Mutex<Tables>>,
    next_id: AtomicU64,
    draining: watch::Sender<bool>,
    /// Cloned for each stream that is being accepted, so that a drain does not miss it.
    admitting: Arc<()>,
    /// The totals that the metrics report.
    pub counts: StreamCounts,
    /// The log that records the calls on these streams.
    pub calls: Arc<CallLog>,
    /// Set unless `transport.tcp` is off.
    pub lanes: OnceLock<LaneAccess>,
    /// Lets the windows of streams grow.
    pub windows: OnceLock<WindowAccess>,
    pub(crate) receipts: OnceLock<Receipts>,
    rates: Arc<Rates>,
    pub(crate) unfinished: Arc<Unfinished>,
    /// What is behind each exposed service.
    backends: Mutex<BTreeMap<Service, Backend>>,
    /// How often the core has said that permits have changed.
    permit_changes: AtomicU64,
    /// Wakes one task whenever it says so.
    pub access_changed: Notify,
    /// Signals that a peer has got its first open stream, or lost its last.
    peers_changed: Notify,
    /// Signals that a silent stream has carried bytes.
    resumed: Arc<Notify>,
}

impl Streams {
    /// Creates a table with no streams and no listeners.
    pub fn new(agent: AgentHandle) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            agent,
            tables: Opaque::new(Mutex::default()),
            next_id: AtomicU64::new(first_id()),
            draining: watch::Sender::new(false),
            admitting: Arc::default(),
            counts: StreamCounts::default(),
            calls: Arc::default(),
            lanes: OnceLock::new(),
            windows: OnceLock::new(),
            receipts: OnceLock::new(),
            rates: Arc::default(),
            unfinished: Arc::default(),
            backends: Mutex::default(),
            permit_changes: AtomicU64::new(0),
            access_changed: Notify::new(),
            peers_changed: Notify::new(),
            resumed: Arc::default(),
        })
    }

    /// Returns the protocol that a service's listener announces.
    pub fn protocol_of(&self, service: &Service) -> Option<Protocol> {
        self.tables().listeners.get(service).map(|queues| queues.protocol)
    }

    /// Gives a newly opened stream an ID and enters it in the table.
    pub fn register(
        &self,
        (party, changes): DatedParty,
        service: &Service,
        opened: OpenedStream,
        direction: Direction,
    ) -> Stream {
        let OpenedStream { send, recv, protocol, connection } = opened;
        let peer = party.peer;
        let span = spans::stream(&connection, &send, || Some(peer), service);
        let calls = self.source(party, service, direction, Some(&connection), span);

        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let endpoint = InstanceId(*connection.remote_id().as_bytes());
        let switch = Arc::default();
        let resumed = self.resumed.clone();
        let entry = Entry::new(id, endpoint, protocol, calls, Arc::downgrade(&switch), resumed);
        let entry = Arc::new(entry);

        // The entry is listed and checked under one lock, so that a change of the grant either
        // finds it in the table or is seen here.
        let mut tables = self.tables();
        let ledger = tables.ledger(service, entry.incoming);
        entry.calls.work.get_or_init(|| StreamWork {
            id,
            ledger,
            activity: entry.activity.clone(),
            pushes: self.me.clone(),
        });
        tables.open.insert(entry.id, entry.clone());
        if tables.peers.insert(entry.clone()) {
            self.peers_changed.notify_one();
        }

        // The grant may have changed since the stream was authorised.
        if tables.scopes.get(&peer).is_some_and(|scope| is_outside(&entry, peer, scope)) {
            entry.withdraw(ResetCause::Withdrawn, problem::scope_narrowed(peer, &entry.service));
        }
        self.recheck_permit(&entry, changes);
        if tables.enforces_evidence {
            self.recheck_evidence(entry.clone());
        }
        drop(tables);

        let reader: Weak<Entry> = Arc::downgrade(&entry);
        let receipts = self
            .receipts
            .get()
            .map(|receipts| receipts.register(&connection, send.id().into(), reader));
        let open = OpenStream { entry, streams: self.me.clone(), _receipts: receipts };
        let lease = Opaque::new(Mutex::default());
        Stream { send, recv, open, connection, switch, is_for_tag: false, lease }
    }

    /// Resets all streams with a peer that is no longer trusted.
    pub fn sever(&self, peer: NodeId) {
        let mut tables = self.tables();
        tables.scopes.remove(&peer);
        let entries: Vec<_> = tables.peers.of(Some(peer)).cloned().collect();
        drop(tables);
        for entry in entries {
            self.counts.severed.fetch_add(1, Ordering::Relaxed);
            entry.withdraw(ResetCause::Aborted, problem::trust_ended(peer));
        }
    }

    /// Resets the incoming streams of `peer` that `scope` does not cover.
    pub fn confine(&self, peer: NodeId, scope: Scope) {
        let mut tables = self.tables();
        let outside = tables.peers.of(Some(peer)).filter(|e| is_outside(e, peer, &scope));
        let outside: Vec<_> = outside.cloned().collect();
        tables.scopes.insert(peer, scope);
        drop(tables);
        for entry in outside {
            self.counts.severed.fetch_add(1, Ordering::Relaxed);
            entry.withdraw(ResetCause::Withdrawn, problem::scope_narrowed(peer, &entry.service));
        }
    }

    /// Resets a stream for its local client. Returns whether it was open.
    pub fn abort(&self, id: u64, cause: ResetCause) -> bool {
        let Some(entry) = self.tables().open.get(&id).cloned() else { return false };
        entry.abort(cause, gone());
        true
    }

    /// Resets a stream, sending `cause` to the peer and recording `why` locally.
    pub fn cut(&self, id: u64, cause: ResetCause, why: ApiError) {
        let entry = self.tables().open.get(&id).cloned();
        if let Some(entry) = entry {
            entry.reset(cause, why);
        }
    }

    /// Resets every stream and removes all listeners at shutdown.
    pub fn end_all(&self) {
        let entries: Vec<_> = self.tables().open.values().cloned().collect();
        for entry in entries {
            entry.cut(problem::stopping());
        }
        self.tables().listeners.clear();
    }

    /// Looks up an open or recently closed stream.
    pub fn find(&self, id: u64) -> Option<Outcome> {
        let tables = self.tables();
        let ended = || tables.ended.latest().find(|outcome| outcome.id == id).cloned();
        tables.open.get(&id).map(|entry| entry.outcome()).or_else(ended)
    }

    /// Returns the ID that the next stream will get.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id.load(Ordering::Relaxed)
    }

    fn on_end(&self, entry: &Arc<Entry>) {
        entry.end(Ok(()));
        entry.record_end();
        let mut tables = self.tables();
        if tables.open.remove(&entry.id).is_none() {
            return;
        }
        if tables.peers.remove(entry) {
            self.peers_changed.notify_one();
        }
        tables.ended.push(entry.outcome());
    }

    fn tables(&self) -> parking_lot::MutexGuard<'_, Tables> {
        self.tables.lock()
    }
}

/// Derives the first stream ID from the clock, so that IDs are not reused after a restart unless
/// over 1,024 streams were opened per millisecond. IDs stay below 2^53 for JSON.
fn first_id() -> u64 {
    homing_os::clock::wall().0 << 10
}

/// Returns whether `peer` opened this stream for a service outside `scope`.
fn is_outside(entry: &Entry, peer: NodeId, scope: &Scope) -> bool {
    entry.incoming && entry.peer == peer && !scope.admits(&entry.service)
}
