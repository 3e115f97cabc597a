//! Limits and timeouts of the MCP commands.

use std::time::Duration;

/// The maximum number of pending requests; excess requests get an error.
pub(super) const IN_FLIGHT_MAX: usize = 256;
/// The queue length in each direction; a full queue blocks its sender.
pub(super) const QUEUE_MAX: usize = 16;
/// The size of one read, which is that of a pipe. Each read of standard input wakes a thread.
pub(super) const READ_BYTES_MAX: usize = 64 * 1_024;
/// How many servers in a row may be lost without any output before `--retry` gives up.
pub(super) const SILENT_LEGS_MAX: u32 = 5;
/// The messages that may wait for a server. Further ones block the client.
pub(super) const BACKLOG_MAX: usize = 4 * IN_FLIGHT_MAX;
/// The queue length to one server: the backlog, and the requests that other servers hand back.
pub(super) const LEG_QUEUE_MAX: usize = 2 * BACKLOG_MAX;

// Requests that wait for a successor must not block the replies that its predecessor waits for.
const _: () = assert!(IN_FLIGHT_MAX < BACKLOG_MAX && BACKLOG_MAX + IN_FLIGHT_MAX < LEG_QUEUE_MAX);

/// The first delay of `--retry`; it doubles with each attempt.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The longest delay of `--retry`, and how long it continues once the client has closed its input.
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// How long `--retry` waits for an approval that may be on its way, unless `--timeout` is given.
pub(super) const APPROVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a session waits for its member of a tag before it starts again at another.
pub(super) const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of each shutdown step; the MCP SDKs use the same value for a local server.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new stdio server may stay silent before the user gets a hint.
pub(super) const SILENCE_NOTICE_DELAY: Duration = Duration::from_secs(5);
