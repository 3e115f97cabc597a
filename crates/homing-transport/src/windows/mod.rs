//! Lets windows grow with the path and around stalled readers, under one budget.
//!
//! ```text
//! Switch ──► StreamWindow ──► the stream's own QUIC stream
//!                 └─ Bulk ──► its stripes, once it is fast on a long path
//!                      └────► the window of its connection
//! ```
//! A QUIC stream's window is fixed, so a stream gets a larger one by using several. `sizing` makes
//! the decisions. See `docs/design/paths.md`.

mod budget;
pub(crate) mod bulk;
pub(crate) mod control;
pub(crate) mod limits;
mod sizing;
pub(crate) mod stream;
mod stripes;
pub(crate) mod table;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};

use iroh::endpoint::{Connection, SendStream};

use crate::lanes::Switch;
use crate::shared::Shared;
use crate::{Transport, sharing};
use bulk::Origin;

/// Lets the windows of one transport's streams grow.
#[derive(Debug)]
pub struct WindowAccess(Weak<Shared>);

impl Transport {
    /// Returns what lets the windows of streams grow.
    pub fn window_access(&self) -> WindowAccess {
        WindowAccess(Arc::downgrade(&self.shared))
    }
}

impl WindowAccess {
    /// Sends a packet that the peer has to acknowledge.
    pub fn ping(&self, connection: &Connection) {
        self.0.upgrade().inspect(|shared| shared.windows.ping(connection));
    }

    /// Allows growth for a stream, all of whose bytes must pass through `switch`.
    pub fn allow(&self, switch: &Switch, connection: &Connection, send: &SendStream) {
        let Some(windows) = self.0.upgrade().map(|shared| shared.windows.clone()) else { return };
        let shared = self.0.clone();
        let on_crowded = Box::new(move |connection: &Connection| {
            if let Some(shared) = shared.upgrade() {
                sharing::on_crowded(&shared, connection);
            }
        });
        let id = send.id().into();
        switch.allow_growth(Origin { windows, connection: connection.clone(), id, on_crowded });
    }
}
