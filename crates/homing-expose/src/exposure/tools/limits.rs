//! Limits of the recording and judging of tool calls. A message is limited as everywhere in MCP.

use std::time::Duration;

/// Own responses that wait for a client to read them. A full queue blocks the client's input.
pub(super) const ANSWERS_QUEUED_MAX: usize = 16;
/// URLs of a service that are known to be MCP endpoints. The oldest has to prove that again.
pub(super) const ENDPOINTS_MAX: usize = 256;
/// A longer response is neither OAuth metadata nor the refusal of a subscription.
pub(super) const DOCUMENT_BYTES_MAX: usize = 64 * 1_024;
/// The pause between the comments of an idle event stream, well below clients' read timeouts.
pub(super) const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(15);
