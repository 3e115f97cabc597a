//! Limits of the bodies that are held. One in memory is limited like every message in MCP.

use std::time::Duration;

/// The bodies that one service holds in memory. Further requests get a 429.
pub(super) const BODY_BUDGET_BYTES: usize = 128 * 1_024 * 1_024;
/// How long a body that is held may take to arrive. One on disk has this long for each 16 MiB.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(120);
/// The long strings of one body that may wait on disk. With more, the request gets a 413.
pub(super) const SPOOLED_BYTES_MAX: usize = 1 << 30;
/// The same for all bodies of a daemon. Further requests get a 429.
pub(super) const SPOOL_BUDGET_BYTES: usize = 4 * SPOOLED_BYTES_MAX;
/// How much of them is read back at once.
pub(super) const SPOOL_READ_BYTES: usize = 256 * 1_024;
