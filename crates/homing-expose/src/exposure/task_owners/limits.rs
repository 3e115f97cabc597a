//! Limits of what is remembered about tasks.

/// The tasks and contexts of all services. The caller that has the most loses its oldest.
pub(super) const CLAIMS_MAX: usize = 65_536;
/// The lines of the file, at which it is written afresh.
pub(super) const LINES_MAX: usize = 2 * CLAIMS_MAX;
/// The most that is read of the file. A line with the longest names has less than 1 kB.
pub(super) const FILE_BYTES_MAX: u64 = 1_024 * LINES_MAX as u64;
/// MCP's limit for the name of a tool. A longer one is not remembered.
pub(super) const TOOL_BYTES_MAX: usize = 128;
/// The letters and digits by which an ID is known, since a response's reader cuts long ones.
pub(super) const ID_CHARS_MAX: usize = 256;
