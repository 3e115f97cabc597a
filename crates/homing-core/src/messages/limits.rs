//! Limits for messages between agents.

use std::time::Duration;

use homing_types::backoff::Backoff;
use homing_types::limits::MESSAGE_BYTES_MAX;

/// The maximum body size; larger data is sent as a file.
pub const BODY_BYTES_MAX: usize = 32 * 1_024;
/// The per-message overhead that counts towards every byte limit.
pub const OVERHEAD_BYTES: usize = 128;
/// The maximum number of messages per batch.
pub const BATCH_MAX: usize = 32;
/// The maximum batch size including overhead, enough for one full-size message.
pub const BATCH_BYTES_MAX: usize = 48 * 1_024;
/// The maximum length of an offered file's name.
pub const FILE_NAME_BYTES_MAX: usize = 255;

/// The maximum number of queued messages per peer.
pub const OUTBOX_PEER_MAX: usize = 1_024;
/// The maximum size of the queued messages per peer.
pub const OUTBOX_PEER_BYTES_MAX: usize = 4 << 20;
/// The maximum number of queued messages in total.
pub const OUTBOX_MAX: usize = 8_192;
/// The maximum size of the outbox, which is held in memory.
pub const OUTBOX_BYTES_MAX: usize = 16 << 20;
/// The maximum number of unread messages per sender.
pub const INBOX_PEER_MAX: usize = 1_024;
/// The maximum size of the unread messages per sender.
pub const INBOX_PEER_BYTES_MAX: usize = 4 << 20;
/// The maximum number of unread messages in total.
pub const INBOX_MAX: usize = 8_192;
/// The maximum size of the inbox, which is held in memory.
pub const INBOX_BYTES_MAX: usize = 16 << 20;
/// The maximum number of unread files per sender, including pending downloads.
pub const FILES_PEER_MAX: usize = 16;
/// The number of receipts cached per sender. This covers the batch and files in flight, with a
/// margin for senders restored from a backup.
pub const SEEN_PEER_MAX: usize = 1_024;
/// How many of a sender's receipts are evicted at once. Their index is in random order, so evicting
/// one for each message would add two pages to every commit.
pub const SEEN_EVICTED_AT_ONCE: usize = 64;
/// The number of receipts cached in total.
pub const SEEN_MAX: usize = 32_768;
/// The maximum number of copies per recipient, which covers all that its inbox can hold.
pub const COPIES_PEER_MAX: usize = INBOX_PEER_MAX;
/// The maximum size of the copies per recipient.
pub const COPIES_PEER_BYTES_MAX: usize = INBOX_PEER_BYTES_MAX;
/// The maximum number of copies in total. At any limit on copies, the oldest is dropped.
pub const COPIES_MAX: usize = 8_192;
/// The maximum size of the copies, which are held in memory.
pub const COPIES_BYTES_MAX: usize = 16 << 20;
/// How often one link is asked about copies without an answer.
pub const CHECKS_MAX: u32 = 8;
/// The number of recipients whose records are looked up in one second.
pub const LOOKS_PER_SECOND: usize = 8;
/// The maximum number of subscriptions per agent.
pub const TOPICS_MAX: usize = 64;
/// The number of failed messages that stay visible. Beyond it, the oldest is forgotten.
pub const FAILED_MAX: usize = OUTBOX_MAX;

/// The default time until an undelivered message expires.
pub const LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The longest lifetime that a sender may choose.
pub const LIFETIME_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The lifetime of a non-persistent event.
pub const LIVE_EVENT_LIFETIME: Duration = Duration::from_secs(30);
/// The delays between retransmissions on one link.
pub const RETRY: Backoff = Backoff::from_secs(2, 60);
/// How often a file is offered again until its final receipt arrives.
pub const REOFFER_INTERVAL: Duration = Duration::from_secs(300);
/// The longest interval between expiry checks, in case the wall clock jumps.
pub const SWEEP: Duration = Duration::from_secs(60);
/// The initial delay before a question about copies is repeated, which doubles with each attempt.
pub const CHECK_RETRY: Backoff = Backoff::unlimited(Duration::from_millis(500));
/// How long messages for a new instance wait for its answer, so that the copies can go first.
pub const CHECK_WAIT: Duration = Duration::from_secs(3);
/// The shortest interval between two reports of taken messages.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member without a link is dialled to settle copies.
pub const CALL: Duration = Duration::from_secs(20);
/// How long a link is needed after a report, which is enough to notice that it was dead.
pub const CALL_LINKED: Duration = Duration::from_secs(5);
/// How long some members are dialled before others get their turn, if messages wait for too many.
pub const TURN: Duration = Duration::from_secs(10);
/// The intervals between lookups of the recipients of copies.
pub const LOOK: Backoff = Backoff::from_secs(30, 600);
/// How long a message for a tag waits for a link to its member before another may get it.
pub const MEMBER_WAIT: Duration = Duration::from_secs(5);

const _: () = assert!(COPIES_PEER_MAX + 8 < homing_types::limits::CBOR_ITEMS_MAX);
const _: () = assert!(CHECKS_MAX < crate::limits::GARBAGE_MAX);
const _: () = assert!(BODY_BYTES_MAX + OVERHEAD_BYTES <= BATCH_BYTES_MAX);
const _: () = assert!(BATCH_BYTES_MAX + BATCH_MAX * 256 < MESSAGE_BYTES_MAX);
const _: () = assert!(OUTBOX_PEER_MAX <= OUTBOX_MAX && INBOX_PEER_MAX <= INBOX_MAX);
const _: () = assert!(BATCH_MAX + FILES_PEER_MAX < SEEN_PEER_MAX && SEEN_PEER_MAX < SEEN_MAX);
const _: () = assert!(LIFETIME.as_secs() < LIFETIME_MAX.as_secs());
