//! The writer task, which commits up to 512 queued jobs per transaction.
//!
//! Instances take turns through the ledger's row lock, and callers get their results after the
//! commit. Conflicts (40001, 40P01) are retried. If a job fails, each job is retried separately.
//! After a lost connection, callers can safely repeat the write.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{Connection, PgConnection, PgPool};
use tokio::sync::mpsc;

use super::save::Tables;
use super::{BEGIN_LOCKING, commit_failed, is_conflict};
use crate::storage::StorageError;
use crate::storage::verified::VerifiedCache;
use crate::storage::words::IndexedText;
use crate::storage::write::{self, Answer, GROUP_MAX, QUEUE_MAX, Work};

/// Maximum attempts after transaction conflicts.
const TRIES_MAX: u32 = 6;
/// Keeps a connection that went silent from blocking all later writes.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

type Job = write::Job<Work<IndexedText>>;
pub(super) type Queue = mpsc::Sender<Job>;

/// Starts the writer task, which ends when its queue is dropped.
pub(super) fn start(pool: PgPool, verified: Arc<VerifiedCache>) -> Queue {
    let (jobs, queue) = mpsc::channel(QUEUE_MAX);
    tokio::spawn(Worker { pool, verified }.run(queue));
    jobs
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
        let mut connection = self.pool.acquire().await?;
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
        let mut transaction = connection.begin_with(BEGIN_LOCKING).await?;
        let mut tables = Tables::lock(&mut transaction, &self.verified).await?;
        let works: Vec<_> = jobs.iter().map(|job| &job.work).collect();
        let batches: Vec<_> = works.chunk_by(|a, b| a.shares_batch() && b.shares_batch()).collect();
        let mut answers = Vec::with_capacity(jobs.len());
        for batch in batches {
            answers.extend(tables.apply(batch).await?);
        }
        tables.finish().await?;
        transaction.commit().await.map_err(|error| {
            if is_conflict(&error) { Failure::from(error) } else { commit_failed(error).into() }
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
        if is_conflict(&error) { Self::Conflict(error.into()) } else { Self::Error(error.into()) }
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Error(error)
    }
}
