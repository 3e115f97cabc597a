//! The mesh: each registry follows the journals of the others, and stores what verifies.
//!
//! ```text
//! peers ─► follow ─► request ─ link, or POST /v1/mesh ─► source ─► the other's journal and cards
//!            └─► verified ─► storage ─► own journal ─► the registries that follow this one
//! ```
//! Nothing is believed because of its sender, and a sender gives out only what anyone may read
//! over HTTP. This file pairs requests with replies. See spec/10-registry.md, "The mesh".

mod follow;
mod limits;
mod peers;
mod source;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use homing_types::{Address, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot, watch};

pub(super) use self::follow::card_from_any;
use self::limits::{HELD_MAX, HOLD_TIME, REPEAT_INTERVAL, REPLY_TIME, REQUEST_PAUSE, REQUESTS_MAX};
pub(super) use self::source::post;
use self::wire::{Message, Reply, Request};
use super::exchange::{self, Peer};
use super::{App, Registry, clock, guard, limiter};

/// The route for registries that are known only by their URL.
pub(super) const PATH: &str = "/v1/mesh";
/// The media type of its messages.
pub(super) const MEDIA: &str = super::entities::BINARY;

/// The state that requests and followers share.
pub(super) struct Mesh {
    /// The number of the journal's last entry.
    pub(super) journal_end: watch::Sender<u64>,
    /// The registries whose last reply has come, and which are therefore worth asking for a card.
    answering: Mutex<HashSet<Peer>>,
    awaited: Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<Reply>>>,
    last_number: AtomicU64,
    /// The requests over links that are being answered, by sender and number.
    requests: Mutex<BTreeSet<(NodeId, u64)>>,
    held: Semaphore,
}

impl Mesh {
    pub(super) fn new() -> Self {
        Self {
            journal_end: watch::Sender::default(),
            answering: Mutex::default(),
            awaited: Mutex::default(),
            // A reply that was meant for an earlier run must not match.
            last_number: AtomicU64::new(clock::now().wall.0 << 10),
            requests: Mutex::default(),
            held: Semaphore::new(HELD_MAX),
        }
    }
}

impl Registry {
    /// Handles a message that another registry has sent over a link.
    pub fn handle_message(&self, peer: NodeId, bytes: &[u8]) {
        let app = &self.shared;
        match Message::decode(bytes) {
            Ok(Message::Reply(number, reply)) => {
                if let Some(waiting) = app.mesh.awaited.lock().remove(&(peer, number)) {
                    let _ = waiting.send(reply);
                }
            }
            Ok(Message::Request(number, request)) => {
                // A link has no IP address to limit, so the peer's own address stands in for one.
                let from = limiter::one_address(Address::of(&peer).ip().into());
                let limiter = app.per_address.as_ref();
                if limiter.is_some_and(|it| it.take(from, guard::READ_COST, clock::mono()).is_err())
                {
                    return app.metrics.limited();
                }

                let mut requests = app.mesh.requests.lock();
                if requests.len() >= REQUESTS_MAX || !requests.insert((peer, number)) {
                    return;
                }

                let app = Arc::clone(app);
                tokio::spawn(async move {
                    if let Ok(reply) = source::answer(&app, request).await {
                        app.network.send(peer, Message::Reply(number, reply).encode()).await;
                    }
                    app.mesh.requests.lock().remove(&(peer, number));
                });
            }
            Err(error) => {
                tracing::debug!(peer = %peer.fmt_short(), %error, "cannot read a registry's message")
            }
        }
    }
}

/// Sends a request, and returns the reply or the reason why none came.
async fn ask(app: &App, peer: &Peer, request: Request) -> Result<Reply, String> {
    tokio::time::sleep(REQUEST_PAUSE).await;
    let number = app.mesh.last_number.fetch_add(1, Ordering::Relaxed);
    let message = Message::Request(number, request).encode();
    let exchange = async {
        match peer {
            Peer::Node(id) => over_link(app, *id, number, message).await,
            Peer::Url(url) => {
                match exchange::post_to_url(url, PATH, MEDIA, message.into()).await? {
                    (200, bytes) => match Message::decode(&bytes) {
                        Ok(Message::Reply(_, reply)) => Ok(reply),
                        _ => Err("its reply is not that of a registry".to_owned()),
                    },
                    (status, _) => Err(format!("status {status}")),
                }
            }
        }
    };
    let may_wait = matches!(request, Request::Journal(_));
    let patience = if may_wait { HOLD_TIME + REPLY_TIME } else { REPLY_TIME };
    tokio::time::timeout(patience, exchange).await.map_err(|_| "it did not reply".to_owned())?
}

async fn over_link(
    app: &App,
    peer: NodeId,
    number: u64,
    message: Vec<u8>,
) -> Result<Reply, String> {
    let (sender, mut reply) = oneshot::channel();
    {
        let mut awaited = app.mesh.awaited.lock();
        // A request that has been given up leaves its sender behind.
        awaited.retain(|_, waiting| !waiting.is_closed());
        awaited.insert((peer, number), sender);
    }
    // A request or its reply is lost when a link is replaced, or when the other is busy.
    while app.network.send(peer, message.clone()).await {
        if let Ok(reply) = tokio::time::timeout(REPEAT_INTERVAL, &mut reply).await {
            return reply.map_err(|error| error.to_string());
        }
    }
    Err("there is no link".to_owned())
}
