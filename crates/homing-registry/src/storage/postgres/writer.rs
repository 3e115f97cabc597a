//! The writer task, which commits up to 512 queued jobs per transaction.
//!
//! Instances take turns through the ledger's row lock, and callers get their results after the
//! commit. Conflicts (40001, 40P01) are retried. If a job fails, each job is retried separately.
//! After a lost connection, callers can safely repeat the write.

use std::sync::Arc;
use std::time::Duration;

use homing_base::{NodeId, Now};
use sqlx::{Connection, PgConnection, PgPool};
use tokio::sync::{mpsc, oneshot};

use super::batch::Batch;
use super::{commit_failed, failed, is_conflict};
use crate::entity::StoredCard;
use crate::listing::Listing;
use crate::storage::verified::VerifiedCache;
use crate::storage::{Put, Registration, StorageError, SweepCounts};

/// Queue capacity; callers block when it is full.
const QUEUE_MAX: usize = 2_048;
/// Maximum jobs per transaction.
const GROUP_MAX: usize = 512;
/// Maximum attempts after transaction conflicts.
const TRIES_MAX: u32 = 6;
/// Keeps a connection that went silent from blocking all later writes.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// A write request.
pub(super) enum Work {
    Put(Now, Box<Registration>),
    Import(Now, Vec<Registration>),
    Card(NodeId, StoredCard, Box<Listing>),
    Sweep(Now),
}

/// The result of a write.
pub(super) enum Answer {
    Put(Result<Put, StorageError>),
    Import(Vec<Result<Put, StorageError>>),
    Kept(bool),
    SweepCounts(SweepCounts, bool),
}

struct Job {
    work: Work,
    reply: oneshot::Sender<Result<Answer, StorageError>>,
}

/// A handle to the writer task, which ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub(super) struct Writer(mpsc::Sender<Job>);

impl Writer {
    pub(super) fn start(pool: PgPool, verified: Arc<VerifiedCache>) -> Self {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(Worker { pool, verified }.run(queue));
        Self(jobs)
    }

    /// Performs a write and waits until it is durable.
    pub(super) async fn write(&self, work: Work) -> Result<Answer, StorageError> {
        let (reply, answer) = oneshot::channel();
        self.0.send(Job { work, reply }).await.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }
}

fn gone() -> StorageError {
    StorageError::Database { what: "the database writer has stopped".into(), retryable: false }
}

struct Worker {
    pool: PgPool,
    verified: Arc<VerifiedCache>,
}

impl Worker {
    async fn run(self, mut queue: mpsc::Receiver<Job>) {
        let mut jobs = Vec::new();
        while queue.recv_many(&mut jobs, GROUP_MAX).await > 0 {
            let error = match self.group(&jobs).await {
                Ok(answers) => {
                    answer(jobs.drain(..), answers);
                    continue;
                }
                Err(error) => error,
            };
            if jobs.len() == 1 || error.is_temporary() {
                tracing::warn!(%error, "cannot write to the registry database");
                jobs.drain(..).for_each(|job| refuse(job, &error));
                continue;
            }
            for job in jobs.drain(..) {
                let alone = [job];
                let outcome = self.group(&alone).await;
                let [job] = alone;
                match outcome {
                    Ok(answers) => answer([job], answers),
                    Err(error) => refuse(job, &error),
                }
            }
        }
    }

    async fn group(&self, jobs: &[Job]) -> Result<Vec<Answer>, StorageError> {
        let mut connection = self.pool.acquire().await.map_err(|e| failed(&e))?;
        let mut tries = 1;
        loop {
            let attempt = self.transaction(&mut connection, jobs);
            let outcome = tokio::time::timeout(TRANSACTION_TIMEOUT, attempt).await;
            let timed_out = |_| Err(StorageError::Unconfirmed { what: "timed out".into() }.into());
            match outcome.unwrap_or_else(timed_out) {
                Err(Failure::Conflict(_)) if tries < TRIES_MAX => {
                    tokio::time::sleep(Duration::from_millis(5 << tries)).await;
                    tries += 1;
                }
                Err(Failure::Conflict(error) | Failure::Error(error)) => {
                    if error.is_temporary() {
                        // After a failover, only a new connection reaches the new primary.
                        connection.close_on_drop();
                    }
                    return Err(error);
                }
                Ok(answers) => return Ok(answers),
            }
        }
    }

    /// Applies the jobs atomically; dropping the future before the commit rolls back.
    async fn transaction(
        &self,
        connection: &mut PgConnection,
        jobs: &[Job],
    ) -> Result<Vec<Answer>, Failure> {
        let mut transaction = connection.begin().await?;
        let mut batch = Batch::begin(&mut transaction, &self.verified).await?;
        batch.load(jobs.iter().map(|job| &job.work)).await?;
        let mut answers = Vec::with_capacity(jobs.len());
        for job in jobs {
            answers.push(batch.apply(&job.work).await?);
        }
        batch.save().await?;
        transaction.commit().await.map_err(|error| match is_conflict(&error) {
            true => Failure::from(error),
            false => Failure::Error(commit_failed(&error)),
        })?;
        Ok(answers)
    }
}

fn answer(jobs: impl IntoIterator<Item = Job>, answers: Vec<Answer>) {
    for (job, answer) in jobs.into_iter().zip(answers) {
        // The write stays committed even if the caller is gone.
        let _ = job.reply.send(Ok(answer));
    }
}

fn refuse(job: Job, error: &StorageError) {
    let _ = job.reply.send(Err(error.clone()));
}

/// The reason a transaction failed.
pub(super) enum Failure {
    /// A conflict that should be retried.
    Conflict(StorageError),
    Error(StorageError),
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        match is_conflict(&error) {
            true => Self::Conflict(failed(&error)),
            false => Self::Error(failed(&error)),
        }
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Error(error)
    }
}
