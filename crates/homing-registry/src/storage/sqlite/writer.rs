//! The writer thread, which commits up to 512 queued jobs with one disk sync.
//!
//! Callers get their results once the commit is indexed. If a job fails, the transaction is rolled
//! back and each job is retried separately. A temporary error fails the whole group and is reported
//! until a probe succeeds. `batch` implements the jobs.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use homing_base::{NodeId, Now, Wall};
use rusqlite::{Connection, TransactionBehavior};
use tokio::sync::{mpsc, oneshot, watch};

use super::batch::{Batch, Sizes};
use super::live::{Indexer, SharedIndex};
use super::prepare::PreparedRow;
use super::{Readers, failed, schema};
use crate::entity::StoredCard;
use crate::listing::Listing;
use crate::storage::index::Change;
use crate::storage::verified::VerifiedCache;
use crate::storage::{Put, StorageError, SweepCounts};

/// Queue capacity; callers block when it is full.
const QUEUE_MAX: usize = 2_048;
/// Maximum jobs per transaction.
const GROUP_MAX: usize = 512;

/// A write request.
pub(super) enum Work {
    Put(Now, Box<PreparedRow>),
    Import(Now, Vec<PreparedRow>),
    Card(NodeId, StoredCard, Box<Listing>),
    Heartbeat(NodeId, Wall),
    Sweep(Now),
    /// Tests whether writes work, without changing any data.
    Probe,
}

/// The result of a write.
pub(super) enum Answer {
    Put(Result<Put, StorageError>),
    Import(Vec<Result<Put, StorageError>>),
    Kept(bool),
    /// The flag is set if more rows are due.
    SweepCounts(SweepCounts, bool),
}

type Reply = oneshot::Sender<Result<Answer, StorageError>>;

struct Job {
    work: Work,
    reply: Reply,
}

/// A handle to the writer thread. Dropping it drains the queue and joins the thread.
#[derive(Debug)]
pub(super) struct Writer {
    jobs: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
    outage: watch::Receiver<Option<StorageError>>,
}

impl Writer {
    pub(super) fn open(
        readers: Arc<Readers>,
        pages: u32,
        verified: Arc<VerifiedCache>,
    ) -> Result<(Self, Arc<SharedIndex>), StorageError> {
        let connection = connect(&readers.path, pages)?;
        let sizes = Sizes::read(&connection)?;
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let indexer = Indexer::start(&readers.path)?;
        let live = indexer.live();
        let (report, outage) = watch::channel(None);
        let desk = Worker {
            connection: Some(connection),
            readers,
            pages,
            sizes,
            verified,
            indexer,
            outage: report,
        };
        let thread = std::thread::Builder::new()
            .name("registry-writer".into())
            .spawn(move || desk.run(queue))
            .map_err(|e| gone(&format!("cannot start the writer thread: {e}")))?;
        Ok((Self { jobs: Some(jobs), thread: Some(thread), outage }, live))
    }

    /// Returns the error of the current outage, if any, and queues a probe to detect its end.
    pub(super) fn writable(&self) -> Result<(), StorageError> {
        let Some(error) = self.outage.borrow().clone() else { return Ok(()) };
        if let Some(jobs) = &self.jobs {
            let _ = jobs.try_send(Job { work: Work::Probe, reply: oneshot::channel().0 });
        }
        Err(error)
    }

    /// Performs a write and waits until it is durable.
    pub(super) async fn write(&self, work: Work) -> Result<Answer, StorageError> {
        self.begin(work).await?.end().await
    }

    /// Queues a write without waiting for its result.
    pub(super) async fn begin(&self, work: Work) -> Result<PendingWrite, StorageError> {
        let (reply, answer) = oneshot::channel();
        let jobs = self.jobs.as_ref().ok_or_else(|| gone("the writer is closed"))?;
        jobs.send(Job { work, reply })
            .await
            .map_err(|_| gone("the database writer has stopped"))?;
        Ok(PendingWrite(answer))
    }
}

