//! The limits of a call.

use std::time::Duration;

use homing_types::backoff::Backoff;

/// A live peer accepts or refuses a stream within this time; a shorter timeout proves nothing.
pub const SILENCE_MIN: Duration = Duration::from_millis(950);
/// How long a call waits for a sign of life: enough to find a peer that has moved, yet under 2 s.
pub(crate) const SILENCE_MAX: Duration = Duration::from_millis(1_800);
/// The longest silence that is excused after a call has been held up for long.
pub(crate) const OVERLOAD_SILENCE_MAX: Duration = Duration::from_secs(10);
/// The longest that such a call waits before it looks for signs of life again.
pub(crate) const PERIOD_MAX: Duration = Duration::from_secs(5);
/// How long a call may be held up although its peer is alive.
pub(crate) const BUSY_MAX: Duration = Duration::from_secs(120);
/// The longest that a call waits for a successor, unless the user chose a timeout.
pub const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a call waits for a tag's members while no relay is reachable. Only a relay can say that
/// a tag is unknown.
pub const TAG_WAIT_MAX: Duration = Duration::from_secs(15);
/// A wait that ends this much too late shows that this agent is busy, and may have missed an answer.
pub(crate) const LATENESS_MAX: Duration = Duration::from_millis(400);
/// The time that a peer gets to accept a stream, however long its link took.
pub(crate) const ACCEPT_MIN: Duration = Duration::from_secs(1);
/// How often an attempt goes on after its connection has ended. One restart can do that twice: with
/// its close, and with the news of its successor if the old instance was dialled in between.
pub(crate) const BREAKS_MAX: u8 = 2;
/// Nothing is begun with less time than this.
pub(crate) const USEFUL_MIN: Duration = Duration::from_millis(200);
/// The pauses before a peer is asked again.
pub(crate) const PAUSE: Backoff = Backoff::from_millis(25, 400);
/// How long a member may take before the next is dialled too, or a third of a shorter timeout.
pub(crate) const HEAD_START: Duration = Duration::from_millis(400);
/// The same for a member that shows signs of life, or half of a user's timeout.
pub(crate) const HEARD_HEAD_START: Duration = Duration::from_secs(4);
/// The members that are dialled in one round.
pub(crate) const DIALS_MAX: usize = 8;
/// The members that are dialled at once.
pub(crate) const RACERS_MAX: usize = 3;
/// How often one request to a tag is sent.
pub(crate) const SENDS_MAX: usize = 8;
/// How often an idempotent request is repeated after a member may have seen it, in case it is the
/// request that kills them.
pub(crate) const REPEATS_MAX: usize = 2;
/// The bytes that may follow a stream's header before the answer: about a first congestion window.
pub const FIRST_BYTES_MAX: usize = 16 * 1_024;
