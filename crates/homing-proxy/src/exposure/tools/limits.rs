//! Limits of the recording and judging of tool calls. A message is limited as everywhere in MCP.

use std::time::Duration;

/// Messages in a batch that is judged. A larger batch is refused.
pub(super) const BATCH_MAX: usize = 256;
/// Request bodies held for judging, per service. Further requests get a 429.
pub(super) const BODY_BUDGET_BYTES: usize = 128 * 1_024 * 1_024;
/// How long a body that is held may take to arrive.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(120);
/// Refusals that wait for a client to read them. A full queue blocks the client's input.
pub(super) const REFUSALS_QUEUED_MAX: usize = 16;
/// A longer first event does not announce an endpoint.
pub(super) const ENDPOINT_BYTES_MAX: usize = 4_096;
