//! Does the driver's work on the disk in the background, one round at a time.
//!
//! A round runs the queued jobs, commits one transaction and then logs its audit entries. So the log
//! never tells of a change that the store has lost.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use homing_audit::audit::AuditLog;
use homing_core::audit::Fact;
use homing_core::io::LogEvent;
use homing_core::writes::{Commit, Reader};
use homing_home::store::{Store, StoreError};
use homing_types::Wall;
use tokio::sync::oneshot;

/// Blocking work on a file other than the store, which may have a result for the core.
type Job = Box<dyn FnOnce() -> Option<LogEvent> + Send>;

/// A task that waits until what it has read is saved.
#[derive(Debug)]
pub(super) struct WaitingTask(pub oneshot::Sender<()>);

impl Reader for WaitingTask {
    fn wake(self: Box<Self>) {
        let _ = self.0.send(());
    }

    fn has_left(&self) -> bool {
        self.0.is_closed()
    }
}

/// What a round has done.
pub(super) struct Round {
    pub events: Vec<LogEvent>,
    /// Why the transaction failed, and the entries that were therefore not logged.
    pub failure: Option<(StoreError, Vec<(Wall, Fact)>)>,
}

/// The store, the audit log and the round that is running.
pub(super) struct Disk {
    store: Arc<Store>,
    audit: Arc<AuditLog>,
    jobs: Vec<Job>,
    round: Option<BoxFuture<'static, Round>>,
}

impl Disk {
    pub(super) fn new(store: Store, audit: Arc<AuditLog>) -> Self {
        Self { store: Arc::new(store), audit, jobs: Vec::new(), round: None }
    }

    /// Queues a job, which runs before the next transaction.
    pub(super) fn add_job(&mut self, job: Job) {
        self.jobs.push(job);
    }

    pub(super) fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.round.is_some()
    }

    /// Starts a round, which advances while [`Self::finished`] is awaited.
    pub(super) fn begin(&mut self, Commit { batch, facts }: Commit) {
        let store = self.store.clone();
        let audit = self.audit.clone();
        let jobs = std::mem::take(&mut self.jobs);
        self.round = Some(Box::pin(async move {
            let mut events = Vec::new();
            for job in jobs {
                events.extend(tokio::task::spawn_blocking(job).await.ok().flatten());
            }
            if !batch.is_empty()
                && let Err(error) = store.try_persist(Arc::new(batch)).await
            {
                return Round { events, failure: Some((error, facts)) };
            }
            audit.record(facts).await;
            Round { events, failure: None }
        }));
    }

    /// Waits for the running round, or forever if there is none. It is safe to cancel.
    pub(super) async fn finished(&mut self) -> Round {
        let Some(round) = &mut self.round else { return std::future::pending().await };
        let round = round.await;
        self.round = None;
        round
    }
}
