//! Limits of exposed services. Bodies are streamed, so their size is unlimited.

use std::ops::RangeInclusive;
use std::time::Duration;

use homing_types::backoff::Backoff;

/// Exposed services per node. Each hold of a shared service counts as one.
pub(super) const SERVICES_MAX: usize = 256;
/// The maximum size of `services.json`, enough for every service to have the longest command.
pub(super) const FILE_BYTES_MAX: u64 = 16 * 1_024 * 1_024;
/// How long `status` repeats which services a start has removed or changed.
pub(super) const CHANGES_SHOWN: Duration = Duration::from_secs(600);
/// The streams that a service serves at once. Further ones wait.
pub(super) const STREAMS_MAX: usize = 16_384;
/// A peer gets another place while it holds less than this many times the free ones. One peer alone
/// can therefore take seven eighths.
pub(super) const HELD_PER_FREE_MAX: usize = 7;
/// What one peer may have waiting at one limit: twice what its gateway takes. More is refused.
pub(super) const WAITING_PER_PEER_MAX: usize = 2 * homing_gateway::limits::CONNECTIONS_MAX;
/// The services that one request may pass. One that leads back to itself would take every connection.
pub(super) const HOPS_MAX: u16 = 16;
/// Requests that have been passed to a web server and await its response. Further ones wait.
pub(super) const PENDING_MAX: usize = 16_384;
/// Connections per target, including idle ones, if there are descriptors for them. Further ones wait.
pub(super) const CONNECTIONS_MAX: usize = 16_384;
/// The fewest descriptors that a target's connections leave to the rest of the daemon.
pub(super) const DESCRIPTORS_RESERVED_MIN: usize = 64;
/// How long a handshake with another host holds up the next one.
pub(super) const HANDSHAKE_SPACING: Duration = Duration::from_millis(1);
/// A host that has completed a handshake this fast is near.
pub(super) const NEAR_HANDSHAKE_MAX: Duration = Duration::from_millis(3);
/// A near host that leaves a handshake unanswered for this long has dropped it.
pub(super) const NEAR_HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(25);
/// How long one call repeats such handshakes for all. Then each finds out whether the host is dead.
pub(super) const NEAR_STANDSTILL_MAX: Duration = Duration::from_secs(2);
/// The pauses before another look at a full listen queue.
pub(super) const BUSY_PAUSE: Backoff = Backoff::from_millis(1, 50);
/// A server whose full listen queue has not moved for this long is hung rather than busy.
pub(super) const STANDSTILL_MAX: Duration = Duration::from_secs(30);
/// MCP sessions of web servers whose peers are remembered, about 1 MB.
pub(super) const SESSIONS_MAX: usize = 16_384;
/// How long a process may keep running after both its input and its output have ended.
pub(super) const PROCESS_END_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes read to detect HTTP.
pub(super) const FIRST_LINE_BYTES_MAX: usize = 8 * 1_024;
/// The timeout for request headers, including idle time between requests.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the peer's first bytes before letting the target send a banner.
pub(super) const SILENCE: Duration = Duration::from_millis(100);
/// The idle timeout of a raw stream. Shells and database pools can be idle for hours.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The longest that streams may outlast their service, which is as long as a model may think.
pub(super) const DRAIN_MAX: Duration = Duration::from_secs(600);
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeouts that a service can set. A move takes about the first, and a connection ends after the last.
pub(super) const PEER_TIMEOUT_S: RangeInclusive<u32> = 2..=120;
/// How long after a server has gone its callers wait for the next. Many clients give up after 10 s.
pub(super) const REDEPLOY_WAIT: Duration = Duration::from_secs(8);
/// How often a fleet member asks the kernel whether a local server still listens.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// The first interval between probes of a server that is down.
pub(super) const PROBE_INTERVAL_FIRST: Duration = Duration::from_millis(250);
/// Later intervals are the time since it went down divided by this, so 1 s after 30 s.
pub(super) const PROBE_INTERVAL_SHARE: u32 = 30;
/// The longest interval between probes of a server on another host.
pub(super) const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Idle connections pooled per target.
pub(super) const IDLE_CONNECTIONS_MAX: usize = 64;
/// The interval of HTTP/2 pings to callers. The answer may take as long as an outage.
pub(super) const HTTP2_PING: Duration = Duration::from_secs(20);
/// How long to cache whether a target supports HTTP/2.
pub(super) const HTTP2_PROBE_TTL: Duration = Duration::from_secs(60);
/// The most entries shown in a directory listing.
pub(super) const LISTING_ENTRIES_MAX: usize = 10_000;
/// A listing, and `expose`, look for secrets in this many entries. A download is always checked.
pub(super) const PREVIEWED_ENTRIES_MAX: usize = 1_000;
/// The largest file that they read for that.
pub(super) const PREVIEWED_BYTES_MAX: u64 = 64 * 1_024;
/// Concurrent disk operations for all exposed directories. Further ones wait.
pub(super) const DISK_THREADS_MAX: usize = 16;
/// The read buffer size for files.
pub(super) const FILE_CHUNK_BYTES_MAX: usize = 64 * 1_024;

const _: () = assert!(STREAMS_MAX / (HELD_PER_FREE_MAX + 1) * HELD_PER_FREE_MAX > 10_000);
const _: () = assert!(FIRST_LINE_BYTES_MAX < homing_gateway::limits::HEAD_BYTES_MAX);
