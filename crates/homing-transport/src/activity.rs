//! Tells a busy peer from a dead one by its packets.
//!
//! QUIC acknowledges a packet when it arrives, however long the peer's core then takes to answer.
//! Only frames are counted. QUIC counts datagrams before it authenticates them, and a peer that has
//! forgotten a connection answers each of its packets with one.

use std::time::Duration;

use iroh::endpoint::{Connection, FrameStats};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::{ANSWER_CHECK_PERIOD, ANSWER_CHECK_PERIOD_MAX};

/// Whether a link waits for an answer.
#[derive(Default)]
pub(crate) struct PendingAnswer {
    /// The acknowledgements that had arrived when the question was sent.
    asked: watch::Sender<Option<u64>>,
}

impl PendingAnswer {
    pub(crate) fn on_question(&self, connection: &Connection) {
        self.asked.send_replace(Some(acknowledgements(connection)));
    }

    pub(crate) fn clear(&self) {
        self.asked.send_if_modified(|asked| asked.take().is_some());
    }

    /// Waits until the peer has acknowledged a question, but is slow to answer it. No timer runs
    /// while no question is open.
    pub(crate) async fn until_slow(&self, connection: &Connection) {
        let mut asked = self.asked.subscribe();
        let mut waited = Duration::ZERO;
        loop {
            let Some(before) = *asked.borrow_and_update() else {
                asked.changed().await.ok();
                continue;
            };
            // A link that has outlived the first checks has many seconds to answer.
            let period = (waited / 2).clamp(ANSWER_CHECK_PERIOD, ANSWER_CHECK_PERIOD_MAX);
            let is_open = timeout(period, asked.changed()).await.is_err();
            waited = if is_open { waited + period } else { Duration::ZERO };
            if is_open && acknowledgements(connection) > before {
                return self.clear();
            }
        }
    }
}

/// Counts the acknowledgements that a connection has received. One is overdue if the count stays the
/// same for a few round trips after a write.
pub(crate) fn acknowledgements(connection: &Connection) -> u64 {
    let frames = connection.stats().frame_rx;
    frames.acks + frames.path_acks
}

/// Returns a count that grows whenever the peer is heard on a connection.
#[must_use]
pub fn signs_of_life(connection: &Connection) -> u64 {
    signs_among(&connection.stats().frame_rx)
}

/// Counts data, acknowledgements and every kind of probe, including [`ping`].
pub(crate) fn signs_among(frames: &FrameStats) -> u64 {
    let data = frames.stream + frames.datagram;
    let answers = frames.acks + frames.path_acks + frames.path_response;
    let probes = frames.ping + frames.immediate_ack + frames.path_challenge + frames.max_data;
    data + answers + probes
}

/// Sends a packet that needs an acknowledgement. `window` is the connection's receive window.
pub(crate) fn ping(connection: &Connection, window: u32) {
    // iroh offers no PING. A window that grows is announced in a frame that needs an
    // acknowledgement too, and that the peer does not have to read.
    connection.set_receive_window((window - 1).into());
    connection.set_receive_window(window.into());
}

/// Makes QUIC notice that a congestion window has grown.
pub(crate) fn wake(connection: &Connection) {
    // Any setting wakes a connection, and this one is always zero.
    connection.set_max_concurrent_uni_streams(0_u32.into());
}
