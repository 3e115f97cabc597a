//! The pool of connections that carry application streams.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use homing_os::clock;
use homing_types::{InstanceId, Mono};
use iroh::endpoint::{Connection, WeakConnectionHandle};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::activity::acknowledgements;
use crate::doors::remote_of;
use crate::early::{EarlyWindow, Promises};
use crate::stream::CLOSE_SEVERED;
use crate::{pauses, spans};

/// All connections that carry application streams.
#[derive(Default)]
pub(crate) struct Streams {
    endpoints: Mutex<BTreeMap<InstanceId, Entry>>,
    /// Superseded endpoints whose streams may still finish.
    draining: Mutex<BTreeSet<InstanceId>>,
    pub(crate) promises: Promises,
}

/// An endpoint that has a connection, or to which a stream is being opened.
#[derive(Default)]
struct Entry {
    slot: Arc<Slot>,
    leases: usize,
    connections: Vec<Pooled>,
}

struct Pooled {
    connection: Connection,
    /// Fires when new streams no longer take it.
    retired: Arc<Notify>,
    is_retired: bool,
    doubt: Doubt,
}

/// Whether a connection has yet to show that it has outlasted a pause or a long outage.
struct Doubt {
    /// Pauses that ended before this have been dealt with.
    reviewed: Mono,
    /// The count that it has to exceed.
    acknowledgements: Option<u64>,
}

/// What the streams that are being opened to one endpoint share.
#[derive(Default)]
pub(crate) struct Slot {
    /// The connection for new streams.
    outgoing: Mutex<Option<WeakConnectionHandle>>,
    /// Fires when there is a new one.
    connected: Notify,
    /// Held by the one stream that dials.
    pub(crate) dialling: tokio::sync::Mutex<()>,
    /// Fires when the endpoint is severed or has stopped.
    pub(crate) gone: Notify,
    pub(crate) early: Mutex<EarlyWindow>,
}

/// Keeps a slot in the pool.
pub(crate) struct Lease<'a> {
    pub(crate) slot: Arc<Slot>,
    streams: &'a Streams,
    endpoint: InstanceId,
}

impl Streams {
    /// Closes every connection with these endpoints.
    pub(crate) fn sever(&self, endpoints: &[InstanceId]) {
        for endpoint in endpoints {
            self.draining().remove(endpoint);
            self.abort_openings(*endpoint);
            for connection in self.connections_with(*endpoint) {
                spans::close(&connection, CLOSE_SEVERED, "trust ended");
            }
        }
    }

    /// Fails the streams that are being opened to an endpoint.
    pub(crate) fn abort_openings(&self, endpoint: InstanceId) {
        if let Some(entry) = self.endpoints.lock().get(&endpoint) {
            entry.slot.gone.notify_waiters();
        }
    }

    /// Drops every connection.
    pub(crate) fn forget_all(&self) {
        self.endpoints.lock().clear();
    }

