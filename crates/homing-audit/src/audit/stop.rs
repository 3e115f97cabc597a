//! Logs the updates of references that are still pending when the agent is about to stop.

use std::time::Duration;

use homing_audit_log::pending_updates;
use homing_core::audit::history::Link;
use tokio::time::{sleep, timeout};

use super::AuditLog;

/// The time that is left to witnesses, and then to the disk. A stop allows three seconds in all.
const RELEASE_WAIT: Duration = Duration::from_millis(800);
const RELEASE_POLL: Duration = Duration::from_millis(20);

impl AuditLog {
    /// Ends the wait that follows a start, if it holds back an update. Neither a log keeper nor the
    /// chain gets a pending fact, so it would be lost with this host. A log that a witness has
    /// contradicted stays closed.
    pub(crate) async fn release_updates(&self) {
        let logged = || async {
            while pending_updates(&self.dir) > 0 {
                sleep(RELEASE_POLL).await;
            }
        };
        if timeout(RELEASE_WAIT, logged()).await.is_ok() {
            return;
        }
        match self.log.get() {
            Some(log) if !self.is_new() => log.release(),
            _ => self.link(self.started, Link::Unanswered),
        }
        let _ = timeout(RELEASE_WAIT, logged()).await;
    }
}
