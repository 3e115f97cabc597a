//! The idle HTTP connections that wait for the next request.
//!
//! hyper's own pool does not say whether a request was written or its stream was new, and these
//! facts decide what may be retried ([`crate::upstream`], [`crate::client`]).

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::Connection;
use crate::limits::{POOLED_PEERS_MAX, SHARE_WAIT_MAX, SWEEP_PERIOD};

/// Idle connections, by a key that says what they may be used for.
#[derive(Clone)]
pub(crate) struct Pool<K> {
    slots: Arc<Mutex<Slots<K>>>,
    /// The most HTTP/1 connections under one key.
    room: usize,
}

struct Slots<K> {
    by_key: HashMap<K, Slot>,
    is_swept: bool,
}

#[derive(Default)]
struct Slot {
    /// The most recently used is last. For HTTP/2 there is one, which requests share.
    idle: Vec<Idle>,
    opening: Arc<tokio::sync::Mutex<()>>,
}

struct Idle {
    connection: Connection,
    since: Instant,
    kept: Duration,
}

impl<K: Clone + Eq + Hash + Send + 'static> Pool<K> {
    pub(crate) fn new(room: usize) -> Self {
        let slots = Slots { by_key: HashMap::new(), is_swept: false };
        Self { slots: Arc::new(Mutex::new(slots)), room }
    }

    /// Returns a connection that has been idle for at most `idle_max`. An HTTP/2 request waits
    /// briefly for one that another is opening, and others wait while it holds the returned turn.
    pub(crate) async fn take_or_turn(
        &self,
        key: &K,
        idle_max: Duration,
        http2: bool,
    ) -> (Option<Connection>, Option<OwnedMutexGuard<()>>) {
        let kept = self.take(key, idle_max);
        if kept.is_some() || !http2 {
            return (kept, None);
        }
        let opening = self.with_slot(key.clone(), |slot| slot.opening.clone());
        let turn = timeout(SHARE_WAIT_MAX, opening.lock_owned()).await.ok();
        (self.take(key, idle_max), turn)
    }

    fn take(&self, key: &K, idle_max: Duration) -> Option<Connection> {
        let now = Instant::now();
        let mut slots = self.slots.lock();
        let slot = slots.by_key.get_mut(key)?;
        slot.expire(now);
        let newest = slot.idle.last().filter(|idle| now <= idle.since + idle_max)?;
        newest.connection.share().or_else(|| Some(slot.idle.pop()?.connection))
    }

    pub(crate) fn close_idle(&self, key: &K) {
        if let Some(slot) = self.slots.lock().by_key.get_mut(key) {
            slot.idle.clear();
        }
    }

    /// Keeps a connection for `kept`, counted from when it can take another request.
    pub(crate) fn put(&self, key: K, connection: Connection, kept: Duration) {
        match connection {
            Connection::Http1(mut sender) if !sender.is_ready() => {
                let pool = self.clone();
                tokio::spawn(async move {
                    if sender.ready().await.is_ok() {
                        pool.insert(key, Connection::Http1(sender), kept);
                    }
                });
            }
            ready => self.insert(key, ready, kept),
        }
    }

    fn insert(&self, key: K, connection: Connection, kept: Duration) {
        // It must not replace the HTTP/2 connection that has been opened in its place.
        if connection.is_closed() {
            return;
        }
        let room = if matches!(connection, Connection::Http2(_)) { 1 } else { self.room };
        self.with_slot(key, |slot| {
            if slot.idle.len() >= room {
                slot.idle.remove(0);
            }
            slot.idle.push(Idle { connection, since: Instant::now(), kept });
        });
    }

    fn with_slot<T>(&self, key: K, change: impl FnOnce(&mut Slot) -> T) -> T {
        let mut slots = self.slots.lock();
        if !std::mem::replace(&mut slots.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.slots)));
        }
        if slots.by_key.len() >= POOLED_PEERS_MAX && !slots.by_key.contains_key(&key) {
            slots.by_key.clear();
        }
        change(slots.by_key.entry(key).or_default())
    }
}

/// Closes expired connections, and ends when none is left.
async fn sweep<K>(slots: Weak<Mutex<Slots<K>>>) {
    loop {
        sleep(SWEEP_PERIOD).await;
        let Some(slots) = slots.upgrade() else { return };
        let now = Instant::now();
        let mut slots = slots.lock();
        slots.by_key.retain(|_, slot| {
            slot.expire(now);
            !slot.idle.is_empty() || Arc::strong_count(&slot.opening) > 1
        });
        if slots.by_key.is_empty() {
            slots.is_swept = false;
            return;
        }
    }
}

impl Slot {
    fn expire(&mut self, now: Instant) {
        self.idle.retain(|idle| now <= idle.since + idle.kept && !idle.connection.is_closed());
    }
}
