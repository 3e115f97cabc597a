//! Limits and timeouts of the MCP client.

use std::time::Duration;

use homing_types::backoff::Backoff;

/// The pages of one server's list. More count as a failure.
pub(super) const PAGES_MAX: usize = 1_000;
/// How long a message that nobody waits for may take, such as the end of a session.
pub(super) const ASIDE_TIMEOUT: Duration = Duration::from_secs(10);
/// The redirects that one request follows.
pub(super) const REDIRECTS_MAX: usize = 3;
/// The delay before an event stream is reopened, unless the server sets one with `retry:`.
pub(super) const RESUME_DELAY: Duration = Duration::from_secs(1);
/// The bounds of that delay. The lower one prevents a busy loop when a server sends `retry: 0`.
pub(super) const RESUME: Backoff = Backoff::from_millis(20, 60_000);
/// How many times in a row resuming a response stream may fail before the request fails.
pub(super) const RESUME_FAILURES_MAX: u32 = 10;
/// How long to wait for a step of a handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delays before the server's own stream is requested again during an outage.
pub(super) const OUTAGE: Backoff = Backoff::from_millis(20, 5_000);
/// The delay before a failed subscription is reported, so that retries do not spin.
pub(super) const SUBSCRIPTION_DELAY: Duration = Duration::from_millis(200);
/// The messages of a session that wait for its transport. Further requests wait for room.
pub(super) const INPUT_QUEUE_MAX: usize = 4_096;
/// The server's messages that wait for one request's caller. A full queue blocks their stream.
pub(super) const NEWS_QUEUE_MAX: usize = 16;
