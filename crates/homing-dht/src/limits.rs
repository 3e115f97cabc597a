//! Limits of the DHT, with their units, reasons and sources.

use std::time::Duration;

use homing_types::rate::Rate;

use crate::cluster::Bounds;

/// The replica count, bucket size and lookup width: `k` of Kademlia (IPTPS 2002 §2.3).
pub const K: usize = 20;
/// The smallest `k` that may be configured.
pub const K_MIN: usize = 2;
/// The largest `k` that may be configured; leafset listings, answers and lookups are sized for it.
pub const K_MAX: usize = 40;
/// Requests in flight per lookup: `alpha` of Kademlia.
pub const ALPHA: usize = 3;
/// Requests in flight once a lookup stops getting closer and only the k closest are left to query.
pub const ALPHA_LAST: usize = 10;
/// Disjoint paths of one lookup (S/Kademlia, ICPADS 2007 §4.4 uses 4–8).
pub const PATHS_MAX: usize = 8;

/// Closest candidates that must answer on each of several paths.
pub const PATH_WIDTH: usize = 8;

/// Failures in a row after which a contact is evicted at the next tick.
pub const FAILURES_TO_EVICT: u8 = 2;
/// Pings queued or in flight to unverified contacts of one subnet, plus one for each contact there
/// that has answered. This limits the traffic that false referrals can aim at a victim.
pub const GROUP_PER_QUEUE: usize = 2;
/// Unverified contacts kept per bucket.
pub const SPARES_PER_BUCKET: usize = 8;
/// Unverified contacts kept in total.
pub const SPARES_MAX: usize = 64;
/// Bucket slots that one IPv4 /24 or IPv6 /48 keeps when other subnets compete for them.
pub const GROUP_PER_BUCKET: usize = 2;
/// Table slots that one subnet keeps when other subnets compete for them.
pub const GROUP_PER_TABLE: usize = 10;
/// Slots among a lookup's k closest that one subnet keeps when other subnets compete for them.
pub const GROUP_PER_LOOKUP: usize = 3;

/// Candidates kept by a single-path lookup (at least 3 k); the farthest are dropped.
pub const CANDIDATES_MAX: usize = 64;
/// Candidates kept per additional path.
pub const CANDIDATES_PER_PATH: usize = 20;
/// Concurrent lookups; further commands are refused.
pub const LOOKUPS_MAX: usize = 256;
/// Pending requests; further ones are not sent.
pub const FLIGHTS_MAX: usize = 512;
/// Queued verification pings.
pub const VERIFY_QUEUE_MAX: usize = 64;
/// Contacts in one answer; see also [`contact_bytes_max`].
pub const CONTACTS_PER_ANSWER_MAX: usize = K_MAX;
/// Values in one answer.
pub const VALUES_PER_ANSWER_MAX: usize = 8;
/// Digests in one offer.
pub const OFFER_MAX: usize = 64;
/// Full sibling contacts sent in one exchange.
pub const FRESH_MAX: usize = 4;
/// Siblings listed by prefix in one exchange: a whole cluster, if there is one.
pub const KNOWN_MAX: usize = Bounds::MAX as usize;
/// Nodes that one region query contacts for a lookup or store.
pub const REGION_NODES_MAX: usize = 160;
/// Subtrees that one region query searches.
pub const REGION_LEVELS_MAX: usize = 8;
/// The time after which a lookup returns its partial result.
pub const LOOKUP_TIME_MAX: Duration = Duration::from_secs(30);
/// Contacts saved for the next start.
pub const PERSIST_MAX: usize = 64;
/// The interval between saves of the contacts.
pub const PERSIST_INTERVAL: Duration = Duration::from_secs(600);

/// Evicted contacts remembered in case they return after a partition (Bamboo: 20).
pub const LOST_MAX: usize = 20;
/// The interval between probes of evicted contacts.
pub const PARTITION_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The number of unknown nearby nodes in one response that indicates another partition. Fewer are
/// probably just new nodes.
pub const PARTITION_STRANGERS: usize = 3;

/// The minimum RTO, lower than in RFC 6298 to suit a LAN.
pub const RTO_MIN: Duration = Duration::from_millis(100);
/// The maximum RTO, short enough for interactive use.
pub const RTO_MAX: Duration = Duration::from_secs(5);
/// The RTO used before any round trip has been measured.
pub const RTO_UNKNOWN: Duration = Duration::from_millis(1_000);

/// How long a lookup waits for a dial before moving on.
pub const DIAL_ALLOWANCE: Duration = Duration::from_millis(1_000);

/// Values held for others, in records.
pub const VALUES_MAX: usize = 65_536;
/// Values held for others, in bytes.
pub const VALUE_BYTES_MAX: usize = 32 << 20;
/// Values that one storing peer may occupy, in records.
pub const VALUES_PER_PEER_MAX: usize = 8_192;
/// Values that one storing peer may occupy, in bytes.
pub const VALUE_BYTES_PER_PEER_MAX: usize = 4 << 20;
/// Claims kept per name. Further claims are refused until one expires.
pub const CLAIMS_PER_NAME_MAX: usize = 8;
/// Peers with an individual storage quota; the rest share one.
pub const STORERS_MAX: usize = 4_096;
/// The lifetime of a cached copy just outside the replica set.
pub const CACHE_LIFE_MAX: Duration = Duration::from_secs(3_600);
/// The shortest lifetime worth caching.
pub const CACHE_LIFE_MIN: Duration = Duration::from_secs(10);

/// Queries accepted from one peer.
pub const QUESTIONS: Rate = Rate::new(50, 200);
/// Stores accepted from one peer; a sibling sends a new node all its values at once.
pub const STORES: Rate = Rate::new(5, 64);
/// Signature checks for all peers together (one core manages about 25,000 per second).
pub const VERIFIES: Rate = Rate::new(2_000, 4_000);
/// Peers that are rate-limited individually; a power of two.
pub const RATED_PEERS: usize = 64;

/// The size of a FindNode answer for k ≤ 20. Twenty contacts with identity, instance and IPv6
/// address take 1,770 bytes. Relay-only contacts take more, so the farthest are left out.
pub const NODES_ANSWER_BYTES_MAX: usize = 2_200;
/// The overhead of a response: request ID, role, body and list headers.
const ANSWER_HEAD_BYTES: usize = 16;

/// Bytes that the contacts of one answer may take; grows with k beyond 20.
#[must_use]
pub const fn contact_bytes_max(k: usize) -> usize {
    let wide = if k > K { k } else { K };
    NODES_ANSWER_BYTES_MAX * wide / K - ANSWER_HEAD_BYTES
}

/// Share of a bucket that faster contacts may take over within [`SWAP_WINDOW`].
pub const SWAP_SHARE: f64 = 0.3;
/// The period to which [`SWAP_SHARE`] applies.
pub const SWAP_WINDOW: Duration = Duration::from_secs(3_600);

const _: () = assert!(ALPHA <= ALPHA_LAST && ALPHA_LAST <= K);
const _: () = assert!(CANDIDATES_MAX >= 3 * K && K <= K_MAX);
const _: () = assert!(contact_bytes_max(K_MAX) < homing_types::limits::MESSAGE_BYTES_MAX / 2);
const _: () = assert!(RATED_PEERS.is_power_of_two());
const _: () = assert!(CLAIMS_PER_NAME_MAX <= VALUES_PER_ANSWER_MAX);
