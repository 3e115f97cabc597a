//! Limits of the gossip protocol, with their units, reasons and sources.

use std::time::Duration;

use homing_types::rate::Rate;

use homing_types::limits::{
    CERTIFIED_RECORD_BYTES_MAX, MESSAGE_BYTES_MAX, RECORDS_PER_MESSAGE_MAX,
};

/// Entries in a private node's table.
pub const ENTRIES_PRIVATE_MAX: usize = 2_048;
/// Signed bytes in a private node's table.
pub const ENTRY_BYTES_PRIVATE_MAX: usize = 1 << 20;
/// Entries in a public node's table.
pub const ENTRIES_PUBLIC_MAX: usize = 131_072;
/// Signed bytes in a public node's table.
pub const ENTRY_BYTES_PUBLIC_MAX: usize = 64 << 20;
/// Sequence numbers kept for records that expired before an older version would have.
pub const FLOORS_MAX: usize = 16_384;
/// Records remembered briefly after being forwarded without storing, to prevent loops.
pub const PASSING_MAX: usize = 512;
/// The maximum horizon depth, in leading bits that a stored ID must share with ours.
pub const DEPTH_MAX: u8 = 40;
/// The horizon widens when the table is below its capacity divided by this.
pub const WIDEN_DIVISOR: usize = 3;
/// The minimum interval between widenings of the horizon.
pub const WIDEN_INTERVAL: Duration = Duration::from_secs(600);
/// A full table first evicts records with less remaining lifetime than this. Agents renew halfway
/// through 24 h, so only offline agents are affected.
pub const AGED_LIFE_MIN: Duration = Duration::from_secs(11 * 3_600);
/// The minimum remaining lifetime for reconciling a record, which allows for clock skew.
pub const LIFE_MIN: Duration = Duration::from_secs(60);

/// The maximum number of gossip peers; further ones are ignored. Leaves do not count.
pub const PEERS_MAX: usize = 256;
/// Entries announced in one `Have`, or listed in one `Ranges`.
pub const ITEMS_MAX: usize = 1_024;
/// Entries offered per `Ranges` message; the next reconciliation finds the rest.
pub const OFFERS_MAX: usize = 2_048;
/// Entries asked for in one `Pull`.
pub const PULL_MAX: usize = 256;
/// Announcements waiting for one peer.
pub const HAVE_QUEUE_MAX: usize = 8_192;
/// Requested records queued for one peer.
pub const SERVE_QUEUE_MAX: usize = 4_096;
/// Missing records tracked across all peers.
pub const MISSING_MAX: usize = 16_384;
/// Outstanding record requests per peer.
pub const WINDOW: usize = 192;
/// Peers remembered per wanted record.
pub const SOURCES_MAX: usize = 4;
/// Requests for a record before leaving it to reconciliation.
pub const TRIES_MAX: u8 = 4;

/// Ranges in one message.
pub const RANGES_MAX: usize = 64;
/// The number of parts into which a differing range is split.
pub const BRANCHES: usize = 16;
/// The size up to which a range is listed instead of split.
pub const LEAF: usize = 32;

/// The reconciliation interval when idle, ± 25 %.
pub const ROUND: Duration = Duration::from_secs(30);
/// The reconciliation interval after a difference was found.
pub const ROUND_FAST: Duration = Duration::from_secs(5);
/// How long the shorter interval applies after a difference.
pub const FAST_PERIOD: Duration = Duration::from_secs(20);
/// How long the higher ID on a new link waits for the lower one to start reconciling.
pub const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of records pulled from one peer that triggers another reconciliation.
pub const BULK_MIN: usize = 256;

/// The batching delay for announcements (`lazyPush` in Plumtree, SRDS 2007 §3.4).
pub const HAVE_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of unacknowledged announcements per record and peer.
pub const HAVES_MAX: u8 = 4;
/// The initial retransmission timeout, doubled on each retry.
pub const RETURN_UNKNOWN: Duration = Duration::from_millis(500);
/// The minimum retransmission timeout, which covers [`HAVE_DELAY`] and transit time.
pub const RETURN_MIN: Duration = Duration::from_millis(300);
/// The maximum retransmission timeout.
pub const RETURN_MAX: Duration = Duration::from_secs(4);
/// Only one in this many duplicates prunes its link, which avoids constant regrafting under load.
pub const PRUNE_PART: u32 = 8;
/// How long in-flight pushes may still arrive on a pruned link.
pub const PRUNE_SETTLES: Duration = Duration::from_secs(1);
/// Attempts to start a reconciliation before waiting for the next round.
pub const BEGINS_MAX: u8 = 4;
/// The minimum age of a link before reconciled records are pushed over it. A younger link relies on
/// its own first reconciliation.
pub const SETTLED: Duration = Duration::from_secs(10);
/// Records received this recently, after the link came up, are assumed to be in transit and do not
/// count as differences.
pub const IN_TRANSIT: Duration = Duration::from_secs(5);
/// How long to wait for a push before requesting an announced record (Plumtree §3.4).
pub const GRAFT_DELAY: Duration = Duration::from_millis(500);
/// The timeout after which a record is requested from another peer.
pub const PULL_TIMEOUT: Duration = Duration::from_secs(1);
/// The retry interval for rate-limited work.
pub const BUDGET_TICK: Duration = Duration::from_millis(250);
/// Expired entries are dropped this often; they are not served in between.
pub const SWEEP: Duration = Duration::from_secs(60);

/// Bytes sent to one peer: a burst of 3,000 records, then 400 per second.
pub const BYTES_OUT: Rate = Rate::new(131_072, 1_048_576);
/// Bytes accepted from one peer. [`BYTES_OUT`] keeps an honest peer below this.
pub const BYTES_IN: Rate = Rate::new(262_144, 2_097_152);
/// Messages accepted from one peer.
pub const MESSAGES_IN: Rate = Rate::new(64, 512);
/// Records pushed to one peer; the excess is announced instead.
pub const PUSHES_OUT: Rate = Rate::new(20, 300);
/// Unsolicited records accepted from one peer.
pub const PUSHES_IN: Rate = Rate::new(30, 450);
/// `Ranges` messages accepted from one peer; each costs a table scan.
pub const RANGES_IN: Rate = Rate::new(8, 64);
/// New identities accepted from one peer, which limits flooding with generated keys.
pub const NEWCOMERS_IN: Rate = Rate::new(10, 20_000);
/// Signature checks for all peers together (one core manages about 25,000 per second).
pub const VERIFIES: Rate = Rate::new(2_000, 8_192);

/// The number of forged records after which a peer is muted.
pub const FORGED_MAX: u8 = 3;
/// How long a peer stays muted, even if it reconnects.
pub const MUTE: Duration = Duration::from_secs(600);
/// Offenders remembered.
pub const OFFENDERS_MAX: usize = 256;

const _: () = assert!(PUSHES_OUT.burst < PUSHES_IN.burst && BYTES_OUT.burst < BYTES_IN.burst);
const _: () =
    assert!(RECORDS_PER_MESSAGE_MAX * (CERTIFIED_RECORD_BYTES_MAX + 8) < MESSAGE_BYTES_MAX - 64);
const _: () = assert!(ITEMS_MAX * super::message::ITEM_BYTES < MESSAGE_BYTES_MAX / 2);
const _: () = assert!(HAVE_DELAY.as_millis() < RETURN_MIN.as_millis());
const _: () = assert!(RANGES_MAX >= BRANCHES && ITEMS_MAX >= LEAF * BRANCHES);
