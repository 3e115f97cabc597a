//! Tells a busy peer from a dead one by its packets.
//!
//! QUIC acknowledges a packet when it arrives, however long the peer's core then takes to answer.

use iroh::endpoint::Connection;

/// Counts the acknowledgements that a connection has received. One is overdue if the count stays the
/// same for a few round trips after a write.
#[must_use]
pub fn acknowledgements(connection: &Connection) -> u64 {
    let frames = connection.stats().frame_rx;
    frames.acks + frames.path_acks
}

pub(crate) fn packets_received(connection: &Connection) -> u64 {
    connection.stats().udp_rx.datagrams
}

/// Sends a packet that needs an acknowledgement. `window` is the connection's receive window.
pub(crate) fn ping(connection: &Connection, window: u32) {
    // iroh offers no PING. A window that grows is announced in a frame that needs an
    // acknowledgement too, and that the peer does not have to read.
    connection.set_receive_window((window - 1).into());
    connection.set_receive_window(window.into());
}
