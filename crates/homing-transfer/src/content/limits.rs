//! Limits for storing and transferring content.

use std::time::Duration;

/// The maximum number of ranges per request; the rest go into later requests.
pub(super) const RANGES_MAX: usize = 256;
/// The maximum frame size, enough for 256 ranges and a CID.
pub(super) const FRAME_BYTES_MAX: usize = 8 * 1_024;
/// The maximum content size, well below the point where offsets overflow.
pub(super) const CONTENT_BYTES_MAX: u64 = 1 << 50;
/// The size of the buffers passed between the network task and the hashing thread.
pub(super) const PIECE_BYTES: usize = 256 * 1_024;
/// The number of queued buffers, which bounds a transfer's memory.
pub(super) const PIECES_MAX: usize = 4;
/// How long an upload may be idle.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a holder may be silent before the next one is tried.
pub(super) const STALL_MAX: Duration = Duration::from_secs(5);
/// The window over which a holder's transfer rate is measured.
pub(super) const PACE_TIME: Duration = Duration::from_secs(10);
/// The minimum number of bytes per window, so that a slow holder cannot stall a download.
pub(super) const PACE_BYTES: usize = 16 * 1_024;
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent uploads; further requests are refused as busy.
pub(super) const SERVED_MAX: usize = 16;
/// The maximum number of concurrent uploads to one peer.
pub(super) const SERVED_PER_PEER: usize = 4;
/// The maximum number of concurrent downloads; further ones are queued.
pub(super) const FETCHED_MAX: usize = 4;
/// The maximum number of peers tried per download.
pub(super) const HOLDERS_MAX: usize = 32;
/// How long holders are retried after the last byte arrived.
pub(super) const RETRY_WINDOW: Duration = Duration::from_secs(60);
/// The maximum backoff between rounds of retries, which starts at 250 ms.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(4);
/// The maximum number of entries in a listing.
pub(super) const LISTED_MAX: usize = 10_000;
/// The holders that one download uses at once.
pub(super) const SOURCES_MAX: usize = 4;
/// A download with fewer missing bytes asks one holder after another.
pub(super) const PARALLEL_BYTES_MIN: u64 = 16 << 20;
/// The smallest share, 8 MiB in groups, that is taken from another holder at once. What that holder
/// has already sent of it is wasted.
pub(super) const SHARE_GROUPS_MIN: u64 = 512;
/// How long an idle holder waits before it takes a smaller one, which helps a slow holder out.
pub(super) const SHARE_PATIENCE: Duration = Duration::from_millis(500);
/// The pause between syncs of a running download, which keep the disk busy meanwhile.
pub(super) const SYNC_PAUSE: Duration = Duration::from_millis(200);
