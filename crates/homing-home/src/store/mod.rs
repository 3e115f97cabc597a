//! The agent's durable state in SQLite, with one writer and one transaction per batch.
//!
//! ```text
//! driver ── Persist(batch) ──► writer thread ── BEGIN IMMEDIATE … COMMIT (synchronous=FULL) ──► driver
//! ```
//! In WAL mode a crash leaves either the whole batch or none of it. The driver goes on meanwhile:
//! [`homing_core::writes`] holds what it writes next and the outputs that wait.

mod backup;
mod check;
mod error;
mod fleets;
mod load;
mod losses;
mod messages;
mod peek;
mod port;
mod references;
mod schema;
mod shares;
mod sql;
#[cfg(test)]
mod tests;
mod witness;
mod write;

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use homing_core::Batch;
use homing_types::{NodeId, Now};
use rusqlite::Connection;
use tokio::sync::{mpsc, oneshot};

pub use check::checkpoint;
pub use check::{verify, verify_pages, verify_registry};
pub use error::StoreError;
pub use error::remedy;
pub use error::unsaved;
pub use load::Contents;
pub use load::STARTUP_ROWS_MAX;
pub use losses::{log_is_damaged, losses};
pub use peek::{peek, peek_record};
pub use schema::SCHEMA_VERSION;
pub use write::StoreCounts;

/// The writer's queue length. The driver runs one commit at a time, so it normally uses one slot.
const QUEUE_MAX: usize = 16;
/// How long to wait for another program's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// The driver's lock timeout, which is short because it reports the lock and retries by itself.
const DRIVER_LOCK_TIMEOUT: Duration = Duration::from_millis(10);
/// Keeps the write-ahead log near 1 MiB; SQLite's default of 4 MiB could fill a small disk.
const WAL_PAGES_MAX: i64 = 256;

/// The open store of one identity.
#[derive(Debug)]
pub struct Store {
    jobs: Option<mpsc::Sender<Job>>,
    writer: Option<JoinHandle<()>>,
    counts: Arc<StoreCounts>,
}

enum Job {
    Batch(Arc<Batch>, Duration, oneshot::Sender<Result<(), StoreError>>),
    Port(u16, oneshot::Sender<Result<(), StoreError>>),
}

impl Store {
    /// Opens the store at `path` with mode 0600, migrates it and loads its contents. Blocks
    /// briefly.
    ///
    /// # Errors
    /// If the file is unusable, belongs to another identity or was written by a newer version.
    pub fn open(path: &Path, owner: NodeId, now: Now) -> Result<(Self, Contents), StoreError> {
        let failed = |source| StoreError::Sqlite { path: path.into(), source };
        // If this fails, opening fails too and gives a better error.
        let _ = crate::home::private_database(path);
        check::check_header(path).map_err(failed)?;
        check::prepare_files(path)?;
        let mut connection = open_connection(path).map_err(failed)?;
        schema::prepare(&mut connection, path)?;
        schema::claim(&connection, path, owner)?;
        let mut contents = load::contents(&connection, owner, now).map_err(failed)?;
        match contents.last_port {
            Some(last) => port::write(path, last),
            None => contents.last_port = port::read(path),
        }
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let counts = Arc::new(StoreCounts::default());
        let (path, shared) = (path.to_owned(), counts.clone());
        let writer = std::thread::Builder::new()
            .name("store".into())
            .spawn(move || write_all(&mut connection, &path, queue, &shared))
            .map_err(|source| StoreError::Thread { source })?;
        Ok((Self { jobs: Some(jobs), writer: Some(writer), counts }, contents))
    }

    /// Returns the identity that owns the store at `path`, if any.
    ///
    /// # Errors
    /// [`StoreError::Sqlite`] if the file is not a database.
    pub fn owner(path: &Path) -> Result<Option<NodeId>, StoreError> {
        let failed = |source| StoreError::Sqlite { path: path.into(), source };
        if !path.exists() {
            return Ok(None);
        }
        let connection = check::open_read_only(path).map_err(failed)?;
        schema::owner(&connection).map_err(failed)
    }

    /// Writes a batch atomically and returns once it is durable.
    ///
    /// # Errors
    /// [`StoreError::Sqlite`] if the commit fails, for example on a full disk.
    pub async fn persist(&self, batch: Batch) -> Result<(), StoreError> {
        self.submit(|done| Job::Batch(Arc::new(batch), LOCK_TIMEOUT, done)).await
    }

    /// Like [`Store::persist`], but fails quickly on a lock and lets the caller keep the batch.
    pub async fn try_persist(&self, batch: Arc<Batch>) -> Result<(), StoreError> {
        self.submit(|done| Job::Batch(batch, DRIVER_LOCK_TIMEOUT, done)).await
    }

    /// Remembers the UDP port of this run.
    ///
    /// # Errors
    /// As [`Store::persist`].
    pub async fn remember_port(&self, port: u16) -> Result<(), StoreError> {
        self.submit(|done| Job::Port(port, done)).await
    }

    /// Returns the write counters.
    #[must_use]
    pub fn counts(&self) -> Arc<StoreCounts> {
        self.counts.clone()
    }

    async fn submit(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<(), StoreError>>) -> Job,
    ) -> Result<(), StoreError> {
        let (done, answer) = oneshot::channel();
        let jobs = self.jobs.as_ref().expect("the sender is only taken on drop");
        jobs.send(job(done)).await.map_err(|_| StoreError::Closed)?;
        answer.await.map_err(|_| StoreError::Closed)?
    }
}

/// Finishes queued writes and closes the database.
impl Drop for Store {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(writer) = self.writer.take() {
            let _ = writer.join();
        }
    }
}

fn open_connection(path: &Path) -> rusqlite::Result<Connection> {
    let connection = Connection::open(path)?;
    connection.busy_timeout(LOCK_TIMEOUT)?;
    check::check_agent_database(&connection)?;
    connection.pragma_update(None, "journal_mode", "WAL")?;
    connection.pragma_update(None, "synchronous", "FULL")?;
    // On macOS, a plain `fsync` leaves the data in the disk's cache.
    connection.pragma_update(None, "fullfsync", true)?;
    connection.pragma_update(None, "wal_autocheckpoint", WAL_PAGES_MAX)?;
    // The default 2 MB page cache is wasted on an idle daemon.
    connection.pragma_update(None, "cache_size", -512)?;
    Ok(connection)
}

fn write_all(
    connection: &mut Connection,
    path: &Path,
    mut queue: mpsc::Receiver<Job>,
    counts: &StoreCounts,
) {
    let failed = |source| StoreError::Sqlite { path: path.to_owned(), source };
    while let Some(job) = queue.blocking_recv() {
        let (result, done) = match job {
            Job::Batch(batch, lock_timeout, done) => {
                let ready = connection.busy_timeout(lock_timeout);
                (ready.and_then(|()| write::batch(connection, &batch, counts)), done)
            }
            Job::Port(number, done) => {
                port::write(path, number);
                (schema::set_meta(connection, "last_port", &number.to_string()), done)
            }
        };
        let _ = done.send(result.map_err(failed));
    }
}
