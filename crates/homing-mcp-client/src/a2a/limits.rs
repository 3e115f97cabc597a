//! The limits of calls to A2A agents.

use std::time::Duration;

use homing_types::backoff::Backoff;

/// How long a call waits for its answer by default; long, because models can take minutes.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a question of an assistant waits for a stream to its agent.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for the agent's card.
pub(crate) const CARD_TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses before the polls of a running task.
pub(super) const TASK_POLL_PAUSE: Backoff = Backoff::from_millis(50, 500);
/// How long polling continues while the agent is unreachable.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(15);
/// How long to wait for a newer record when the served card does not match the known one.
pub(super) const RECORD_LAG_MAX: Duration = Duration::from_secs(5);
/// The same for a record without a card; shorter, because most such agents really have none.
pub(super) const FIRST_CARD_LAG_MAX: Duration = Duration::from_millis(300);
/// The interval at which that record is looked up.
pub(super) const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(100);
