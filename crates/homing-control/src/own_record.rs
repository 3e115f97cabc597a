//! Waits for a change to appear in the agent's own record, which is re-signed at most once a second.

use std::time::Duration;

use homing_core::Command;
use homing_core::limits::PUBLISH_INTERVAL;
use homing_types::Record;

use crate::agent::AgentHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Bounds the wait, because a record that is too large omits some of its content.
const POLLS_MAX: u128 = 2 * PUBLISH_INTERVAL.as_millis() / POLL_INTERVAL.as_millis();

/// Publishes the record again, which makes callers discard their lists of this agent's tools.
pub async fn renew(agent: &AgentHandle) {
    let before = agent.query(|agent| agent.own_record().map(|record| record.sequence)).await;
    if let (Ok(Some(before)), Ok(_)) =
        (before, agent.command("the record", Command::RenewRecord).await)
    {
        wait_until(agent, move |record| record.sequence > before).await;
    }
}

/// Waits until the published record satisfies `done`. Returns at once if this instance is not publishing.
pub async fn wait_until(
    agent: &AgentHandle,
    done: impl Fn(&Record) -> bool + Clone + Send + 'static,
) {
    for _ in 0..POLLS_MAX {
        let done = done.clone();
        let finished = agent.query(move |agent| {
            agent.superseded_by().is_some() || agent.own_record().is_none_or(done)
        });
        if finished.await.unwrap_or(true) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
