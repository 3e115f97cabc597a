//! Ends a link, and closes its connection unless streams share that.

use std::sync::Arc;
use std::time::Duration;

use homing_base::Mono;
use homing_core::limits::SILENCE_PROBE;
use homing_core::message::{ByeReason, Message};
use homing_system::clock;
use iroh::endpoint::{Connection, VarInt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::admission::Admission;
use crate::doors::remote_of;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::pool::Streams;
use crate::spans;
use crate::types::ALPN_SHARED;

/// A link's hold on its connection.
#[derive(Clone)]
pub(crate) struct LinkHandle {
    pub(crate) connection: Connection,
    pub(crate) connected_at: Mono,
    heard: Arc<Mutex<Heard>>,
    has_ended: watch::Sender<bool>,
}

/// What a link has received so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heard {
    /// When the latest message arrived.
    pub(crate) at: Mono,
    /// The silence before the latest probe or its answer.
    pub(crate) probe_interval: Duration,
}

impl LinkHandle {
    pub(crate) fn new(connection: Connection) -> Self {
        let connected_at = clock::since_boot();
        let heard = Arc::new(Mutex::new(Heard { at: connected_at, ..Heard::default() }));
        Self { connection, connected_at, heard, has_ended: watch::Sender::new(false) }
    }

    pub(crate) fn on_message(&self, message: &Message) {
        let (now, mut heard) = (clock::since_boot(), self.heard.lock());
        let silence = now.since(std::mem::replace(&mut heard.at, now));
        // If the probes of both sides cross, the second follows the first at once.
        if matches!(message, Message::Ping(_) | Message::Pong(_)) && silence >= SILENCE_PROBE / 2 {
            heard.probe_interval = silence;
        }
    }

    pub(crate) fn heard(&self) -> Heard {
        *self.heard.lock()
    }

    /// Ends the link without flushing it.
    pub(crate) fn end(&self, reason: ByeReason) {
        if !is_shared(&self.connection) {
            self.close(reason);
        }
        self.has_ended.send_replace(true);
    }

    /// Waits until the link or its connection has ended.
    pub(crate) async fn ended(&self) {
        tokio::select! {
            () = self.ended_here() => {}
            _ = self.connection.closed() => {}
        }
    }

    /// Waits for [`LinkHandle::end`].
    pub(crate) async fn ended_here(&self) {
        self.has_ended.subscribe().wait_for(|has_ended| *has_ended).await.ok();
    }

    /// Closes the connection of a link that has ended, unless streams have used it.
    pub(crate) async fn release(&self, admission: &Admission, streams: &Streams) {
        let endpoint = remote_of(&self.connection);
        if self.connection.side().is_server() && admission.holds(endpoint) {
            // The first stream may be on its way. If there is none, the dialler closes.
            timeout(HANDSHAKE_TIMEOUT, self.connection.closed()).await.ok();
        }
        if !streams.connections_with(endpoint).iter().any(|it| self.is_on(it)) {
            self.close(ByeReason::Idle);
        }
    }

    pub(crate) fn is_on(&self, connection: &Connection) -> bool {
        self.connection.stable_id() == connection.stable_id()
    }

    /// Closes the connection, sending the reason as an error code and as text.
    fn close(&self, reason: ByeReason) {
        let code = homing_base::cbor::encode(&reason).first().copied().unwrap_or_default();
        spans::close(&self.connection, VarInt::from_u32(u32::from(code)), &format!("{reason:?}"));
    }
}

pub(crate) fn is_shared(connection: &Connection) -> bool {
    connection.alpn() == ALPN_SHARED
}
