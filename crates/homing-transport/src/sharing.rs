//! Lets a link and its dialler's streams share one connection, which saves a handshake.
//!
//! The link is the first stream, and ends without the others. The connection enters the pool with its
//! first application stream; until then it closes with the link. Before streams can hold up the link's
//! messages, the core is told to replace the link with one that has a connection to itself.

use std::sync::Arc;

use homing_core::io::Input;
use homing_types::{InstanceId, Service};
use iroh::endpoint::{Connection, SendStream};

use crate::limits::STREAMS_BESIDE_LINK_MAX;
use crate::link_handle::{LinkHandle, is_shared};
use crate::pool::alive;
use crate::shared::Shared;
use crate::{pauses, streams};

/// Tells the core if a new stream crowds a link. Both sides see the stream, so they agree.
pub(crate) fn on_stream(
    shared: &Shared,
    connection: &Connection,
    send: &SendStream,
    service: &Service,
) {
    // QUIC sends the datagrams of a TUN device before any stream.
    let crowds = send.id().index() > STREAMS_BESIDE_LINK_MAX || service.as_str() == Service::TUN;
    if crowds {
        on_crowded(shared, connection);
    }
}

/// Tells the core that the link on this connection, if there is one, needs a connection to itself.
pub(crate) fn on_crowded(shared: &Shared, connection: &Connection) {
    if is_shared(connection)
        && let Some(link) = shared.links.mark_crowded(connection)
    {
        shared.emit_soon(Input::LinkCrowded { link });
    }
}

/// Returns a link whose connection this side may open streams on, and adds that to the pool.
pub(crate) fn join_link(shared: &Arc<Shared>, endpoint: InstanceId) -> Option<LinkHandle> {
    let is_usable = |it: &Connection| is_shared(it) && it.side().is_client() && alive(it);
    let ids = shared.links.ids_with(endpoint).into_iter();
    let link =
        ids.filter_map(|id| shared.links.handle(id)).rfind(|it| is_usable(&it.connection))?;
    // The peer may have dropped it while this process was paused.
    if link.heard_at() < pauses::check().ended {
        return None;
    }
    // A connection that is in the pool already has been retired.
    if shared.streams.connections_with(endpoint).iter().any(|it| link.is_on(it)) {
        return None;
    }
    streams::register(shared, &link.connection);
    Some(link)
}
