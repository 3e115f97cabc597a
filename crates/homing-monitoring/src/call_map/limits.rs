//! The limits of the summaries and of the map.

use std::time::Duration;

/// The window of a map, unless the query names one.
pub const WINDOW_DEFAULT: Duration = Duration::from_secs(3_600);
/// How long calls are remembered.
pub const WINDOW_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The age from which an open stream counts. A younger one may be about to fail, or carry requests.
pub(super) const OPEN_AGE_MIN: Duration = Duration::from_secs(2);
/// Rows in one summary; the least recently used is dropped.
pub(super) const ROWS_MAX: usize = 2_048;
/// Rows about one peer, so that calls to made-up services cannot push out those of others.
pub(super) const ROWS_PER_PEER_MAX: usize = 64;
/// Tools counted for one peer, in a table of [`ROWS_MAX`] that cannot push out any service.
pub(super) const TOOLS_PER_PEER_MAX: usize = 256;
/// The name of a tool is cut to this length, which is the longest that MCP allows.
pub(super) const TOOL_CHARS_MAX: usize = 128;
/// The name of a rule is cut to this length.
pub(super) const RULE_CHARS_MAX: usize = 100;
/// Members that are being asked at once, for all maps together.
pub(super) const FETCHES_MAX: usize = 16;
/// Members asked for one map, which leaves room for this agent's other contacts.
pub(super) const MEMBERS_MAX: usize = 600;
/// Rows and tools of other agents that are kept for one map; further ones are dropped.
pub(super) const GATHERED_ROWS_MAX: usize = 50_000;
/// Edges in a map, and again tools, which keeps it below the API's size limit.
pub(super) const EDGES_MAX: usize = 5_000;
/// How long a request waits for summaries. Later ones appear in the next request's map.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a quick request waits, which is enough for a small fleet.
pub(super) const QUICK_WAIT_MAX: Duration = Duration::from_secs(1);
/// What a quick request adds to the pause, up to [`CACHE_AGE_MAX`] in all.
pub(super) const QUICK_PAUSE_PER_MEMBER: Duration = Duration::from_millis(400);
/// The pause before members are asked again, which lets the links of a large fleet close.
pub(super) const PAUSE_PER_MEMBER: Duration = Duration::from_millis(200);
/// How long after its pause a gathered map is forgotten.
pub(super) const CACHE_AGE_MAX: Duration = Duration::from_secs(120);
/// Combinations of fleet and window that are cached; the oldest is dropped.
pub(super) const CACHED_MAX: usize = 4;

const _: () = assert!(MEMBERS_MAX < homing_core::fleets::limits::CONTACTS_MAX);
