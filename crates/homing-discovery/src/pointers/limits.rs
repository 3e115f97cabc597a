//! How often and how patiently the lookup server is asked.

use std::time::Duration;

use homing_types::backoff::Backoff;

/// The time for one request.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(5);
/// How often an unchanged pointer is stored again; iroh does the same.
pub(super) const REPUBLISH: Duration = Duration::from_secs(300);
/// The least time between two stored pointers. iroh's server takes one in 4 s from an address.
pub(super) const PUBLISH_PAUSE: Duration = Duration::from_secs(4);
/// The pause after a round of requests, which grows with each failure.
pub(super) const PAUSE: Backoff = Backoff::from_millis(500, 16_000);
/// The pointers that are fetched in one round.
pub(super) const FETCHES_MAX: usize = 8;
/// The peers that wait for a round. The core asks again for any that find no room.
pub(super) const WANTED_MAX: usize = 256;
/// How long the agent behind a code has to appear and answer.
pub(super) const MEETING_MAX: Duration = Duration::from_secs(10);
/// How often its pointer is fetched meanwhile.
pub(super) const MEETING_POLL: Duration = Duration::from_secs(1);
