//! Limits for storing and transferring content.

use std::time::Duration;

use homing_types::backoff::Backoff;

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
/// The pauses before a holder is asked again.
pub(super) const RETRY: Backoff = Backoff::from_millis(250, 2_000);
/// The maximum number of entries in a listing.
pub(super) const LISTED_MAX: usize = 10_000;
/// The causes that a health item lists.
pub(super) const SHOWN_MAX: usize = 8;
/// The holders that one download uses at once.
pub(super) const SOURCES_MAX: usize = 4;
/// A download with fewer missing bytes asks one holder after another.
pub(super) const PARALLEL_BYTES_MIN: u64 = 16 << 20;
/// The smallest share, 8 MiB in groups, that is taken from another holder at once. What that holder
/// has already sent of it is wasted.
pub(super) const SHARE_GROUPS_MIN: u64 = 512;
/// How long an idle holder waits before it takes a smaller one, which helps a slow holder out.
pub(super) const SHARE_PATIENCE: Duration = Duration::from_millis(500);
/// A running download syncs whenever this much has arrived, so that the disk works meanwhile.
pub(super) const SYNC_BYTES: u64 = 8 << 20;
/// How often it looks whether that is so. The disk is idle for as long.
pub(super) const SYNC_PAUSE: Duration = Duration::from_millis(20);
/// The large files that wait for such a sync, each with open descriptors. Others wait for the end.
pub(super) const UNSYNCED_MAX: usize = 32;
/// A smaller file is copied to its destination afterwards, instead of while it arrives.
pub(super) const MIRROR_BYTES_MIN: u64 = 1 << 20;
/// A download of this size leaves only one of its two copies in the page cache.
pub(super) const UNCACHED_BYTES_MIN: u64 = 128 << 20;
/// The maximum number of requests that are sent at once, which fit into any stream's window.
pub(super) const REQUESTS_MAX: usize = 1_024;
/// The number of pieces of content that are remembered as verified.
pub(super) const VERIFIED_MAX: usize = 100_000;
/// How long a small download waits for bytes before it also asks the next holders.
pub(super) const HEDGE_AFTER: Duration = Duration::from_secs(1);
/// The shortest run of zeros that a destination's file gets as a hole.
pub(super) const HOLE_BYTES_MIN: usize = 4_096;
/// A smaller file that has grown travels whole, which saves a round trip.
pub(super) const APPENDED_BYTES_MIN: u64 = 1 << 20;
/// The files of one version that are examined for that, one after another.
pub(super) const APPENDED_MAX: usize = 16;

// Rereading

/// The pause for each 16 KiB that is reread, which makes at most 8 MB/s.
pub(super) const SCRUB_GROUP_TIME: Duration = Duration::from_millis(2);
/// The groups that are read at once, so that a spinning disk seeks little.
pub(super) const SCRUB_STEP_GROUPS: u64 = 512;
/// The rest after a round lasts this many times as long as the round, within these bounds.
pub(super) const SCRUB_REST_FACTOR: u32 = 100;
pub(super) const SCRUB_REST_MIN: Duration = Duration::from_secs(3_600);
pub(super) const SCRUB_REST_MAX: Duration = Duration::from_secs(7 * 86_400);
/// The pauses between attempts to repair damaged content.
pub(super) const REPAIR_RETRY: Backoff = Backoff::from_secs(5, 600);

// Many readers

/// How long a large download relies on other holders alone, before it also asks the publisher.
pub(super) const SPARING_TIME: Duration = Duration::from_secs(20);
/// The pause between a download's questions to the trackers. It grows in a long download.
pub(super) const SEARCH_PAUSE: Duration = Duration::from_millis(500);
pub(super) const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a reader keeps its turn after a request: until the others have heard that it is done.
pub(super) const SEAT_LINGER: Duration = Duration::from_millis(1_500);
/// The time over which a holder measures whether its last reader has added to its rate.
pub(super) const CROWD_WINDOW: Duration = Duration::from_secs(3);
/// The files and folders that an agent announces, newest first, beside those that it keeps.
pub(super) const ANNOUNCED_MAX: usize = 256;

// Passing copies on

