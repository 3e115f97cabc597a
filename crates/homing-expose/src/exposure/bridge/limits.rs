//! Limits of the MCP bridge. The number of sessions is bounded by the limits on processes.

use std::time::Duration;

/// How long a session without requests and event streams keeps its process.
pub(super) const SESSION_IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// The same for one with an unfinished task or question, which would end with the process, and for
/// one whose client was cut off, as on a laptop that sleeps.
pub(super) const WORK_IDLE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The unfinished tasks and questions that are remembered per process. The oldest is forgotten.
pub(super) const WORK_MAX: usize = 1_024;
/// How often a session checks whether it has expired or its peer has lost trust.
pub(super) const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How long a cancelled request counts as a possible cause of log messages.
pub(super) const AFTERMATH_MAX: Duration = Duration::from_secs(60);
/// Pending requests and event streams per process. Further ones get a 429.
pub(super) const PENDING_MAX: usize = 256;
/// The queue length to a process. A full queue blocks its sender, but has room for cancellations.
pub(super) const INPUT_QUEUE_MAX: usize = 2 * PENDING_MAX;
/// The queue length to one HTTP response. A full queue blocks the process.
pub(super) const OUTPUT_QUEUE_MAX: usize = 16;
/// How long a client may block the process, or take to send a body, before it is dropped.
pub(super) const STALL_MAX: Duration = Duration::from_secs(120);
/// Messages kept for a client that has no event stream open. The oldest are dropped.
pub(super) const BACKLOG_MAX: usize = OUTPUT_QUEUE_MAX;
/// The interval of comments on a silent event stream, which keep proxies and clients from timing out.
pub(super) const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(15);

// A new event stream takes the whole backlog without waiting.
const _: () = assert!(BACKLOG_MAX <= OUTPUT_QUEUE_MAX);
