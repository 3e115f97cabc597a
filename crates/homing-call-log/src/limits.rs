//! Limits of the call log.

use std::time::Duration;

/// Records that may wait for the disk: three seconds of 10,000 calls a second. More are dropped.
pub(crate) const QUEUE_CALLS_MAX: usize = 32_768;
/// How long the writer collects records after a write. A crash loses at most these.
pub(crate) const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a check of the disk's free space holds. The reserve is far more than the log writes in it.
pub(crate) const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a query waits for the queue to be written.
pub(crate) const FLUSH_WAIT_MAX: Duration = Duration::from_millis(500);
/// The pause between attempts while the disk cannot be written.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The length of a path or rule in a record. Longer ones are cut.
pub(crate) const LONG_TEXT_BYTES_MAX: usize = 512;
/// The length of any other text.
pub(crate) const TEXT_BYTES_MAX: usize = 128;
/// The tags in a record.
pub(crate) const TAGS_MAX: usize = 32;
/// How much of a file is read at once. It exceeds the longest line.
pub(crate) const CHUNK_BYTES: usize = 128 * 1_024;

/// The log is removed in this many steps, by size and by age.
pub(crate) const SEGMENTS_PER_LOG: u32 = 16;
/// The size of a segment, all of which is hashed for one proof.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 8 << 20;
/// IDs are reserved on disk in blocks, so that none is used again after a loss of power.
pub(crate) const IDS_RESERVED: u64 = 100_000;

/// The longest time until the audit log commits to a call: about 3 MB of entries a year.
pub(crate) const BATCH_AGE_MAX: Duration = Duration::from_secs(3_600);
/// The segments in one batch: about seven million calls at the default size.
pub(crate) const BATCH_PARTS_MAX: usize = 256;
/// The hashes in a proof of one call.
pub(crate) const PATH_HASHES_MAX: usize = 64;

/// The refused calls of one peer that are written at once, and then per minute.
pub(crate) const REFUSALS_PER_PEER: (u64, u64) = (10_000, 30);
/// The same for all peers together, because identities cost nothing.
pub(crate) const REFUSALS_IN_ALL: (u64, u64) = (50_000, 120);
/// The peers whose refusals are counted separately. Further ones share one allowance.
pub(crate) const REFUSED_PEERS_MAX: usize = 1_024;

/// The calls that a query returns by default, and at most.
pub(crate) const QUERY_CALLS_DEFAULT: u32 = 100;
pub(crate) const QUERY_CALLS_MAX: u32 = 10_000;
/// A follower may fall behind by this many groups of as many calls.
pub(crate) const FOLLOW_BACKLOG: usize = 128;

// JSON spells a control character with six bytes.
const _: () =
    assert!(6 * (2 * LONG_TEXT_BYTES_MAX + (TAGS_MAX + 16) * TEXT_BYTES_MAX) < CHUNK_BYTES);
