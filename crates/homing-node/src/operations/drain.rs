//! Operations that drain the agent.

use std::time::Duration;

use homing_api::drain::{DrainRequest, DrainStatus, GRACE_MAX};
use homing_api::{ApiError, Code, HOMING};

use crate::node::Node;

impl Node {
    /// Refuses new streams to this agent's services, tells the peers, and waits until the running
    /// requests have ended or the grace period has passed. The request can also stop the node
    /// afterwards, or cancel an earlier drain.
    ///
    /// # Errors
    /// `usage` for a grace period above ten minutes, or for cancelling a stop.
    pub async fn drain(&self, request: DrainRequest) -> Result<DrainStatus, ApiError> {
        let drain = &self.shared.drain;
        let grace = request.grace_ms.map_or(drain.grace, Duration::from_millis);
        if grace > GRACE_MAX {
            return Err(ApiError::new(Code::Usage, "the grace period can be at most 10m"));
        }
        if request.cancel && (request.stop || drain.is_stopping()) {
            return Err(ApiError::new(Code::Usage, "a stop cannot be cancelled")
                .hint(format!("once the daemon has stopped: {HOMING} up")));
        }

        if request.stop {
            drain.stop(grace).await;
            self.shared.agent.failure().map_or(Ok(()), Err)?;
            let mut status = self.drain_status();
            status.changed = true;
            return Ok(status);
        }

        let changed = drain.set_by_hand(!request.cancel).await;
        if !request.cancel {
            tokio::select! {
                () = drain.wait(grace) => {}
                () = self.shared.agent.ended() => {}
            }
        }

        let mut status = self.drain_status();
        status.changed = changed;
        Ok(status)
    }

    /// Returns whether this agent is draining, and which work is unfinished or was cut.
    #[must_use]
    pub fn drain_status(&self) -> DrainStatus {
        let mut status =
            DrainStatus { draining: self.shared.streams.is_draining(), ..Default::default() };
        if let Some(cut) = self.shared.drain.cut() {
            status.cut = cut.total() as u64;
            status.work.clone_from(&cut.named);
            status.idle = cut.idle as u64;
            status.idle_connections.clone_from(&cut.named_idle);
        } else {
            let unfinished = self.shared.drain.unfinished();
            status.running = unfinished.running as u64;
            status.unattended = unfinished.unattended as u64;
            status.work = unfinished.named;
            status.idle = unfinished.idle as u64;
            status.idle_connections = unfinished.named_idle;
        }
        if let Some(undelivered) = self.shared.drain.undelivered() {
            status.undelivered = undelivered.messages;
            status.undelivered_to.clone_from(&undelivered.recipients);
        }
        status.grace_ms = self.shared.drain.grace.as_millis() as u64;
        status
    }
}
