//! Limits for references.

use std::time::Duration;

pub use crate::io::LIFETIME_LASTING;

/// The maximum number of references per identity. Withdrawn ones count against no limit.
pub const OWN_MAX: usize = 16_384;
/// The withdrawals that an agent remembers of its own, and again for others. The oldest is forgotten,
/// so a keeper that has missed this many can bring a reference back.
pub const WITHDRAWN_MAX: usize = OWN_MAX;
/// The references with one value that are looked at when it gets another name.
pub const SYNONYMS_MAX: usize = 16;
/// The newest references of an owner, which it announces and its relays always store. Older ones rest.
pub const ANNOUNCED_MAX: usize = 256;
/// The same for an owner's withdrawals, and for what a keeper announces of one owner.
pub const REPEATED_MAX: usize = 64;
/// The records that go to a peer at once, well within its link's queue.
pub const BURST_MAX: u32 = REPEATED_MAX as u32;
/// The records that wait for their turn with one peer.
pub const BACKLOG_MAX: usize = 1_024;
/// The pause between those, which keeps within the link's rate limit.
pub const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// The number of versions in a reference's history; the audit log keeps all of them.
pub const HISTORY_MAX: usize = 256;
/// The maximum number of keepers per reference.
pub const KEEPERS_MAX: usize = 16;
/// The maximum number of references kept for other agents.
pub const KEPT_MAX: usize = 65_536;
/// The maximum number of references kept at one peer's request.
pub const KEPT_PER_PEER_MAX: usize = OWN_MAX;
/// The number of resolved references saved to prevent rollback. The least recently resolved one is
/// evicted first.
pub const RESOLVED_MAX: usize = 16_384;
/// The size of the reference cache, which evicts its oldest entry first.
pub const KNOWN_MAX: usize = 1_024;
/// The cache quota of an untrusted peer on a public node.
pub const SHOWN_PER_PEER_MAX: usize = 64;
/// The cache quota of a trusted peer.
pub const HEARD_PER_PEER_MAX: usize = 512;
/// The maximum number of items in a `Have` message (32 KiB).
pub const HAVE_MAX: usize = 1_024;
/// The maximum number of items in a `Pull` message, so that the replies fit a link's rate limit.
pub const PULL_MAX: usize = 256;
/// The minimum interval between forwarded updates of one reference.
pub const FORWARD_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum record lifetime, long enough to tolerate some clock skew.
pub const LIFETIME_MIN: Duration = Duration::from_secs(30);
/// The maximum record lifetime.
pub const LIFETIME_MAX: Duration = homing_types::limits::REFERENCE_LIFETIME_MAX;
/// How long readers may cache a record by default, as the IPNS specification suggests.
pub const TTL_DEFAULT: Duration = Duration::from_secs(5 * 60);
/// A record is renewed after its lifetime divided by this number, or sooner.
pub const RENEW_SHARE: u32 = 8;
/// How often a lasting reference is renewed while it rests.
pub const RESTING_RENEWAL: Duration = Duration::from_secs(LIFETIME_LASTING.as_secs() / 3);
/// The number of missed renewals after which the owner counts as having been offline.
pub const AWAY_SHARE: u32 = 2;
/// The initial delay after a failed announcement, which doubles with each attempt.
pub const RETRY_FIRST: Duration = Duration::from_secs(5);
/// The delay before the first announcement, which lets links and the DHT start up.
pub const START_WAIT: Duration = Duration::from_millis(500);
/// The grace period after startup or first publication before missing replicas are reported.
pub const SETTLE_TIME: Duration = Duration::from_secs(60);
/// The replication success rate below which the announcement interval is halved.
pub const REPLICAS_GOOD: f64 = 0.5;

/// The maximum number of concurrent resolutions.
pub const RESOLUTIONS_MAX: usize = 256;
/// The maximum number of peers queried per resolution.
pub const ASKED_MAX: usize = 8;
/// How long to wait for a peer's answer.
pub const PEER_TIMEOUT: Duration = Duration::from_millis(700);
/// How long to wait for the DHT if a peer has answered.
pub const DHT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a DHT lookup on behalf of a neighbour.
pub const PROXY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of concurrent DHT lookups on behalf of neighbours.
pub const PROXY_LOOKUPS_MAX: usize = 64;
/// The maximum number of concurrent DHT lookups for one neighbour.
pub const PROXY_LOOKUPS_PER_PEER_MAX: usize = 8;

/// How many withdrawals of one name a recovery allows for. Each costs one key derivation.
pub const GENERATIONS_SEARCHED: u32 = 256;

/// The maximum number of keys that one agent announces to a tracker.
pub const HOLDINGS_MAX: usize = 2_048;
/// The number of keys in a tracker's table above which each peer gets only [`HOLDINGS_ASSURED`].
pub const HOLDINGS_TOTAL_MAX: usize = 262_144;
/// The number of keys that a tracker accepts from a peer even when its table is full.
pub const HOLDINGS_ASSURED: usize = 16;
/// The maximum number of holders that a tracker takes from its table for one answer.
pub const HOLDERS_LISTED_MAX: usize = 16;
/// How long to wait for a tracker's answer.
pub const HOLDERS_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(8 * HOLDINGS_MAX + 16 < homing_types::limits::MESSAGE_BYTES_MAX);
const _: () = assert!(32 * HAVE_MAX + 16 < homing_types::limits::MESSAGE_BYTES_MAX);
const _: () = assert!(HEARD_PER_PEER_MAX < KNOWN_MAX && PULL_MAX <= HEARD_PER_PEER_MAX);
const _: () = assert!(KEPT_PER_PEER_MAX < KEPT_MAX && SHOWN_PER_PEER_MAX < KNOWN_MAX);
const _: () = assert!(LIFETIME_MIN.as_secs() * 8 < LIFETIME_MAX.as_secs());
