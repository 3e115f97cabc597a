//! The embedded SQLite backend, for use by a single process.
//!
//! ```text
//! put, set_card, heartbeat, sweep ─► writer (one thread, group commit, WAL, synchronous = FULL) ─► index
//! everything else ─► one of a few reading connections, on a blocking thread; readers never wait for the writer
//! ```
//! Transactions are crash-safe. The in-memory index ([`super::index`]) is rebuilt in the background
//! when the file is opened.

mod live;
mod query;
mod save;
mod schema;
mod search;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use homing_types::{Address, IpnsName, IpnsRecord, Name, NodeId, Now, Wall};
use parking_lot::{Mutex, RwLock};
use rusqlite::{Connection, ErrorCode};
use tokio::sync::Semaphore;

use live::SharedIndex;
pub use schema::SCHEMA_VERSION;
use writer::{Work, Writer};

use super::database::{Database, FromRow, Param};
use super::generations::{self, LatestKey};
use super::journal::{self, JournalEntry};
use super::terms::Terms;
use super::verified::{VerifiedCache, damaged};
use super::write::{self, Answer, Signed};
use super::{
    Browse, Change, Count, Cursor, Deletions, Filter, Hits, Outcome, Page, Put, Query,
    Registration, Storage, StorageError, Summary, SweepCounts, Totals, Version, deleted, prepare,
    read,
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
    pub fn open(path: impl AsRef<Path>) -> Outcome<Self> {
        Self::open_with_pages_max(path, u32::MAX)
    }

    /// Opens the database with a limit of `pages` 4 KiB pages, beyond which it is
    /// [`StorageError::Full`].
    ///
    /// # Errors
    /// See [`SqliteStorage::open`].
    pub fn open_with_pages_max(path: impl AsRef<Path>, pages: u32) -> Outcome<Self> {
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
    pub async fn check(&self) -> Outcome<()> {
        let (path, live) = (self.readers.path.clone(), self.live.clone());
        let work = move || {
            let connection = schema::open_writer(&path)?;
            query::check(&connection)?;
            live.check(&connection)
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| damaged("the check panicked"))?
    }

    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection, &VerifiedCache) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let (readers, verified) = (self.readers.clone(), self.verified.clone());
        let permit = readers.free.clone().acquire_owned().await;
        let permit = permit.map_err(|_| damaged("the readers are closed"))?;
        let read = move || {
            let _in_use = readers.in_use.read();
            let connection = readers.take()?;
            let answer = work(&connection, &verified);
            readers.idle.lock().push(connection);
            drop(permit);
            answer
        };
        tokio::task::spawn_blocking(read).await.map_err(|_| damaged("a read panicked"))?
    }
}

impl Readers {
    /// Waits for running reads and closes all connections. Later reads open new ones.
    fn close(&self) {
        let _exclusive = self.in_use.write();
        self.idle.lock().clear();
    }

    fn take(&self) -> Outcome<Connection> {
        let idle = self.idle.lock().pop();
        idle.map_or_else(|| schema::open_reader(&self.path), Ok)
    }
}

impl From<rusqlite::Error> for StorageError {
    fn from(error: rusqlite::Error) -> Self {
        use ErrorCode::{
            CannotOpen, DatabaseBusy, DatabaseLocked, DiskFull, ReadOnly, SystemIoFailure,
        };
        let code = error.sqlite_error_code();
        // SQLite reports a full disk as an I/O error when it cannot grow the `-shm` file.
        let extended = error.sqlite_error().map(|e| e.extended_code.get());
        if code == Some(DiskFull) || extended == Some(rusqlite::ffi::SQLITE_IOERR_SHMSIZE) {
            return Self::Full;
        }
        if code == Some(ReadOnly) {
            return Self::ReadOnly { what: error.to_string() };
        }
        let retryable =
            matches!(code, Some(DatabaseBusy | DatabaseLocked | SystemIoFailure | CannotOpen));
        Self::Database { what: error.to_string(), retryable }
    }
}

#[async_trait]
impl Database for SqliteStorage {
    type Text = Terms;

    const NEXT_VERSION: &str =
        "SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = 'history'";
    const JOURNAL_END: &str = "SELECT seq FROM sqlite_sequence WHERE name = 'journal'";

    async fn query<T: FromRow>(&self, sql: &str, params: Vec<Param>) -> Outcome<Vec<T>> {
        let (sql, params) = (sql.to_owned(), rusqlite::params_from_iter(params));
        self.read(move |connection, verified| query::all(connection, verified, &sql, params)).await
    }

    async fn write(&self, work: write::Work<Terms>) -> Outcome<Answer> {
        self.writer.queue(Work::Rows(work)).await?.await
    }
}

