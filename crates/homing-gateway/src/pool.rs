//! The idle HTTP connections that wait for the next request.
//!
//! hyper's own pool does not say whether a request was written or its stream was new, and these
//! facts decide what may be retried ([`crate::upstream`], [`crate::client`]).

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::connection::Connection;
use crate::limits::{
    LONG_IDLE_MAX, POOLED_PEERS_MAX, SHARE_WAIT_MAX, SURPLUS_IDLE_MAX, SWEEP_PAUSE_MIN,
};

/// Idle connections, by a key that says what they may be used for.
#[derive(Clone)]
pub(crate) struct Pool<K> {
    slots: Arc<Mutex<Slots<K>>>,
    /// The most HTTP/1 connections under one key.
    room: usize,
    /// Tells the sweep that connections have become surplus, and so expire sooner.
    surplus: Arc<Notify>,
}

/// When an idle connection can carry a request.
pub(crate) enum Fit {
    Now,
    /// Neither it nor an older one will do for this request.
    NotNow,
    Never,
}

struct Slots<K> {
    by_key: HashMap<K, Slot>,
    is_swept: bool,
}

#[derive(Default)]
struct Slot {
    /// The most recently used is last. For HTTP/2 there is one, which requests share.
    idle: VecDeque<Idle>,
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
        Self { slots: Arc::new(Mutex::new(slots)), room, surplus: Arc::default() }
    }

    /// Returns a connection that has been idle for at most `idle_max`. An HTTP/2 request that finds
    /// none waits for its [turn](Self::turn).
    pub(crate) async fn take_or_turn(
        &self,
        key: &K,
        idle_max: Duration,
        http2: bool,
    ) -> (Option<Connection>, Option<OwnedMutexGuard<()>>) {
        let fit = |kept: &Connection| if kept.idle <= idle_max { Fit::Now } else { Fit::NotNow };
        let kept = self.take(key, &fit);
        if kept.is_some() || !http2 {
            return (kept, None);
        }
        let turn = self.turn(key).await;
        (self.take(key, &fit), turn)
    }

    /// Waits briefly for the HTTP/2 connection that another request is opening. Others wait while
    /// the result is held.
    pub(crate) async fn turn(&self, key: &K) -> Option<OwnedMutexGuard<()>> {
        let opening = self.with_slot(key.clone(), |slot| slot.opening.clone());
        timeout(SHARE_WAIT_MAX, opening.lock_owned()).await.ok()
    }

    pub(crate) fn has(&self, key: &K) -> bool {
        self.slots.lock().by_key.get(key).is_some_and(|slot| !slot.idle.is_empty())
    }

    /// Returns the most recently used connection that fits.
    pub(crate) fn take(&self, key: &K, fit: &dyn Fn(&Connection) -> Fit) -> Option<Connection> {
        let now = Instant::now();
        let mut slots = self.slots.lock();
        let idle = &mut slots.by_key.get_mut(key)?.idle;
        loop {
            let newest = idle.back_mut()?;
            newest.connection.idle = now.saturating_duration_since(newest.since);
            let verdict = if newest.is_over(now) { Fit::Never } else { fit(&newest.connection) };
            match verdict {
                Fit::Now if newest.connection.is_shared() => return newest.connection.share(),
                Fit::Now => return idle.pop_back().map(|newest| newest.connection),
                Fit::NotNow => {
                    // The new connection takes its place, or unusable ones would pile up.
                    idle.pop_front();
                    return None;
                }
                Fit::Never => drop(idle.pop_back()),
            }
        }
    }

    pub(crate) fn close_idle(&self, key: &K) {
        if let Some(slot) = self.slots.lock().by_key.get_mut(key) {
            slot.idle.clear();
        }
    }

    /// Keeps a connection for `kept`, counted from when it can take another request.
    pub(crate) fn put(&self, key: K, mut connection: Connection, kept: Duration) {
        if !connection.is_occupied() {
            return self.insert(key, connection, kept);
        }
        let pool = self.clone();
        tokio::spawn(async move {
            connection.vacated().await;
            pool.insert(key, connection, kept);
        });
    }

    fn insert(&self, key: K, connection: Connection, kept: Duration) {
        // It must not replace the HTTP/2 connection that has been opened in its place.
        if connection.is_closed() {
            return;
        }
        let room = if connection.is_shared() { 1 } else { self.room };
        self.with_slot(key, |slot| {
            if slot.idle.len() >= room {
                slot.idle.pop_front();
            }
            slot.idle.push_back(Idle { connection, since: Instant::now(), kept });
            if slot.idle.len() > LONG_IDLE_MAX {
                self.surplus.notify_one();
            }
        });
    }

    fn with_slot<T>(&self, key: K, change: impl FnOnce(&mut Slot) -> T) -> T {
        let mut slots = self.slots.lock();
        if !std::mem::replace(&mut slots.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.slots), self.surplus.clone()));
        }
        if slots.by_key.len() >= POOLED_PEERS_MAX && !slots.by_key.contains_key(&key) {
            let last_use = |slot: &Slot| slot.idle.back().map(|idle| idle.since);
            let oldest = slots.by_key.iter().min_by_key(|(_, slot)| last_use(slot));
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                slots.by_key.remove(&oldest);
            }
        }
        change(slots.by_key.entry(key).or_default())
    }
}

