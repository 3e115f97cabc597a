//! The limits of the mesh.

use std::time::Duration;

use homing_types::limits::{IPNS_BYTES_MAX, MESSAGE_BYTES_MAX};

/// The linked registries that are followed at once.
pub(super) const FOLLOWED_MAX: usize = 32;
/// The registries to which a link is kept, so that the mesh outlives the one that was joined.
pub(super) const LINKED_MAX: usize = 8;
/// How often the links are looked at.
pub(super) const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// How often the database is asked for registries to link to.
pub(super) const CHOICE_INTERVAL: Duration = Duration::from_secs(5);
/// Entries of the journal in one reply.
pub(super) const ITEMS_MAX: u32 = 64;
/// The bytes of a card in one reply, and those after which a reply takes no more items.
pub(super) const PART_BYTES: usize = 48 * 1_024;
/// How long a reply waits for a change.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(15);
/// The replies that may wait; further requests are answered at once.
pub(super) const HELD_MAX: usize = 128;
/// The requests over links that are worked on at once; further ones are dropped.
pub(super) const REQUESTS_MAX: usize = 2 * HELD_MAX;
/// How long a reply may take, besides [`HOLD_TIME`].
pub(super) const REPLY_TIME: Duration = Duration::from_secs(10);
/// How often a request of about 20 bytes is repeated over a link until its reply comes.
pub(super) const REPEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a client's request for a card waits for the other registries.
pub(super) const CARD_TIME: Duration = Duration::from_secs(3);
/// The pause before each request, which keeps a follower at half of the default rate limit.
pub(super) const REQUEST_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a failure, and after a reply that neither waited nor brought anything.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a journal is read from its start, for what was refused or not yet published before.
pub(super) const FULL_PASS_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

// The last item may be the largest, and each item and the envelopes need a few bytes more.
const _: () = assert!(PART_BYTES + IPNS_BYTES_MAX + 64 * ITEMS_MAX as usize <= MESSAGE_BYTES_MAX);