/// How long a request waits for the publisher's latest audience, before the stored one decides.
pub(super) const AUDIENCE_WAIT: Duration = Duration::from_millis(800);
/// How long the fleet, and then the publisher, may take to be reached for that.
pub(super) const AUDIENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The bounds of the time for which a publisher is not asked again.
pub(super) const AUDIENCE_REST_MIN: Duration = Duration::from_millis(500);
pub(super) const AUDIENCE_REST_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for the reader's evidence. The reader is then told to try again.
pub(super) const EVIDENCE_WAIT: Duration = Duration::from_secs(3);
/// The pause between two looks at that evidence, or at this agent's own audience.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(50);
/// How often a running upload is checked against its publisher's audience and the policy.
pub(super) const CLEARANCE_TIME: Duration = Duration::from_secs(5);
/// The latest holders that a publisher tells of a change. The others have to ask.
pub(super) const TOLD_MAX: usize = 256;

// Folders

/// The maximum number of files and directories in a folder.
pub(super) const ENTRIES_MAX: u64 = 250_000;
/// The maximum length of a path inside a folder, which is `PATH_MAX` on macOS.
pub(super) const PATH_BYTES_MAX: usize = 1_024;
/// The maximum length of one name, as on most file systems.
pub(super) const NAME_BYTES_MAX: usize = 255;
/// The maximum length of all paths together, which bounds the memory for a folder.
pub(super) const PATHS_BYTES_MAX: u64 = 32 << 20;
/// The maximum size of a manifest, which is enough for one part for each entry.
pub(super) const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The maximum size of one part of a manifest.
pub(super) const PART_BYTES_MAX: u64 = 512 << 10;
/// The least size of a part, and half of the mean. A change costs one part and the list of all
/// parts, and this balances the two for a folder of about 100 MB.
pub(super) const PART_BYTES_MIN: u64 = 32 << 10;
/// The size at which a part ends in any case.
pub(super) const PART_BYTES_FULL: u64 = 96 << 10;
/// The largest file that goes inside a part.
pub(super) const INLINE_BYTES_MAX: u64 = 64 << 10;
/// In a folder with fewer files, each is content of its own, so no unchanged byte travels again.
pub(super) const INLINE_FROM_FILES: u64 = 256;
/// The destinations whose files are remembered as fetched, the latest first.
pub(super) const DESTINATIONS_MAX: usize = 256;
/// The references whose files are remembered for one directory. Older files count as the user's.
pub(super) const REFERENCES_PER_DESTINATION_MAX: usize = 64;
/// The earlier holders of a name, and the removed members, among which a reference is looked for.
pub(super) const PREDECESSORS_MAX: usize = 16;

// Versions and keepers

/// The versions of one reference that stay stored: the latest, and two to go back to.
pub(super) const VERSIONS_KEPT: usize = 3;
/// The number of references whose versions a reader manages. What comes with a further one stays.
pub(super) const LABELS_MAX: usize = 4_096;
/// The members of a tag that keep a copy, unless the publisher names another number.
pub(super) const COPIES_DEFAULT: u32 = 2;
/// How often copies are counted, and the store is looked at.
pub(super) const UPKEEP_PAUSE: Duration = Duration::from_secs(10);
/// How often a keeper that no tracker lists is asked, and a volunteer looks for a new version.
pub(super) const RECHECK_PAUSE: Duration = Duration::from_secs(60);
/// The newest references of an owner, whose copies are counted one by one.
pub(super) const WATCHED_MAX: usize = 16;
/// How many other references an owner or a keeper looks after at once.
pub(super) const TENDED_MAX: usize = 8;
/// With more references than this, the store is looked at once for several changes.
pub(super) const FEW_REFERENCES: usize = 64;
/// How often the oldest references are looked after.
pub(super) const RESTING_PAUSE: Duration = Duration::from_secs(86_400);
/// How long a keeper may be silent while it verifies, waits for a free download or syncs.
pub(super) const KEEPER_SILENCE_MAX: Duration = Duration::from_secs(600);
/// The versions that a keeper takes at once, in all and from one peer. Others are told to retry.
pub(super) const TAKEN_MAX: usize = 128;
pub(super) const TAKEN_PER_PEER: usize = 16;
/// The versions in a reference's history; the audit log has the older ones too.
pub(super) const VERSIONS_LISTED_MAX: usize = 10_000;
/// How long to wait for a keeper's list of references.
pub(super) const RECALL_TIMEOUT: Duration = Duration::from_secs(5);

const _: () = assert!(PART_BYTES_FULL + 2 * INLINE_BYTES_MAX < PART_BYTES_MAX);
const _: () = assert!(ENTRIES_MAX * 48 < MANIFEST_BYTES_MAX);
const _: () =
    assert!(EVIDENCE_WAIT.as_millis() + AUDIENCE_WAIT.as_millis() < STALL_MAX.as_millis());
const _: () = assert!(SEARCH_PAUSE.as_millis() < SEAT_LINGER.as_millis());
