//! The embedded SQLite backend, for use by a single process.
//!
//! ```text
//! put, set_card, heartbeat, sweep ─► writer (one thread, group commit, WAL, synchronous = FULL) ─► index
//! everything else ─► one of a few reading connections, on a blocking thread; readers never wait for the writer
//! ```
//! Transactions are crash-safe. The in-memory index ([`super::index`]) is rebuilt in the background
//! when the file is opened.

mod batch;
mod finish;
mod live;
mod prepare;
mod read;
mod schema;
mod search;
mod sweep;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use async_trait::async_trait;
use homing_base::{Address, Name, NodeId, Now, Wall};
use rusqlite::{Connection, ErrorCode};
use tokio::sync::Semaphore;

use live::SharedIndex;
use prepare::PreparedRow;
pub use schema::SCHEMA_VERSION;
use writer::{Answer, PendingWrite, Work, Writer};

use super::verified::{VerifiedCache, damaged};
use super::{
    Browse, Change, Count, Cursor, Filter, Hits, Page, Put, Query, Registration, Storage,
    StorageError, Summary, SweepCounts, Totals, Version,
};
use crate::entity::{Entity, StoredCard};
use crate::listing::Listing;

/// The number of read connections, which limits concurrent reads.
const READERS: usize = 4;

/// Registry storage in an SQLite file.
#[derive(Debug)]
pub struct SqliteStorage {
    writer: Writer,
    readers: Arc<Readers>,
    verified: Arc<VerifiedCache>,
    live: Arc<SharedIndex>,
}

#[derive(Debug)]
struct Readers {
    idle: Mutex<Vec<Connection>>,
    free: Arc<Semaphore>,
    /// Held shared during each read, and exclusively while the connections are closed.
    in_use: RwLock<()>,
    path: PathBuf,
}

impl SqliteStorage {
    /// Opens or creates the database and migrates its schema.
    ///
    /// # Errors
    /// [`StorageError::Newer`] for an unsupported schema, [`StorageError::Database`] if the file
    /// cannot be opened or is not a database.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_with_pages_max(path, u32::MAX)
    }

    /// Opens the database with a limit of `pages` 4 KiB pages, beyond which it is
    /// [`StorageError::Full`].
    ///
    /// # Errors
    /// See [`SqliteStorage::open`].
    pub fn open_with_pages_max(path: impl AsRef<Path>, pages: u32) -> Result<Self, StorageError> {
        let path = path.as_ref();
        let verified = Arc::new(VerifiedCache::default());
        let readers = Arc::new(Readers {
            idle: Mutex::default(),
            free: Arc::new(Semaphore::new(READERS)),
            in_use: RwLock::default(),
            path: path.to_owned(),
        });
        let (writer, live) = Writer::open(readers.clone(), pages, verified.clone())?;
        Ok(Self { writer, readers, verified, live })
    }

    /// Checks the integrity of the file and the index, which takes seconds on a large file.
    ///
    /// # Errors
    /// [`StorageError::Database`] describes the damage.
    pub async fn check(&self) -> Result<(), StorageError> {
        let (path, live) = (self.readers.path.clone(), self.live.clone());
        let work = move || {
            let connection = schema::open_writer(&path)?;
            read::check(&connection)?;
            live.check(&connection)
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| damaged("the check panicked"))?
    }

    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection, &VerifiedCache) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (readers, verified) = (self.readers.clone(), self.verified.clone());
        let permit = readers.free.clone().acquire_owned().await;
        let permit = permit.map_err(|_| damaged("the readers are closed"))?;
        let read = move || {
            let _in_use = readers.in_use.read().unwrap_or_else(PoisonError::into_inner);
            let connection = readers.take()?;
            let answer = work(&connection, &verified);
            readers.idle.lock().unwrap_or_else(PoisonError::into_inner).push(connection);
            drop(permit);
            answer
        };
        tokio::task::spawn_blocking(read).await.map_err(|_| damaged("a read panicked"))?
    }
}

impl Readers {
    /// Waits for running reads and closes all connections. Later reads open new ones.
    fn close(&self) {
        let _exclusive = self.in_use.write().unwrap_or_else(PoisonError::into_inner);
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn take(&self) -> Result<Connection, StorageError> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        idle.map_or_else(|| schema::open_reader(&self.path), Ok)
    }
}

/// Classifies an SQLite error.
fn failed(error: &rusqlite::Error) -> StorageError {
    use ErrorCode::{
        CannotOpen, DatabaseBusy, DatabaseLocked, DiskFull, ReadOnly, SystemIoFailure,
    };
    let code = error.sqlite_error_code();
    // SQLite reports a full disk as an I/O error when it cannot grow the `-shm` file.
    let extended = error.sqlite_error().map(|e| e.extended_code);
    if code == Some(DiskFull) || extended == Some(rusqlite::ffi::SQLITE_IOERR_SHMSIZE) {
        return StorageError::Full;
    }
    let retryable = matches!(
        code,
        Some(DatabaseBusy | DatabaseLocked | ReadOnly | SystemIoFailure | CannotOpen)
    );
    StorageError::Database { what: error.to_string(), retryable }
}

fn unexpected() -> StorageError {
    damaged("unexpected reply from the database writer")
}

#[async_trait]
impl Storage for SqliteStorage {
    async fn put(&self, now: Now, registration: Registration) -> Result<Put, StorageError> {
        let prepared = Box::new(PreparedRow::of(registration));
        match self.writer.write(Work::Put(now, prepared)).await? {
            Answer::Put(put) => put,
            _ => Err(unexpected()),
        }
    }

