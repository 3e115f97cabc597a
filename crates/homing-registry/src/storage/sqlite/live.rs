//! The thread that builds the search index from a snapshot and keeps it up to date.
//!
//! ```text
//! open ─► indexer: rows of one snapshot ─► what was committed meanwhile ─► ready ─► each commit ─► answer
//! ```
//! Lookups by key work while the index is loading; searches wait for it. An acknowledged write is
//! always visible to later searches. Indexing one commit overlaps with writing the next.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock, RwLock, RwLockReadGuard};
use std::thread::JoinHandle;

use homing_types::NodeId;
use parking_lot::Mutex;
use rusqlite::Connection;

use super::schema;
use crate::storage::index::{Change, Index, IndexedEntity};
use crate::storage::rows;
use crate::storage::terms::Terms;
use crate::storage::verified::damaged;
use crate::storage::{Outcome, StorageError};

/// Maximum changes applied at once, because the write lock blocks searches.
const APPLY_MAX: usize = 2_048;
/// Rows whose terms are sorted together.
const LOAD_MAX: usize = 4_096;

/// The index as shared with readers.
#[derive(Debug, Default)]
pub(super) struct SharedIndex {
    index: OnceLock<Result<RwLock<Index>, StorageError>>,
    /// Set to cancel loading.
    closed: AtomicBool,
    loaded: tokio::sync::watch::Sender<bool>,
}

/// A function to run once a commit is indexed.
type Callback = Box<dyn FnOnce() + Send>;

/// A handle to the indexer thread. Dropping it drains the queue and joins the thread.
#[derive(Debug)]
pub(super) struct Indexer {
    /// Whether loading has finished. Locked while sending, so that no commit misses the switch.
    ready: Arc<Mutex<bool>>,
    commits: Option<Sender<(Vec<Change>, Callback)>>,
    live: Arc<SharedIndex>,
    thread: Option<JoinHandle<()>>,
}

impl SharedIndex {
    /// Waits for the index without holding a reader connection, which lookups by key need.
    pub(super) async fn loaded(&self) {
        let _ = self.loaded.subscribe().wait_for(|loaded| *loaded).await;
    }

    /// Locks the index for reading, blocking until it is loaded.
    pub(super) fn read(&self) -> Outcome<RwLockReadGuard<'_, Index>> {
        match self.index.wait() {
            Ok(index) => {
                index.read().map_err(|_| damaged("an update of the search index was interrupted"))
            }
            Err(error) => Err(damaged(&error.to_string())),
        }
    }

    fn apply(&self, changes: Vec<Change>) {
        let Some(Ok(index)) = self.index.get() else { return };
        let mut changes = changes.into_iter().peekable();
        while changes.peek().is_some() {
            // A poisoned lock fails searches but nothing else.
            let Ok(mut index) = index.write() else { return };
            index.apply_all(changes.by_ref().take(APPLY_MAX));
        }
    }

    /// Compares the index with one rebuilt from the rows.
    pub(super) fn check(&self, connection: &Connection) -> Outcome<()> {
        let rebuilt = load(connection, &AtomicBool::new(false))?;
        match self.read()?.difference(&rebuilt) {
            Some(what) => {
                Err(damaged(&format!("the search index does not match the database: {what}")))
            }
            None => Ok(()),
        }
    }
}

impl Indexer {
    /// Starts loading from a snapshot of the database.
    pub(super) fn start(path: &Path) -> Outcome<Self> {
        let connection = schema::open_reader(path)?;
        // Pin the snapshot now; later commits arrive through the channel.
        let snapshot = "BEGIN; SELECT count(*) FROM (SELECT 1 FROM entities LIMIT 1)";
        connection.execute_batch(snapshot)?;
        let (commits, queue) = channel();
        let (ready, live) = (Arc::<Mutex<bool>>::default(), Arc::<SharedIndex>::default());
        let (gate, kept) = (ready.clone(), live.clone());
        let thread = std::thread::Builder::new()
            .name("registry-indexer".into())
            .spawn(move || run(connection, &kept, &gate, &queue))
            .map_err(|e| damaged(&format!("cannot start the indexer thread: {e}")))?;
        Ok(Self { ready, commits: Some(commits), live, thread: Some(thread) })
    }

    pub(super) fn live(&self) -> Arc<SharedIndex> {
        self.live.clone()
    }

    /// Queues committed changes and calls `then` once searches will see them.
    pub(super) fn take(&self, changes: Vec<Change>, then: impl FnOnce() + Send + 'static) {
        let ready = self.ready.lock();
        let Some(commits) = &self.commits else { return };
        // Sending only fails if the indexer panicked, which must not fail writes.
        let unsent = match *ready {
            true => commits.send((changes, Box::new(then))).err().map(|back| back.0.1),
            false => {
                let _ = commits.send((changes, Box::new(|| {})));
                Some(Box::new(then) as Callback)
            }
        };
        drop(ready);
        if let Some(then) = unsent {
            then();
        }
    }
}

impl Drop for Indexer {
    fn drop(&mut self) {
        self.live.closed.store(true, Ordering::Relaxed);
        self.commits = None;
        if let Some(thread) = self.thread.take() {
            // After a panic, waiting callers have already been notified.
            let _ = thread.join();
        }
    }
}

fn run(
    connection: Connection,
    live: &SharedIndex,
    ready: &Mutex<bool>,
    commits: &Receiver<(Vec<Change>, Callback)>,
) {
    let loaded = load(&connection, &live.closed);
    if let Err(error) = &loaded
        && !live.closed.load(Ordering::Relaxed)
    {
        tracing::error!(%error, "cannot build the search index");
    }
    // Release the snapshot, which blocks WAL checkpoints.
    drop(connection);
    {
        let mut ready = ready.lock();
        let mut loaded = loaded;
        while let (Ok(index), Ok((changes, _))) = (&mut loaded, commits.try_recv()) {
            index.apply_all(changes.into_iter());
        }
        let _ = live.index.set(loaded.map(RwLock::new));
        *ready = true;
        live.loaded.send_replace(true);
    }
    while let Ok((changes, then)) = commits.recv() {
        live.apply(changes);
        then();
    }
}

fn load(connection: &Connection, closed: &AtomicBool) -> Outcome<Index> {
    let sql = "SELECT seq, node_id, issued, expires, heartbeat, withdrawn, terms
               FROM entities ORDER BY seq";
    let mut statement = connection.prepare(sql)?;
    let mut found = statement.query([])?;

    let mut index = Index::default();
    let mut changes = Vec::new();
    while let Some(row) = found.next()? {
        // A large index takes long to build, and closing must not wait for it.
        if closed.load(Ordering::Relaxed) {
            return Err(damaged("the registry was closed"));
        }

        let entity = IndexedEntity {
            seq: row.get(0)?,
            tie: IndexedEntity::tie(&NodeId(row.get(1)?)),
            issued: rows::wall(row.get(2)?),
            expires: rows::wall(row.get(3)?),
            heartbeat: row.get::<_, Option<i64>>(4)?.map(rows::wall),
            withdrawn: row.get(5)?,
        };
        let (seq, old, new) = (entity.seq, Terms::default(), Terms(row.get(6)?));
        changes.extend([Change::Row(entity), Change::Terms { seq, old, new }]);

        if changes.len() >= 2 * LOAD_MAX {
            index.apply_all(changes.drain(..));
        }
    }

    index.apply_all(changes.into_iter());
    Ok(index)
}
