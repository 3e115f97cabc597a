//! The sizes of a ledger, and how long a drain waits for a caller that says nothing.

use std::time::Duration;

/// The pending requests of one channel. The oldest is forgotten.
pub(super) const REQUESTS_MAX: usize = 1_024;
/// The calls of one service that may be resumed. The oldest is forgotten.
pub(super) const INTERRUPTED_MAX: usize = 256;
/// The tasks, questions and contexts of one service, about 8 MB. The caller that has the most
/// loses some, finished ones first.
pub(super) const HELD_MAX: usize = 16_384;

/// The time for a response to reach its client, and for the request that follows it at once.
pub(super) const DELIVERY: Duration = Duration::from_secs(2);
/// How soon a client resumes a response. The official SDKs wait for one second.
pub(super) const RESUMPTION: Duration = Duration::from_secs(5);
/// A stream that is resumed later than this is taken for a subscription.
pub(super) const RESUMPTION_MAX: Duration = Duration::from_secs(60);
/// How long a task is awaited after its last poll: three times the 5 s that servers often suggest.
pub(super) const POLL_PATIENCE_MIN: Duration = Duration::from_secs(15);
/// A client that polls more slowly gets twice its longest pause, up to this.
pub(super) const POLL_PATIENCE_MAX: Duration = Duration::from_secs(120);
/// How long a person has for a question, from when it was asked.
pub(super) const INPUT_PATIENCE: Duration = Duration::from_secs(60);
/// Work that nobody has asked about for this long is abandoned, and no longer reported.
pub(super) const UNATTENDED_MAX: Duration = Duration::from_secs(24 * 3_600);
