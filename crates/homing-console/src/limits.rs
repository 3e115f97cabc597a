//! The console's limits.

use std::time::Duration;

/// How long a sign-in link stays valid; enough to set up port forwarding first.
pub(crate) const LINK_LIFETIME: Duration = Duration::from_secs(300);
/// The idle time after which a browser is signed out.
pub(crate) const SESSION_IDLE_MAX: Duration = Duration::from_secs(12 * 3_600);
/// The per-port limit on links and on sessions. The one closest to expiry is dropped first.
pub(crate) const SESSIONS_MAX: usize = 64;
/// Open ports, one per agent shown; further ones are refused.
pub(crate) const PORTS_MAX: usize = 32;
/// Connections per port; further ones wait in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// The time allowed for a request's headers, for its body, and for each API call.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest request body; enough to select every pending request.
pub(crate) const BODY_BYTES_MAX: usize = 256 * 1_024;
/// Results of actions that are waiting to be shown; the oldest is dropped first.
pub(crate) const NOTICES_MAX: usize = 32;
/// Rows per page of a table.
pub(crate) const PAGE_ROWS: usize = 100;
/// The most agents that the daemon lists at once. Further members lack their path and services.
pub(crate) const AGENTS_MAX: usize = 10_000;
/// Records of the call log that are read to fill a page, because most get no row.
pub(crate) const CALLS_READ_MAX: usize = 1_000;
/// Absent members that one confirmation removes. Each takes a signature; the rest need another.
pub(crate) const REMOVALS_MAX: usize = 100;
/// Characters shown of a text that another agent wrote.
pub(crate) const TEXT_CHARS_MAX: usize = 400;