/// Closes expired connections, and ends when none is left.
async fn sweep<K>(slots: Weak<Mutex<Slots<K>>>, surplus: Arc<Notify>) {
    sleep(SWEEP_PAUSE_MIN).await;
    loop {
        let now = Instant::now();
        let Some(next) = slots.upgrade().and_then(|slots| slots.lock().expire(now)) else { return };
        if timeout_at(next.max(now + SWEEP_PAUSE_MIN), surplus.notified()).await.is_ok() {
            sleep(SWEEP_PAUSE_MIN).await;
        }
    }
}

impl<K> Slots<K> {
    /// Closes expired connections, and returns when to look again, unless nothing is left.
    fn expire(&mut self, now: Instant) -> Option<Instant> {
        self.by_key.retain(|_, slot| {
            slot.expire(now);
            !slot.idle.is_empty() || Arc::strong_count(&slot.opening) > 1
        });
        self.is_swept = !self.by_key.is_empty();
        self.by_key.values().map(|slot| slot.next_expiry().unwrap_or(now)).min()
    }
}

impl Slot {
    fn next_expiry(&self) -> Option<Instant> {
        let oldest = self.idle.front()?;
        let kept = if self.idle.len() > LONG_IDLE_MAX { SURPLUS_IDLE_MAX } else { oldest.kept };
        Some(oldest.since + kept)
    }

    fn expire(&mut self, now: Instant) {
        self.idle.retain(|idle| !idle.is_over(now));
        while self.idle.len() > LONG_IDLE_MAX && now > self.idle[0].since + SURPLUS_IDLE_MAX {
            self.idle.pop_front();
        }
    }
}

impl Idle {
    fn is_over(&self, now: Instant) -> bool {
        now > self.since + self.kept || self.connection.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};

    use super::*;
    use crate::limits::IDLE_MAX;

    #[tokio::test(start_paused = true)]
    async fn connections_close_on_time_though_the_sweep_sleeps() {
        let pool = Pool::new(usize::MAX);
        let began = Instant::now();
        let mut servers = vec![keep(&pool).await];
        sleep(2 * SWEEP_PAUSE_MIN).await;
        for _ in 0..LONG_IDLE_MAX {
            servers.push(keep(&pool).await);
        }
        for (server, kept) in servers.iter_mut().zip([SURPLUS_IDLE_MAX, IDLE_MAX]) {
            assert!(server.read_u8().await.is_err());
            assert!((kept..kept + 4 * SWEEP_PAUSE_MIN).contains(&began.elapsed()));
        }
    }

    async fn keep(pool: &Pool<u8>) -> DuplexStream {
        let (near, far) = duplex(64);
        let Ok(connection) = Connection::over(Box::new(near), false).await else {
            panic!("HTTP/1 has no handshake that could fail")
        };
        pool.insert(0, connection, IDLE_MAX);
        far
    }
}