pub(super) struct PendingWrite(oneshot::Receiver<Result<Answer, StorageError>>);

impl PendingWrite {
    /// Waits until the write is durable.
    pub(super) async fn end(self) -> Result<Answer, StorageError> {
        self.0.await.map_err(|_| gone("the database writer has stopped"))?
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // After a panic, waiting callers have already received an error.
            let _ = thread.join();
        }
    }
}

fn gone(what: &str) -> StorageError {
    StorageError::Database { what: what.to_owned(), retryable: false }
}

fn connect(path: &Path, pages: u32) -> Result<Connection, StorageError> {
    let connection = schema::open_writer(path)?;
    connection.pragma_update(None, "max_page_count", pages).map_err(|e| failed(&e))?;
    Ok(connection)
}

struct Worker {
    readers: Arc<Readers>,
    pages: u32,
    /// The latest temporary error, until a probe succeeds.
    outage: watch::Sender<Option<StorageError>>,
    connection: Option<Connection>,
    sizes: Sizes,
    verified: Arc<VerifiedCache>,
    indexer: Indexer,
}

impl Worker {
    fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        while let Some(first) = queue.blocking_recv() {
            let mut jobs = vec![first];
            while jobs.len() < GROUP_MAX {
                let Ok(job) = queue.try_recv() else { break };
                jobs.push(job);
            }
            if jobs.iter().any(|job| matches!(job.work, Work::Probe)) {
                self.close_if_read_only();
            }
            self.group(jobs);
        }
        // Best effort: a short WAL speeds up the next start.
        if let Some(connection) = &self.connection {
            let _ = connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)");
        }
    }

    /// Files opened on a read-only disk stay read-only until the process has closed every
    /// connection, because connections share the `-shm` file.
    fn close_if_read_only(&mut self) {
        let read_only =
            self.outage.borrow().as_ref().is_some_and(|e| e.to_string().contains("readonly"));
        if read_only {
            self.connection = None;
            self.readers.close();
        }
    }

    fn group(&mut self, jobs: Vec<Job>) {
        let works: Vec<_> = jobs.iter().map(|job| &job.work).collect();
        match self.transaction(&works) {
            Ok((answers, changes)) => {
                if works.iter().any(|work| matches!(work, Work::Probe)) {
                    self.outage.send_replace(None);
                }
                let replies: Vec<_> = jobs.into_iter().map(|job| job.reply).collect();
                self.indexer.take(changes, || {
                    for (reply, answer) in replies.into_iter().zip(answers) {
                        // The write stays committed even if the caller is gone.
                        let _ = reply.send(Ok(answer));
                    }
                });
            }
            // Retrying jobs one by one would repeat the busy timeout for each of them.
            Err(error) if jobs.len() == 1 || error.is_temporary() => {
                if !error.is_temporary() || self.outage.send_replace(Some(error.clone())).is_none()
                {
                    tracing::warn!(%error, "cannot write to the registry database");
                }
                for job in jobs {
                    let _ = job.reply.send(Err(error.clone()));
                }
            }
            Err(_) => jobs.into_iter().for_each(|job| self.group(vec![job])),
        }
    }

    /// Applies the jobs atomically.
    fn transaction(&mut self, works: &[&Work]) -> Result<(Vec<Answer>, Vec<Change>), StorageError> {
        let sizes = self.sizes.clone();
        let connection = match &mut self.connection {
            Some(connection) => connection,
            closed => closed.insert(connect(&self.readers.path, self.pages)?),
        };
        let begun = connection.transaction_with_behavior(TransactionBehavior::Immediate);
        let transaction = begun.map_err(|e| failed(&e))?;
        let mut batch = Batch::new(&transaction, sizes, &self.verified);
        let answers: Result<Vec<_>, _> = works.iter().map(|work| batch.apply(work)).collect();
        let answers = answers?;
        let (sizes, changes) = batch.finish()?;
        transaction.commit().map_err(|e| failed(&e))?;
        self.sizes = sizes;
        Ok((answers, changes))
    }
}
