//! Session limits and timeouts.

use std::time::Duration;

/// The unacknowledged bytes kept per direction before writes block. This saturates a 100 Mbit/s
/// link at 80 ms.
pub const REPLAY_BYTES_MAX: usize = 1_024 * 1_024;
/// The largest data payload. A session progresses if this much gets through between outages.
pub const DATA_BYTES_MAX: usize = 16 * 1_024;
/// The approximate size of one write, enough for UDP segmentation offload.
pub const TRANSMIT_BYTES: usize = 64 * 1_024;
/// The largest frame body: an offset and a full payload.
pub const BODY_BYTES_MAX: usize = 8 + DATA_BYTES_MAX;
/// The silence that triggers a probe on an active session.
pub const SILENCE_BUSY: Duration = Duration::from_secs(2);
/// The silence that triggers a probe when no data has flowed since the last one.
pub const SILENCE_IDLE: Duration = Duration::from_secs(10);
/// How long a probe may go unanswered before the stream is dropped.
pub const PROBE_GRACE: Duration = Duration::from_secs(3);
/// How long a session survives without a stream by default.
pub const DETACHED_MAX: Duration = Duration::from_secs(600);
/// How long a host keeps a completed session, in case the final acknowledgement was lost.
pub const LINGER: Duration = Duration::from_secs(60);

const _: () = assert!(DATA_BYTES_MAX * 4 <= REPLAY_BYTES_MAX);
const _: () = assert!(SILENCE_BUSY.as_millis() < SILENCE_IDLE.as_millis());
