//! Closes a stream whose peer has been silent for longer than its service allows.
//!
//! A program cannot find that out by itself, because its TCP keepalives reach only the daemon on
//! its own host. Without this limit, a stream waits for as long as an outage may last.

use std::time::Duration;

use homing_api::streams::Handling;
use homing_api::{ApiError, Code, HOMING};
use homing_os::task;
use homing_transport::signs_of_life;
use tokio::time::sleep;

use super::Stream;

/// The looks at the connection within one timeout. They are counted rather than timed, so that this
/// host's own sleep is not taken for the peer's silence.
const LOOKS: u32 = 10;
/// The quiet looks after which each further one asks the peer for a sign of life.
const QUIET_LOOKS: u32 = 3;

impl Stream {
    /// Applies the service's timeout, if it has one, until the stream is dropped.
    pub(super) fn watch_peer(&self, handling: Handling) {
        let Some(seconds) = handling.peer_timeout_s else { return };
        let interval = Duration::from_secs(seconds.max(1).into()) / LOOKS;
        let (connection, streams) = (self.connection(), self.open.streams.clone());
        let entry = std::sync::Arc::downgrade(&self.open.entry);

        task::spawn(async move {
            let (mut heard, mut quiet) = (None, 0);
            loop {
                sleep(interval).await;
                let Some((entry, streams)) = entry.upgrade().zip(streams.upgrade()) else { return };

                // The stream's bytes may come over a TCP lane.
                let signs = (signs_of_life(&connection), entry.bytes().0);
                quiet = if heard.replace(signs) == Some(signs) { quiet + 1 } else { 0 };
                if quiet >= LOOKS {
                    let peer = entry.calls.peer_name().unwrap_or_else(|| entry.peer.fmt_short());
                    let message = format!("{peer} has been silent for {seconds}s");
                    let error = ApiError::new(Code::StreamBroken, message)
                        .why(format!("that is the --peer-timeout of {}", entry.service))
                        .hint(format!("{HOMING} status {peer}"));
                    return entry.cut(error);
                }
                if quiet >= QUIET_LOOKS
                    && let Some(windows) = streams.windows.get()
                {
                    windows.ping(&connection);
                }
            }
        });
    }
}
