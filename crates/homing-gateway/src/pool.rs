//! HTTP connections over streams to peers, and the idle ones that wait for the next request.
//!
//! hyper's own pool does not say whether a request was written or its stream was new, and these
//! facts decide what may be retried ([`crate::upstream`]).

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{IDLE_STREAMS_MAX, POOLED_PEERS_MAX, SHARE_WAIT_MAX, SWEEP_PERIOD};
use crate::mesh::{Holder, MeshStream};
use crate::replay::Outgoing;
use crate::target::Target;

/// The idle connections of one gateway.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Slots>>);

/// What a connection may be used for.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) target: Target,
    pub(crate) holder: Option<Holder>,
    pub(crate) http2: bool,
}

/// The sending end of a connection.
pub(crate) enum Connection {
    Http1(http1::SendRequest<Outgoing>),
    Http2(http2::SendRequest<Outgoing>),
}

#[derive(Default)]
struct Slots {
    by_key: HashMap<Key, Slot>,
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

impl Pool {
    /// Returns a connection that has been idle for at most `idle_max`.
    pub(crate) fn take(&self, key: &Key, idle_max: Duration) -> Option<Connection> {
        let (now, mut slots) = (Instant::now(), self.0.lock());
        let slot = slots.by_key.get_mut(key)?;
        slot.expire(now);
        let newest = slot.idle.last().filter(|idle| now <= idle.since + idle_max)?;
        newest.connection.share().or_else(|| Some(slot.idle.pop()?.connection))
    }

    /// Waits briefly for other requests that are opening a connection which this one could share.
    pub(crate) async fn turn_to_open(&self, key: &Key) -> Option<OwnedMutexGuard<()>> {
        let opening = self.with_slot(key.clone(), |slot| slot.opening.clone());
        timeout(SHARE_WAIT_MAX, opening.lock_owned()).await.ok()
    }

    /// Keeps a connection for `kept`, counted from when it can take another request.
    pub(crate) fn put(&self, key: Key, connection: Connection, kept: Duration) {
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

    fn insert(&self, key: Key, connection: Connection, kept: Duration) {
        let room = if key.http2 { 1 } else { IDLE_STREAMS_MAX };
        self.with_slot(key, |slot| {
            if slot.idle.len() >= room {
                slot.idle.remove(0);
            }
            slot.idle.push(Idle { connection, since: Instant::now(), kept });
        });
    }

    fn with_slot<T>(&self, key: Key, change: impl FnOnce(&mut Slot) -> T) -> T {
        let mut slots = self.0.lock();
        if !std::mem::replace(&mut slots.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.0)));
        }
        if slots.by_key.len() >= POOLED_PEERS_MAX && !slots.by_key.contains_key(&key) {
            slots.by_key.clear();
        }
        change(slots.by_key.entry(key).or_default())
    }
}

/// Closes expired connections, and ends when none is left.
async fn sweep(slots: Weak<Mutex<Slots>>) {
    loop {
        sleep(SWEEP_PERIOD).await;
        let Some(slots) = slots.upgrade() else { return };
        let (now, mut slots) = (Instant::now(), slots.lock());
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

impl Connection {
    /// Starts HTTP on a stream. It stays open until this is dropped and its requests have ended.
    pub(crate) async fn over(stream: Box<dyn MeshStream>, http2: bool) -> hyper::Result<Self> {
        stream.on_pooled();
        let io = TokioIo::new(stream);
        if http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            let (sender, connection) = builder.timer(TokioTimer::new()).handshake(io).await?;
            tokio::spawn(connection);
            return Ok(Self::Http2(sender));
        }
        let (sender, connection) = http1::handshake(io).await?;
        tokio::spawn(connection.with_upgrades());
        Ok(Self::Http1(sender))
    }

    /// Sends a request that has an absolute URI. The error holds it if nothing of it was written.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Outgoing>>> {
        match self {
            Self::Http1(sender) => {
                let path = request.uri().path_and_query().cloned();
                *request.uri_mut() = path.map(Uri::from).unwrap_or_default();
                sender.try_send_request(request).await
            }
            Self::Http2(sender) => sender.try_send_request(request).await,
        }
    }

    /// Returns another handle, if the connection carries several requests at once.
    pub(crate) fn share(&self) -> Option<Self> {
        match self {
            Self::Http1(_) => None,
            Self::Http2(sender) => Some(Self::Http2(sender.clone())),
        }
    }

    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }
}