#[async_trait]
impl Storage for SqliteStorage {
    async fn put(&self, now: Now, registration: Registration) -> Outcome<Put> {
        write::put(self, now, registration).await
    }

    async fn put_many(
        &self,
        now: Now,
        registrations: Vec<Registration>,
    ) -> Outcome<Vec<Outcome<Put>>> {
        let mut answers = Vec::with_capacity(registrations.len());
        let (mut rest, mut written) = (registrations.into_iter(), None);
        loop {
            // One part is prepared while another is written and a third is indexed.
            let part = prepare::next(&mut rest).await?;
            let before = if part.is_empty() {
                written.take()
            } else {
                written.replace(self.writer.queue(Work::Rows(write::Work::Put(now, part))).await?)
            };
            if let Some(before) = before {
                answers.extend(before.await?.puts()?);
            }
            if written.is_none() {
                return Ok(answers);
            }
        }
    }

    async fn latest_key(&self, id: &NodeId) -> Outcome<LatestKey> {
        generations::latest_key(self, id).await
    }

    async fn entity(&self, id: &NodeId) -> Outcome<Option<Entity>> {
        read::entity(self, id).await
    }

    async fn by_address(&self, address: &Address) -> Outcome<Vec<Entity>> {
        read::by_address(self, address).await
    }

    async fn by_name(&self, now: Now, name: &Name) -> Outcome<Vec<Entity>> {
        read::by_name(self, now, name).await
    }

    async fn page(
        &self,
        now: Now,
        filter: &Filter,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Entity>> {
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
    ) -> Outcome<Page<Entity>> {
        let plan = browse.plan(&search::DIALECT, after, limit)?;
        let (filter, live) = (browse.filter.clone(), self.live.clone());
        live.loaded().await;
        self.read(move |connection, verified| {
            search::browse(connection, verified, &live, now, &filter, &plan)
        })
        .await
    }

    async fn summaries(&self, ids: Vec<NodeId>) -> Outcome<Vec<Summary>> {
        let sql = format!("{} WHERE e.node_id = $1", read::SUMMARY);
        self.read(move |connection, verified| {
            let each =
                ids.iter().map(|id| query::all::<Summary>(connection, verified, &sql, [id.0]));
            Ok(each.collect::<Outcome<Vec<_>>>()?.concat())
        })
        .await
    }

    async fn registered(&self, after: i64, limit: u32) -> Outcome<Vec<Summary>> {
        read::registered(self, after, limit).await
    }

    async fn history(
        &self,
        id: &NodeId,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Version>> {
        read::history(self, id, after, limit).await
    }

    async fn set_card(&self, id: &NodeId, card: StoredCard, listing: Listing) -> Outcome<bool> {
        self.write(write::Work::Card(*id, card, Box::new(listing))).await?.kept()
    }

    async fn heartbeat(&self, id: &NodeId, at: Wall, signed: &[u8]) -> Outcome<bool> {
        write::signed(self, Signed::Heartbeat(*id, at, signed.to_vec())).await
    }

    async fn put_reference(&self, record: IpnsRecord) -> Outcome<bool> {
        write::signed(self, Signed::Reference(Box::new(record))).await
    }

    async fn reference(&self, name: &IpnsName) -> Outcome<Option<IpnsRecord>> {
        journal::reference(self, name).await
    }

    async fn journal(&self, after: u64, limit: u32) -> Outcome<Vec<JournalEntry>> {
        journal::after(self, after, limit).await
    }

    async fn journal_end(&self) -> Outcome<u64> {
        journal::end(self).await
    }

    async fn deleted_servers(&self, which: Deletions, limit: u32) -> Outcome<Vec<Entity>> {
        deleted::list(self, which, limit).await
    }

    async fn search(&self, now: Now, query: &Query) -> Outcome<Hits> {
        let (query, live) = (query.clone(), self.live.clone());
        live.loaded().await;
        self.read(move |connection, verified| {
            search::search(connection, verified, &live, now, &query)
        })
        .await
    }

    async fn categories(&self, now: Now, limit: u32) -> Outcome<Vec<Count>> {
        self.read(move |connection, verified| query::counts(connection, verified, now, 'c', limit))
            .await
    }

    async fn tags(&self, now: Now, limit: u32) -> Outcome<Vec<Count>> {
        self.read(move |connection, verified| query::counts(connection, verified, now, 't', limit))
            .await
    }

    async fn changes(&self, after: u64, limit: u32) -> Outcome<Vec<Change>> {
        read::changes(self, after, limit).await
    }

    async fn totals(&self, now: Now) -> Outcome<Totals> {
        read::totals(self, now).await
    }

    async fn sweep(&self, now: Now) -> Outcome<SweepCounts> {
        write::sweep(self, now).await
    }

    async fn writable(&self) -> Outcome<()> {
        self.writer.writable()
    }
}
