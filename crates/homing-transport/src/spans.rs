//! The log's spans for links and streams, with IDs that are the same in the logs of both sides.
//!
//! No ID is sent. Each side derives it from the TLS session (RFC 8446 §7.5), under a label of its
//! own, so it reveals nothing about any key. That happens only if the log includes the span.

use homing_core::io::LinkId;
use homing_types::{NodeId, Service};
use iroh::endpoint::{Connection, SendStream, VarInt};
use tracing::{Span, debug, debug_span, field};

/// Creates the span of a link. Its `peer` is recorded once that is admitted.
pub(crate) fn link(link: LinkId, connection: &Connection) -> Span {
    debug_span!(
        parent: None,
        "link",
        link = link.0,
        connection = connection_id(connection),
        peer = field::Empty,
    )
}

/// Creates the span of a stream. It has no parent, because a pooled stream serves many requests.
pub fn stream(
    connection: &Connection,
    send: &SendStream,
    peer: impl FnOnce() -> Option<NodeId>,
    service: &Service,
) -> Span {
    debug_span!(
        parent: None,
        "stream",
        stream = stream_id(connection, send.id().into()),
        peer = peer().map(|peer| peer.fmt_short()),
        %service,
    )
}

/// Returns the connection's ID and the stream's number in it, such as `5f0c21aa-003`. The zeros
/// keep a search for one of the first streams from finding later ones.
pub(crate) fn stream_id(connection: &Connection, quic_id: u64) -> String {
    // The two lowest bits give the kind of stream (RFC 9000 §2.1).
    format!("{}-{:03}", connection_id(connection), quic_id >> 2)
}

pub(crate) fn connection_id(connection: &Connection) -> String {
    let mut id = [0; 4];
    connection.export_keying_material(&mut id, b"EXPORTER-homing-log-v1", b"").ok();
    format!("{:08x}", u32::from_be_bytes(id))
}

/// Closes a connection, and gives the reason to the peer and to the log.
pub(crate) fn close(connection: &Connection, code: VarInt, reason: &str) {
    if connection.close_reason().is_none() {
        debug!(connection = connection_id(connection), reason, "closing a connection");
    }
    connection.close(code, reason.as_bytes());
}
