//! Lets a link and its dialler's streams share one connection, which saves a handshake.
//!
//! The link is the first stream, and ends without the others. The connection enters the pool with its
//! first application stream; until then it closes with the link. Before streams can hold up the link's
//! messages, the core is told to replace the link with one that has a connection to itself.

use std::sync::Arc;

use homing_base::{InstanceId, Mono, Service};
use homing_core::io::Input;
use homing_core::message::ByeReason;
use homing_system::{clock, task};
use iroh::endpoint::{Connection, SendStream, VarInt};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::doors::remote_of;
use crate::limits::{HANDSHAKE_TIMEOUT, STREAMS_BESIDE_LINK_MAX};
use crate::pool::alive;
use crate::shared::Shared;
use crate::types::{ALPN_SHARED, TransportEvent};
use crate::{spans, streams};

/// A link's hold on its connection.
#[derive(Clone)]
pub(crate) struct LinkHandle {
    pub(crate) connection: Connection,
    pub(crate) connected_at: Mono,
    has_ended: watch::Sender<bool>,
}

impl LinkHandle {
    pub(crate) fn new(connection: Connection) -> Self {
        Self { connection, connected_at: clock::since_boot(), has_ended: watch::Sender::new(false) }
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
    pub(crate) async fn release(&self, shared: &Shared) {
        let endpoint = remote_of(&self.connection);
        if self.connection.side().is_server() && shared.admission.holds(endpoint) {
            // The first stream may be on its way. If there is none, the dialler closes.
            timeout(HANDSHAKE_TIMEOUT, self.connection.closed()).await.ok();
        }
        if !shared.streams.connections_with(endpoint).iter().any(|it| self.is_on(it)) {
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

/// Tells the core if a new stream crowds a link. Both sides see the stream, so they agree.
pub(crate) fn on_stream(
    shared: &Shared,
    connection: &Connection,
    send: &SendStream,
    service: &Service,
) {
    // QUIC sends the datagrams of a TUN device before any stream.
    let crowds = send.id().index() > STREAMS_BESIDE_LINK_MAX || service.as_str() == Service::TUN;
    if crowds
        && is_shared(connection)
        && let Some(link) = shared.links.mark_crowded(connection)
    {
        let events = shared.events.clone();
        task::spawn(async move {
            events.send(TransportEvent::Input(Input::LinkCrowded { link })).await.ok();
        });
    }
}

/// Returns a link whose connection this side may open streams on, and adds that to the pool.
pub(crate) fn join_link(shared: &Arc<Shared>, endpoint: InstanceId) -> Option<LinkHandle> {
    let is_usable = |it: &Connection| is_shared(it) && it.side().is_client() && alive(it);
    let ids = shared.links.ids_with(endpoint).into_iter();
    let link =
        ids.filter_map(|id| shared.links.handle(id)).rfind(|it| is_usable(&it.connection))?;
    streams::register(shared, &link.connection);
    Some(link)
}
