//! The pool of connections that carry application streams.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use homing_base::InstanceId;
use iroh::endpoint::Connection;
use parking_lot::Mutex;
use tokio::sync::broadcast;

use crate::doors::remote_of;
use crate::spans;
use crate::stream::CLOSE_SEVERED;

pub(crate) type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// All connections on `homing/stream/1`.
pub(crate) struct Streams {
    pub(crate) pool: Mutex<BTreeMap<InstanceId, Slot>>,
    pub(crate) live: Mutex<BTreeMap<usize, Connection>>,
    /// Superseded endpoints whose streams may still finish.
    pub(crate) draining: Mutex<BTreeSet<InstanceId>>,
    /// Notifies pending stream opens when an endpoint is severed.
    pub(crate) severed: broadcast::Sender<InstanceId>,
}

impl Streams {
    /// Closes every connection with these endpoints.
    pub(crate) fn sever(&self, endpoints: &[InstanceId]) {
        for endpoint in endpoints {
            self.draining().remove(endpoint);
            self.severed.send(*endpoint).ok();
        }
        for connection in self.live().values() {
            if endpoints.contains(&remote_of(connection)) {
                spans::close(connection, CLOSE_SEVERED, "trust ended");
            }
        }
    }

    /// Drops every connection.
    pub(crate) fn forget_all(&self) {
        self.pool.lock().clear();
        self.live().clear();
    }

    pub(crate) fn slot(&self, endpoint: InstanceId) -> Slot {
        let mut pool = self.pool.lock();
        // Evict unused slots whose connection has closed.
        pool.retain(|_, slot| {
            Arc::strong_count(slot) > 1
                || slot.try_lock().is_ok_and(|s| s.as_ref().is_some_and(alive))
        });
        pool.entry(endpoint).or_default().clone()
    }

    pub(crate) fn draining(&self) -> parking_lot::MutexGuard<'_, BTreeSet<InstanceId>> {
        self.draining.lock()
    }

    pub(crate) fn live(&self) -> parking_lot::MutexGuard<'_, BTreeMap<usize, Connection>> {
        self.live.lock()
    }
}

pub(crate) fn alive(connection: &Connection) -> bool {
    connection.close_reason().is_none()
}
