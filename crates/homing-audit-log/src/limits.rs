//! Disk and memory limits of the log.

use std::time::Duration;

use homing_core::audit::limits::ENTRY_BYTES_MAX;

/// Entries per batch. At 40 µs per signature, a batch takes about 10 ms on two cores.
pub const BATCH_ENTRIES_MAX: usize = 512;
/// Already verified entries per batch.
pub const BATCH_VERIFIED_MAX: usize = 4_096;
/// The size of a frame, including its checkpoint.
pub const FRAME_BYTES_MAX: usize =
    (BATCH_VERIFIED_MAX + BATCH_JOB_ENTRIES_MAX) * (ENTRY_BYTES_MAX + 2) + 64 * 1_024;
/// Entries that one call may append.
pub const BATCH_JOB_ENTRIES_MAX: usize = 1_024;
/// The size at which a new write-ahead log segment starts.
pub const SEGMENT_BYTES: u64 = 16 * 1_024 * 1_024;
/// A new segment also starts after this many frames, which bounds the replay at startup.
pub const SEGMENT_FRAMES: u64 = 512;
/// Space preallocated past the end of a segment, so that a few hundred entries fit on a full disk.
pub const RESERVE_BYTES: u64 = 256 * 1_024;
/// Queued requests; further callers block.
pub const JOBS_MAX: usize = 4_096;
/// Verified batches queued for the writer.
pub const BATCHES_WAITING_MAX: usize = 4;
/// Queued tiles, about 85 KiB each. The writer blocks beyond this.
pub const TILES_WAITING_MAX: usize = 32;
/// Authors per log. Each takes 80 bytes in memory and in every segment.
pub const AUTHORS_MAX: usize = 10_000;
/// Facts held while waiting for witnesses at startup.
pub const PENDING_MAX: usize = 4_096;
/// The default size limit of a log, about three million entries.
pub const LOG_BYTES_MAX: u64 = 1_024 * 1_024 * 1_024;
/// The overhead per entry: its length, its leaf hash and a share of the higher tiles.
pub const ENTRY_OVERHEAD_BYTES: u64 = 2 + 32 + 1;
/// The entries of one upload to a keeper, which must fit a message.
pub const UPLOAD_BYTES_MAX: usize = 32 * 1_024;
/// What each copy is charged for its directories and small files.
pub const COPY_OVERHEAD_BYTES: u64 = 32 * 1_024;
/// The newest copies whose checkpoints a keeper lists.
pub const HEADS_LISTED_MAX: usize = 4;
/// The newest copies of one agent that can be fetched from a keeper. Their sizes fit a message.
pub const SIZES_LISTED_MAX: usize = 3_000;
/// The latest versions of one reference whose entries its keepers store. Their sequences fit a
/// frame.
pub const VERSIONS_KEPT_MAX: usize = 512;
/// The space for all such entries. Beyond it, a keeper's lists stop growing.
pub const VERSIONS_BYTES_MAX: u64 = 256 * 1_024 * 1_024;
/// How often a full keeper measures its directory again.
pub const RECOUNT_AFTER: Duration = Duration::from_secs(30);
/// The quotas that an agent's logs with stolen keys may fill without counting against its own. The
/// bound keeps an agent from gaining unlimited space by reporting thefts.
pub const STOLEN_QUOTAS_MAX: u64 = 3;

const _: () = assert!(SIZES_LISTED_MAX * 19 + 64 < homing_types::limits::MESSAGE_BYTES_MAX);
const _: () = assert!(UPLOAD_BYTES_MAX >= ENTRY_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(SEGMENT_BYTES < LOG_BYTES_MAX / 16);
// Segments are named after their first bundle, so each must complete at least one.
const _: () = assert!(SEGMENT_FRAMES > homing_core::audit::limits::TILE_WIDTH);
