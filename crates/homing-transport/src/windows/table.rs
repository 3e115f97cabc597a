//! The budget, and the windows of connections that draw on it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use iroh::endpoint::{Connection, WeakConnectionHandle};
use parking_lot::Mutex;

use super::budget::{Budget, Purpose};
use super::bulk::Bulk;
use super::sizing::ConnectionWindow;
use crate::activity;
use crate::limits::STREAMS_WINDOW_BYTES;

/// The windows of one transport.
#[derive(Default)]
pub(crate) struct Windows {
    pub(super) budget: Budget,
    /// The connections that have carried a bulk stream, by their IDs.
    connections: Mutex<BTreeMap<usize, Entry>>,
    /// The streams whose openers may ask for stripes, by the IDs of connection and stream.
    pub(super) hosted: Mutex<BTreeMap<(usize, u64), Weak<Bulk>>>,
}

struct Entry {
    connection: WeakConnectionHandle,
    window: Arc<Mutex<ConnectionWindow>>,
}

impl Entry {
    /// Returns whether the connection exists. Otherwise a new one may have its ID.
    fn is_live(&self) -> bool {
        self.connection.upgrade().is_some()
    }
}

impl Windows {
    /// Pings on a connection that carries streams, and leaves its window as it is.
    pub(crate) fn ping(&self, connection: &Connection) {
        let connections = self.connections.lock();
        let entry = connections.get(&connection.stable_id()).filter(|entry| entry.is_live());
        let window = entry.map(|entry| entry.window.lock());
        activity::ping(connection, window.as_ref().map_or(STREAMS_WINDOW_BYTES, |it| it.bytes()));
    }

    pub(super) fn of(&self, connection: &Connection) -> Arc<Mutex<ConnectionWindow>> {
        let mut connections = self.connections.lock();
        if let Some(entry) = connections.get(&connection.stable_id()).filter(|it| it.is_live()) {
            return entry.window.clone();
        }
        connections.retain(|_, entry| entry.is_live());
        let window =
            Arc::new(Mutex::new(ConnectionWindow::new(self.budget.share(Purpose::Stalls))));
        let entry = Entry { connection: connection.weak_handle(), window: window.clone() };
        connections.insert(connection.stable_id(), entry);
        window
    }
}
