//! Decides which kept stream to a peer may carry a request.
//!
//! | the stream's host | safe requests without a body | others |
//! |---|---|---|
//! | is draining, replaced or without a link | no | no |
//! | owes an acknowledgement | no | no |
//! | announces its close: HTTP/2, or [`crate::hop::FAREWELL`] | yes | yes |
//! | does not: an older daemon, or a program behind a raw stream | yes | if it was just in use |
//!
//! A service's first request has a stream of its own. If the host offers [sharing](crate::shared),
//! the next one upgrades that stream, or a new one if that is still busy.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use homing_base::NodeId;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::limits::{HOLDER_CACHE, POOLED_PEERS_MAX, SERVER_FRESH_IDLE_MAX, STREAM_IDLE_MAX};
use crate::mesh::{Holder, Host, Mesh};
use crate::pool::{Fit, Pool};
use crate::shared::{Channel, Series, SharedStream};
use crate::target::{Peer, Target};

/// The streams that wait for the next request.
pub(crate) struct KeptStreams {
    mesh: Arc<dyn Mesh>,
    /// The holder of each name or address, and when it was looked up.
    holders: Mutex<HashMap<Peer, (Option<Holder>, Instant)>>,
    pool: Pool<Key>,
    /// Locked before the pool, so that a burst finds either the idle stream or the shared one.
    sharing: Mutex<HashMap<Key, Sharing>>,
}

/// A service whose host has offered to share a stream.
struct Sharing {
    /// The latest stream with that offer.
    offer: Weak<dyn Host>,
    stream: Weak<SharedStream>,
    series: Series,
}

/// What carries one request.
pub(crate) enum Carrier {
    Own(Connection),
    Shared(Channel),
}

/// The facts about a request that decide which stream will do.
#[derive(Clone, Copy)]
pub(crate) struct Needs {
    /// It can be repeated if it is lost.
    pub(crate) is_safe: bool,
    pub(crate) is_shareable: bool,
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
        Self {
            mesh,
            holders: Mutex::default(),
            pool: Pool::new(usize::MAX),
            sharing: Mutex::default(),
        }
    }

    /// Returns a stream for a request.
    pub(crate) async fn take(&self, key: &Key, needs: Needs) -> Option<Carrier> {
        if !self.has_offer(key) && !self.pool.has(key) {
            return None;
        }
        let holder = self.holder(key.peer()).await;
        let take_idle = || self.take_idle(key, holder, needs.is_safe);
        if !needs.is_shareable {
            return take_idle().map(Carrier::Own);
        }
        let mut sharing = self.sharing.lock();
        if let Some(known) = sharing.get_mut(key)
            && let Some(shared) = known.stream.upgrade()
        {
            if Some(shared.host.holder()) != holder {
                shared.retire();
            } else if shared.host.is_overdue() || shared.has_download() {
                return take_idle().map(Carrier::Own);
            } else if known.series.on_request(Instant::now(), shared.is_idle()) {
                let own = take_idle();
                if own.is_some() || known.series.may_open() {
                    return own.map(Carrier::Own);
                }
            }
            if let Some(channel) = shared.channel() {
                return Some(Carrier::Shared(channel));
            }
        }
        take_idle().map(|connection| share(&mut sharing, key, connection))
    }

    /// Returns whether a stream is open whose host has offered to share it.
    pub(crate) fn has_offer(&self, key: &Key) -> bool {
        self.sharing.lock().get(key).is_some_and(Sharing::is_open)
    }

    /// Makes a new stream the shared one, unless there is one that takes requests.
    pub(crate) fn share_new(&self, key: &Key, connection: Connection) -> Carrier {
        let mut sharing = self.sharing.lock();
        let shared = sharing.get(key).and_then(|known| known.stream.upgrade());
        if shared.is_some_and(|shared| !shared.is_closing()) {
            return Carrier::Own(connection);
        }
        share(&mut sharing, key, connection)
    }

    fn take_idle(&self, key: &Key, holder: Option<Holder>, is_safe: bool) -> Option<Connection> {
        self.pool.take(key, &|connection| {
            let may_be_closing =
                !connection.announces_close && connection.idle > SERVER_FRESH_IDLE_MAX;
            match &connection.host {
                Some(host) if Some(host.holder()) != holder => Fit::Never,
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
        drop(holders);
        if let Some(host) = host.filter(|host| !key.http2 && host.offers_sharing()) {
            note_offer(&mut self.sharing.lock(), key, host);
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

/// Upgrades an idle connection, if its host has offered that.
fn share(sharing: &mut HashMap<Key, Sharing>, key: &Key, connection: Connection) -> Carrier {
    let Some(channel) = connection.upgrade() else { return Carrier::Own(connection) };
    note_offer(sharing, key, &channel.stream().host).stream = Arc::downgrade(channel.stream());
    Carrier::Shared(channel)
}

fn note_offer<'a>(
    sharing: &'a mut HashMap<Key, Sharing>,
    key: &Key,
    host: &Arc<dyn Host>,
) -> &'a mut Sharing {
    // The table grows only for streams that are open.
    if sharing.len() == sharing.capacity() {
        sharing.retain(|_, known| known.is_open());
    }
    let offer = Arc::downgrade(host);
    let entry = sharing.entry(key.clone()).and_modify(|known| known.offer = offer.clone());
    entry.or_insert(Sharing { offer, stream: Weak::new(), series: Series::default() })
}

impl Sharing {
    fn is_open(&self) -> bool {
        self.offer.strong_count() + self.stream.strong_count() > 0
    }
}

impl Key {
    pub(crate) fn peer(&self) -> Peer {
        self.member.map_or_else(|| self.target.peer.clone(), Peer::NodeId)
    }
}
