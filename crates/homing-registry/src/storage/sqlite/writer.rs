//! The writer thread, which commits up to 512 queued jobs with one disk sync.
//!
//! Callers get their results once the commit is indexed. If a job fails, the transaction is rolled
//! back and each job is retried separately. A temporary error fails the whole group and is reported
//! until a probe succeeds. `save` runs the jobs.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use rusqlite::{Connection, TransactionBehavior};
use tokio::sync::{mpsc, oneshot, watch};

use super::live::{Indexer, SharedIndex};
use super::save::Tables;
use super::{Readers, schema};
use crate::storage::index::Change;
use crate::storage::terms::Terms;
use crate::storage::verified::{VerifiedCache, damaged};
use crate::storage::write::{self, Answer, GROUP_MAX, QUEUE_MAX};
use crate::storage::{Outcome, StorageError};

/// A write request.
pub(super) enum Work {
    Rows(write::Work<Terms>),
    /// Tests whether writes work, without changing any data.
    Probe,
}

impl Work {
    fn rows(&self) -> Option<&write::Work<Terms>> {
        if let Self::Rows(work) = self { Some(work) } else { None }
    }
}

type Job = write::Job<Work>;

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
        let sql = "SELECT (SELECT count(*) FROM entities) + (SELECT count(*) FROM floors)";
        let known = connection.query_row(sql, [], |row| row.get(0))?;
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let indexer = Indexer::start(&readers.path)?;
        let live = indexer.live();
        let (report, outage) = watch::channel(None);
        let desk = Worker {
            connection: Some(connection),
            readers,
            pages,
            known,
            verified,
            indexer,
            outage: report,
        };
        let thread = std::thread::Builder::new()
            .name("registry-writer".into())
            .spawn(move || desk.run(queue))
            .map_err(|e| damaged(&format!("cannot start the writer thread: {e}")))?;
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

    /// Queues a write, and returns a future that resolves once it is durable.
    pub(super) async fn queue(&self, work: Work) -> Outcome<impl Future<Output = Outcome<Answer>>> {
        write::queue(self.jobs.as_ref().ok_or_else(|| damaged("the writer is closed"))?, work).await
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

fn connect(path: &Path, pages: u32) -> Result<Connection, StorageError> {
    let connection = schema::open_writer(path)?;
    connection.pragma_update(None, "max_page_count", pages)?;
    Ok(connection)
}

struct Worker {
    readers: Arc<Readers>,
    pages: u32,
    /// The latest temporary error, until a probe succeeds.
    outage: watch::Sender<Option<StorageError>>,
    connection: Option<Connection>,
    /// The number of entities and floors.
    known: i64,
    verified: Arc<VerifiedCache>,
    indexer: Indexer,
}

impl Worker {
    fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let mut jobs = Vec::new();
        while queue.blocking_recv_many(&mut jobs, GROUP_MAX) > 0 {
            if jobs.iter().any(|job| matches!(job.work, Work::Probe)) {
                self.close_if_read_only();
            }
            self.group(std::mem::take(&mut jobs));
        }
        // Best effort: a short WAL speeds up the next start.
        if let Some(connection) = &self.connection {
            let _ = connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)");
        }
    }

    /// Files opened on a read-only disk stay read-only until the process has closed every
    /// connection, because connections share the `-shm` file.
    fn close_if_read_only(&mut self) {
        if matches!(*self.outage.borrow(), Some(StorageError::ReadOnly { .. })) {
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

                // The indexer sends the replies, so that a search finds every acknowledged write.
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
                // An outage is logged only when it begins.
                if !error.is_temporary() || self.outage.send_replace(Some(error.clone())).is_none()
                {
                    tracing::warn!(%error, "cannot write to the registry database");
                }

                for job in jobs {
                    let _ = job.reply.send(Err(error.clone()));
                }
            }
            // One bad job must not fail the others.
            Err(_) => jobs.into_iter().for_each(|job| self.group(vec![job])),
        }
    }

    /// Applies the jobs atomically.
    fn transaction(&mut self, works: &[&Work]) -> Result<(Vec<Answer>, Vec<Change>), StorageError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            closed => closed.insert(connect(&self.readers.path, self.pages)?),
        };
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let (verified, known) = (&*self.verified, self.known);
        let mut tables = Tables { connection: &transaction, verified, known, updates: Vec::new() };
        let mut answers = Vec::with_capacity(works.len());
        let shares_batch = |work: &Work| work.rows().is_some_and(write::Work::shares_batch);
        for run in works.chunk_by(|a, b| shares_batch(a) && shares_batch(b)) {
            match run {
                [Work::Probe] => answers.push(Answer::Kept(tables.probe()?)),
                _ => {
                    let batch: Vec<_> = run.iter().filter_map(|work| work.rows()).collect();
                    answers.extend(tables.apply(&batch)?);
                }
            }
        }
        let Tables { known, updates, .. } = tables;
        transaction.commit()?;
        self.known = known;
        Ok((answers, updates))
    }
}