    async fn put_many(
        &self,
        now: Now,
        registrations: Vec<Registration>,
    ) -> Result<Vec<Result<Put, StorageError>>, StorageError> {
        let mut answers = Vec::with_capacity(registrations.len());
        let mut rest = registrations.into_iter();
        let mut written: Option<PendingWrite> = None;
        loop {
            // One part is prepared while another is written and a third is indexed.
            let part = prepare::next(&mut rest).await?;
            let begun = match part.is_empty() {
                true => None,
                false => Some(self.writer.begin(Work::Import(now, part)).await?),
            };
            let more = begun.is_some();
            if let Some(before) = std::mem::replace(&mut written, begun) {
                let Answer::Import(part) = before.end().await? else { return Err(unexpected()) };
                answers.extend(part);
            }
            if !more {
                return Ok(answers);
            }
        }
    }

    async fn entity(&self, id: &NodeId) -> Result<Option<Entity>, StorageError> {
        let id = *id;
        self.read(move |connection, verified| read::entity(connection, verified, &id)).await
    }

    async fn by_address(&self, address: &Address) -> Result<Vec<Entity>, StorageError> {
        let prefix = address.prefix();
        self.read(move |connection, verified| read::by_prefix(connection, verified, prefix)).await
    }

    async fn by_name(&self, now: Now, name: &Name) -> Result<Vec<Entity>, StorageError> {
        let name = name.to_string();
        self.read(move |connection, verified| read::by_name(connection, verified, now, &name)).await
    }

    async fn page(
        &self,
        now: Now,
        filter: &Filter,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Page<Entity>, StorageError> {
        let (filter, after, live) = (filter.clone(), after.cloned(), self.live.clone());
        live.loaded().await;
        self.read(move |connection, verified| {
            search::page(connection, verified, &live, now, &filter, after.as_ref(), limit)
        })
        .await
    }

    async fn browse(
        &self,
        now: Now,
        browse: &Browse,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Page<Entity>, StorageError> {
        let plan = browse.plan(&search::DIALECT, after, limit)?;
        let (filter, live) = (browse.filter.clone(), self.live.clone());
        live.loaded().await;
        self.read(move |connection, verified| {
            search::browse(connection, verified, &live, now, &filter, &plan)
        })
        .await
    }

    async fn summaries(&self, ids: Vec<NodeId>) -> Result<Vec<Summary>, StorageError> {
        self.read(move |connection, _| {
            let each =
                ids.iter().map(|id| read::summaries(connection, "WHERE e.node_id = ?1", [id.0]));
            Ok(each.collect::<Result<Vec<_>, _>>()?.concat())
        })
        .await
    }

    async fn registered(&self, after: i64, limit: u32) -> Result<Vec<Summary>, StorageError> {
        let rest = "WHERE e.seq > ?1 AND e.source = 0 ORDER BY e.seq LIMIT ?2";
        self.read(move |connection, _| read::summaries(connection, rest, (after, limit))).await
    }

    async fn history(
        &self,
        id: &NodeId,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Page<Version>, StorageError> {
        let (id, after) = (*id, after.cloned());
        self.read(move |connection, verified| {
            read::history(connection, verified, &id, after.as_ref(), limit)
        })
        .await
    }

    async fn set_card(
        &self,
        id: &NodeId,
        card: StoredCard,
        listing: Listing,
    ) -> Result<bool, StorageError> {
        match self.writer.write(Work::Card(*id, card, Box::new(listing))).await? {
            Answer::Kept(kept) => Ok(kept),
            _ => Err(unexpected()),
        }
    }

    async fn heartbeat(&self, id: &NodeId, at: Wall) -> Result<bool, StorageError> {
        match self.writer.write(Work::Heartbeat(*id, at)).await? {
            Answer::Kept(kept) => Ok(kept),
            _ => Err(unexpected()),
        }
    }

    async fn search(&self, now: Now, query: &Query) -> Result<Hits, StorageError> {
        let (query, live) = (query.clone(), self.live.clone());
        live.loaded().await;
        self.read(move |connection, verified| {
            search::search(connection, verified, &live, now, &query)
        })
        .await
    }

    async fn categories(&self, now: Now, limit: u32) -> Result<Vec<Count>, StorageError> {
        self.read(move |connection, _| read::counts(connection, now, 'c', limit)).await
    }

    async fn tags(&self, now: Now, limit: u32) -> Result<Vec<Count>, StorageError> {
        self.read(move |connection, _| read::counts(connection, now, 't', limit)).await
    }

    async fn changes(&self, after: u64, limit: u32) -> Result<Vec<Change>, StorageError> {
        self.read(move |connection, _| read::changes(connection, after, limit)).await
    }

    async fn totals(&self, now: Now) -> Result<Totals, StorageError> {
        self.read(move |connection, _| read::totals(connection, now)).await
    }

    async fn sweep(&self, now: Now) -> Result<SweepCounts, StorageError> {
        let mut sum = SweepCounts::default();
        loop {
            let Answer::SweepCounts(swept, more) = self.writer.write(Work::Sweep(now)).await?
            else {
                return Err(unexpected());
            };
            sum.expired += swept.expired;
            sum.tombstones += swept.tombstones;
            if !more {
                return Ok(sum);
            }
        }
    }

    async fn writable(&self) -> Result<(), StorageError> {
        self.writer.writable()
    }

    async fn ready(&self) -> Result<(), StorageError> {
        self.read(|connection, _| {
            connection.query_row("SELECT 1", [], |_| Ok(())).map_err(|e| failed(&e))
        })
        .await
    }
}
