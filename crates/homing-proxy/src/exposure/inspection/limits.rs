//! Limits of the bodies that are held. One in memory is limited like every message in MCP.

use std::time::Duration;

/// The bodies that one service holds in memory. Further requests get a 429.
pub(super) const BODY_BUDGET_BYTES: usize = 128 * 1_024 * 1_024;
/// How long a body that is held may take to arrive.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(120);
