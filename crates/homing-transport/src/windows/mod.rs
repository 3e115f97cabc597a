//! Lets windows grow with the path and around stalled readers, under one budget.
//!
//! ```text
//! Switch ──► StreamWindow ──► the stream's own QUIC stream
//!                 └─ Bulk ──► its stripes, once it is fast on a long path
//!                      └────► the window of its connection
//! ```
//! A QUIC stream's window is fixed, so a stream gets a larger one by using several. `sizing` makes
//! the decisions. See `docs/design/windows.md`.

mod budget;
mod bulk;
pub(crate) mod control;
pub(crate) mod limits;
mod sizing;
pub(crate) mod stream;
mod stripes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use iroh::endpoint::{Connection, SendStream, WeakConnectionHandle};
use parking_lot::Mutex;

use crate::lanes::Switch;
use crate::limits::STREAMS_WINDOW_BYTES;
use crate::shared::Shared;
use crate::{Transport, activity};
use budget::Budget;
use bulk::Bulk;
use sizing::ConnectionWindow;
use stream::Origin;

pub use budget::{Purpose, Share};

/// The windows of one transport.
#[derive(Default)]
pub(crate) struct Windows {
    budget: Budget,
    /// The connections that have carried a bulk stream, by their IDs.
    connections: Mutex<BTreeMap<usize, Entry>>,
    /// The streams whose openers may ask for stripes, by the IDs of connection and stream.
    hosted: Mutex<BTreeMap<(usize, u64), Weak<Bulk>>>,
}

struct Entry {
    connection: WeakConnectionHandle,
    window: Arc<Mutex<ConnectionWindow>>,
}

/// Lets the windows of one transport's streams grow.
#[derive(Debug)]
pub struct WindowAccess(Weak<Shared>);

impl Transport {
    /// Returns what lets the windows of streams grow.
    #[doc(hidden)]
    pub fn window_access(&self) -> WindowAccess {
        WindowAccess(Arc::downgrade(&self.shared))
    }

    /// Returns an empty share of the budget, for the windows of a protocol inside a stream.
    #[doc(hidden)]
    pub fn window_share(&self, purpose: Purpose) -> Share {
        self.shared.windows.budget.share(purpose)
    }
}

impl WindowAccess {
    /// Allows growth for a stream, all of whose bytes must pass through `switch`.
    pub fn allow(&self, switch: &Switch, connection: &Connection, send: &SendStream) {
        let id = send.id().into();
        switch.allow_growth(Origin { shared: self.0.clone(), connection: connection.clone(), id });
    }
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

    fn of(&self, connection: &Connection) -> Arc<Mutex<ConnectionWindow>> {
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
