//! Ends a link, and closes its connection unless streams share that.

use std::sync::Arc;

use homing_core::message::ByeReason;
use homing_os::clock;
use homing_types::Mono;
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
    heard_at: Arc<Mutex<Mono>>,
    is_read_to_end: watch::Sender<bool>,
    has_ended: watch::Sender<bool>,
}

impl LinkHandle {
    pub(crate) fn new(connection: Connection) -> Self {
        let connected_at = clock::since_boot();
        let heard_at = Arc::new(Mutex::new(connected_at));
        let (is_read_to_end, has_ended) = (watch::Sender::new(false), watch::Sender::new(false));
        Self { connection, connected_at, heard_at, is_read_to_end, has_ended }
    }

    pub(crate) fn on_message(&self) {
        *self.heard_at.lock() = clock::since_boot();
    }

    /// Returns when the latest message arrived.
    pub(crate) fn heard_at(&self) -> Mono {
        *self.heard_at.lock()
    }

    pub(crate) fn on_read_to_end(&self) {
        self.is_read_to_end.send_replace(true);
    }

    /// Waits until no further message can arrive.
    pub(crate) async fn read_to_end(&self) {
        self.is_read_to_end.subscribe().wait_for(|is_read| *is_read).await.ok();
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
        let code = homing_types::cbor::encode(&reason).first().copied().unwrap_or_default();
        spans::close(&self.connection, VarInt::from_u32(u32::from(code)), &format!("{reason:?}"));
    }
}

pub(crate) fn is_shared(connection: &Connection) -> bool {
    connection.alpn() == ALPN_SHARED
}
