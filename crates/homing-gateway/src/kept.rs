//! Decides which kept stream to a peer may carry a request.
//!
//! | the stream's host | safe requests without a body | others |
//! |---|---|---|
//! | is draining, replaced or without a link | no | no |
//! | owes an acknowledgement | no | no |
//! | may have the bytes of a large HTTP/2 request queued | no | no |
//! | announces its close: HTTP/2, or [`crate::hop::FAREWELL`] | yes | yes |
//! | does not: a program behind a raw stream | yes | if it was just in use |

use std::collections::HashMap;
use std::sync::Arc;

use homing_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::limits::{HOLDER_CACHE, POOLED_PEERS_MAX, SERVER_FRESH_IDLE_MAX, STREAM_IDLE_MAX};
use crate::mesh::{Holder, Host, Mesh};
use crate::pool::{Fit, Pool};
use crate::target::{Peer, Target};

/// The streams that wait for the next request.
pub(crate) struct KeptStreams {
    mesh: Arc<dyn Mesh>,
    /// The holder of each name or address, and when it was looked up.
    holders: Mutex<HashMap<Peer, (Option<Holder>, Instant)>>,
    pool: Pool<Key>,
}

/// What a kept stream may be used for.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) target: Target,
    /// The member, if the target is a tag.
    pub(crate) member: Option<NodeId>,
    pub(crate) http2: bool,
}

impl KeptStreams {
    pub(crate) fn new(mesh: Arc<dyn Mesh>) -> Self {
        // A stream is opened only when no kept one will do, so there are never more than were in use.
        Self { mesh, holders: Mutex::default(), pool: Pool::new(usize::MAX) }
    }

    /// Returns a stream for a request, which `is_safe` if it can be repeated after a loss.
    pub(crate) async fn take(&self, key: &Key, is_safe: bool) -> Option<Connection> {
        if !self.pool.has(key) {
            return None;
        }
        let holder = self.holder(key.peer()).await;
        self.pool.take(key, &|connection| {
            let may_be_closing =
                !connection.announces_close && connection.idle > SERVER_FRESH_IDLE_MAX;
            match &connection.host {
                Some(host) if Some(host.holder()) != holder || host.has_bulk() => Fit::Never,
                Some(host) if host.is_overdue() => Fit::NotNow,
                _ if may_be_closing && !is_safe => Fit::NotNow,
                _ => Fit::Now,
            }
        })
    }

    /// See [`Pool::turn`].
    pub(crate) async fn turn(&self, key: &Key) -> Option<OwnedMutexGuard<()>> {
        self.pool.turn(key).await
    }

    /// Notes a new stream's host.
    pub(crate) fn on_opened(&self, key: &Key, host: Option<&Arc<dyn Host>>) {
        let peer = key.peer();
        let actual = host.map(|host| host.holder());
        let mut holders = self.holders.lock();
        if holders.get(&peer).is_some_and(|(known, _)| *known != actual) {
            holders.remove(&peer);
        }
    }

    pub(crate) fn put(&self, key: Key, connection: Connection) {
        self.pool.put(key, connection, STREAM_IDLE_MAX);
    }

    /// Returns the run of `peer` that takes new work, if there is a link to one.
    pub(crate) async fn holder(&self, peer: Peer) -> Option<Holder> {
        let now = Instant::now();
        let is_current = |checked: Instant| now < checked + HOLDER_CACHE;
        let known = self.holders.lock().get(&peer).copied();
        if let Some((holder, _)) = known.filter(|(_, checked)| is_current(*checked)) {
            return holder;
        }
        let holder = self.mesh.holder(&peer).await;
        let mut holders = self.holders.lock();
        if holders.len() >= POOLED_PEERS_MAX {
            holders.retain(|_, (_, checked)| is_current(*checked));
        }
        holders.insert(peer, (holder, Instant::now()));
        holder
    }
}

impl Key {
    pub(crate) fn peer(&self) -> Peer {
        self.member.map_or_else(|| self.target.peer.clone(), Peer::NodeId)
    }
}