    pub(crate) fn lease(&self, endpoint: InstanceId) -> Lease<'_> {
        let mut endpoints = self.endpoints.lock();
        let entry = endpoints.entry(endpoint).or_default();
        entry.leases += 1;
        Lease { slot: entry.slot.clone(), streams: self, endpoint }
    }

    /// Adds a connection, and returns how many its endpoint has.
    pub(crate) fn insert(&self, connection: &Connection, retired: Arc<Notify>) -> usize {
        let mut endpoints = self.endpoints.lock();
        let entry = endpoints.entry(remote_of(connection)).or_default();
        entry.connections.retain(|it| alive(&it.connection));
        let doubt = Doubt { reviewed: clock::since_boot(), acknowledgements: None };
        let connection = connection.clone();
        entry.connections.push(Pooled { connection, retired, is_retired: false, doubt });
        entry.connections.len()
    }

    /// Returns the open connections with an endpoint, and forgets those that have closed.
    pub(crate) fn connections_with(&self, endpoint: InstanceId) -> Vec<Connection> {
        let mut endpoints = self.endpoints.lock();
        let Some(entry) = endpoints.get_mut(&endpoint) else { return Vec::new() };
        entry.connections.retain(|it| alive(&it.connection));
        let open = entry.connections.iter().map(|it| it.connection.clone()).collect();
        if entry.is_unused() {
            endpoints.remove(&endpoint);
        }
        open
    }

    /// Closes a connection if only the pool holds it, and no stream is being opened.
    ///
    /// QUIC closes a connection with its last handle, and every stream is one. So the pool lets go
    /// for a moment, in which its lock keeps new streams away.
    pub(crate) fn close_if_unused(&self, endpoint: InstanceId, id: usize) {
        let mut endpoints = self.endpoints.lock();
        if let Some(entry) = endpoints.get_mut(&endpoint).filter(|entry| entry.leases == 0)
            && let Some(index) =
                entry.connections.iter().position(|it| it.connection.stable_id() == id)
        {
            let Pooled { connection, retired, is_retired, doubt } =
                entry.connections.swap_remove(index);
            let weak = connection.weak_handle();
            drop(connection);
            entry.connections.extend(weak.upgrade().map(|connection| Pooled {
                connection,
                retired,
                is_retired,
                doubt,
            }));
        }
    }

    /// Makes new streams dial another connection. This one lasts as long as its open streams.
    pub(crate) fn retire(&self, connection: &Connection) {
        let is_same = |other: &Connection| other.stable_id() == connection.stable_id();
        let mut endpoints = self.endpoints.lock();
        let Some(entry) = endpoints.get_mut(&remote_of(connection)) else { return };
        if let Some(pooled) = entry.connections.iter_mut().find(|it| is_same(&it.connection)) {
            let mut outgoing = entry.slot.outgoing.lock();
            outgoing.take_if(|held| held.upgrade().is_some_and(|it| is_same(&it)));
            pooled.is_retired = true;
            pooled.retired.notify_one();
        }
    }

    /// Keeps new work off a connection until its next acknowledgement.
    pub(crate) fn doubt(&self, connection: &Connection) {
        self.with_pooled(connection, Pooled::raise_doubt);
    }

    /// Returns whether an open connection is retired, or has had no acknowledgement since a doubt or
    /// a pause.
    pub(crate) fn is_doubted(&self, connection: &Connection) -> bool {
        self.with_pooled(connection, Pooled::is_doubted).unwrap_or(false)
    }

    fn with_pooled<T>(&self, connection: &Connection, act: fn(&mut Pooled) -> T) -> Option<T> {
        let mut endpoints = self.endpoints.lock();
        let mut all = endpoints.get_mut(&remote_of(connection))?.connections.iter_mut();
        all.find(|it| it.connection.stable_id() == connection.stable_id()).map(act)
    }

    pub(crate) fn draining(&self) -> parking_lot::MutexGuard<'_, BTreeSet<InstanceId>> {
        self.draining.lock()
    }
}

impl Pooled {
    fn raise_doubt(&mut self) {
        let acknowledgements = Some(acknowledgements(&self.connection));
        self.doubt = Doubt { reviewed: clock::since_boot(), acknowledgements };
    }

    fn is_doubted(&mut self) -> bool {
        // A call can be the first thing that runs after a pause.
        if pauses::check().ended > self.doubt.reviewed {
            self.raise_doubt();
        }
        self.doubt.acknowledgements.take_if(|count| acknowledgements(&self.connection) > *count);
        self.is_retired || self.doubt.acknowledgements.is_some()
    }
}

impl Slot {
    /// Returns the connection for new streams, if it is open.
    pub(crate) fn connection(&self) -> Option<Connection> {
        self.outgoing.lock().as_ref()?.upgrade().filter(alive)
    }

    /// Waits until there is a connection for new streams.
    pub(crate) async fn until_connected(&self) -> Connection {
        loop {
            let connected = self.connected.notified();
            if let Some(connection) = self.connection() {
                return connection;
            }
            connected.await;
        }
    }

    /// Makes new streams take this connection, and wakes those that wait.
    pub(crate) fn fill(&self, connection: &Connection) {
        *self.outgoing.lock() = Some(connection.weak_handle());
        self.connected.notify_waiters();
    }

    /// Returns whether new streams take this connection.
    pub(crate) fn holds(&self, connection: &Connection) -> bool {
        self.connection().is_some_and(|it| it.stable_id() == connection.stable_id())
    }
}

impl Entry {
    fn is_unused(&self) -> bool {
        self.leases == 0 && self.connections.is_empty()
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let mut endpoints = self.streams.endpoints.lock();
        let Some(entry) = endpoints.get_mut(&self.endpoint) else { return };
        entry.leases = entry.leases.saturating_sub(1);
        if entry.is_unused() {
            endpoints.remove(&self.endpoint);
        }
    }
}

pub(crate) fn alive(connection: &Connection) -> bool {
    connection.close_reason().is_none()
}
