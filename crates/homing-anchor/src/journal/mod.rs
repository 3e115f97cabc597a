//! The SQLite journal of a log's anchors, written before anything is sent.
//!
//! ```text
//! points   queued checkpoints; only the latest is sent
//! updates  queued updates, 136 bytes each
//! flights  signed transactions, kept until they are final
//! marks    observed anchors, with evidence once they are final
//! meta     origin, target chain, counters, search progress
//! ```
//! Writes are durable on return (`synchronous=FULL`). The chain is the source of truth, so a lost
//! journal costs a search but no duplicate transaction.

mod backlog;
mod chain;
mod schema;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::ffi::{SQLITE_FULL, SQLITE_IOERR_SHMSIZE};
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::limits::UPDATES_WAITING_MAX;
use crate::{Evidence, Point, Update};

pub use chain::SentTransaction;

const UPDATE_BYTES: usize = 136;

/// The open journal of one origin.
#[derive(Debug)]
pub struct Journal {
    connection: Connection,
    origin: String,
    path: PathBuf,
}

/// The data that a transaction or token anchors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A checkpoint.
    Point(Point),
    /// An inclusive range of updates.
    Updates {
        /// The number of the first update.
        first: u64,
        /// The number of the last update.
        last: u64,
    },
}

/// An anchor observed on a chain or received from an authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The row ID, or 0 if the mark is not stored yet.
    pub id: i64,
    /// The anchored data.
    pub subject: Subject,
    /// Block number; 0 without a chain.
    pub block: u64,
    /// Block hash, or SHA-256 of the token.
    pub block_hash: [u8; 32],
    /// Transaction hash, or zero.
    pub transaction: [u8; 32],
}

/// An anchored checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anchored {
    /// The size and root.
    pub point: Point,
    /// The signed note, if the checkpoint was queued in this journal.
    pub note: Option<String>,
}

/// The journal's backlog and counters, for metrics and health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalStats {
    /// Log entries (points) or updates that no final mark covers.
    pub entries: u64,
    /// When the oldest of them was queued, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// Size of the newest final point, or number of final updates.
    pub anchored: u64,
    /// The number of confirmed anchors.
    pub marks: u64,
    /// Marks that disappeared from the chain since the journal began.
    pub removed: u64,
    /// Transactions and requests sent since the journal began.
    pub sent: u64,
    /// The number of reverted transactions.
    pub reverted: u64,
    /// The number of marks that repeat an update, which suggests a second journal or a copied key.
    pub duplicates: u64,
}

impl Journal {
    /// Opens the journal at `path`, or creates it with mode 0600.
    ///
    /// # Errors
    /// [`JournalError::Foreign`], [`JournalError::Newer`], [`JournalError::Sqlite`].
    pub fn open(path: &Path, origin: &str) -> Result<Self, JournalError> {
        schema::private(path).map_err(|source| JournalError::Io { path: path.into(), source })?;
        let connection = Connection::open(path).map_err(|e| sqlite(path, e))?;
        let mut journal = Self { connection, origin: origin.into(), path: path.into() };
        schema::prepare(&mut journal)?;
        Ok(journal)
    }

    /// Returns the log's origin line.
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Queues a checkpoint with its signed `note`, unless one at least as large is queued.
    ///
    /// # Errors
    /// [`JournalError`].
    pub fn enqueue_point(
        &mut self,
        point: Point,
        note: &str,
        now_ms: u64,
    ) -> Result<(), JournalError> {
        if self.newest_point()?.is_some_and(|(newest, _)| newest.size >= point.size) {
            return Ok(());
        }
        let insert =
            "INSERT OR IGNORE INTO points (size, root, note, added_ms) VALUES (?1, ?2, ?3, ?4)";
        self.run(insert, params![int(point.size), point.root, note, int(now_ms)])?;
        // Keep the anchored checkpoints, plus the last thousand for comparing roots.
        let sql = "DELETE FROM points WHERE size NOT IN (SELECT size FROM points ORDER BY size DESC LIMIT 1000)
                   AND size NOT IN (SELECT last FROM marks WHERE root IS NOT NULL)
                   AND size NOT IN (SELECT last FROM flights WHERE root IS NOT NULL)";
        self.run(sql, [])
    }

    /// Atomically queues updates numbered from `first`, skipping those already queued.
    ///
    /// # Errors
    /// [`JournalError::Gap`], [`JournalError::Full`].
    pub fn enqueue_updates(
        &mut self,
        first: u64,
        updates: &[Update],
        now_ms: u64,
    ) -> Result<(), JournalError> {
        let next = self.updates_wanted()?;
        if first > next {
            return Err(JournalError::Gap { expected: next, got: first });
        }
        let known = usize::try_from(next - first).unwrap_or(usize::MAX);
        let new = updates.get(known..).unwrap_or_default().iter();
        self.insert_updates(new.map(|update| (None, *update)).collect(), None, now_ms)
    }

    /// Queues the updates found in the first `entries` entries, each with its index, and saves that
    /// position in the same transaction.
    ///
    /// # Errors
    /// [`JournalError::Full`].
    pub fn enqueue_entries(
        &mut self,
        entries: u64,
        updates: &[(u64, Update)],
        now_ms: u64,
    ) -> Result<(), JournalError> {
        // The daemon and a command may find the same updates at the same time.
        self.run("BEGIN IMMEDIATE", [])?;
        let queued = self.entries_read().and_then(|read| {
            let new = updates.iter().filter(|(entry, _)| *entry >= read);
            let new = new.map(|(entry, update)| (Some(*entry), *update)).collect();
            self.insert_updates(new, Some(entries.max(read)), now_ms)?;
            self.run("COMMIT", [])
        });
        queued.inspect_err(|_| drop(self.run("ROLLBACK", [])))
    }

    fn insert_updates(
        &mut self,
        new: Vec<(Option<u64>, Update)>,
        entries: Option<u64>,
        now_ms: u64,
    ) -> Result<(), JournalError> {
        let next = self.updates_wanted()?;
        let waiting = next.saturating_sub(self.reached(false, true)?);
        if waiting + new.len() as u64 > UPDATES_WAITING_MAX {
            return Err(JournalError::Full { max: UPDATES_WAITING_MAX });
        }
        let path = self.path.clone();
        let failed = |e| sqlite(&path, e);
        let transaction = self.connection.savepoint().map_err(failed)?;
        for (number, (entry, update)) in (next..).zip(&new) {
            let insert =
                "INSERT INTO updates (number, entry, body, added_ms) VALUES (?1, ?2, ?3, ?4)";
            let values = params![int(number), entry.map(int), update_bytes(update), int(now_ms)];
            transaction.execute(insert, values).map_err(failed)?;
        }
        schema::set_number(&transaction, "updates", next + new.len() as u64).map_err(failed)?;
        if let Some(entries) = entries {
            schema::set_number(&transaction, "entries", entries).map_err(failed)?;
        }
        transaction.commit().map_err(failed)
    }

    /// Returns how many log entries have been searched for updates.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn entries_read(&self) -> Result<u64, JournalError> {
        self.number("entries")
    }

    /// Returns the number of the update in entry `index` of the log.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn update_of_entry(&self, index: u64) -> Result<Option<u64>, JournalError> {
        let sql = "SELECT number FROM updates WHERE entry = ?1";
        let found: Option<i64> = self.one(sql, [int(index)], |row| row.get(0))?;
        Ok(found.map(uint))
    }

    /// Returns how many updates have ever been queued.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn updates_wanted(&self) -> Result<u64, JournalError> {
        self.number("updates")
    }

    /// Returns the latest queued checkpoint and when it was queued.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn newest_point(&self) -> Result<Option<(Point, u64)>, JournalError> {
        self.one("SELECT size, root, added_ms FROM points ORDER BY size DESC LIMIT 1", [], |row| {
            Ok((Point { size: uint(row.get(0)?), root: row.get(1)? }, uint(row.get(2)?)))
        })
    }

    /// Returns unconfirmed marks, oldest block first.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn open_marks(&self, count: usize) -> Result<Vec<Mark>, JournalError> {
        let sql = "SELECT first, last, root, id, block, block_hash, tx FROM marks WHERE final = 0
                   ORDER BY block, id LIMIT ?1";
        self.all(sql, [count as i64], mark)
    }

    /// Returns the earliest confirmed checkpoint that covers entry `index`, with its evidence.
    ///
    /// # Errors
    /// [`JournalError`].
    pub fn evidence_of_entry(
        &self,
        index: u64,
    ) -> Result<Option<(Anchored, Evidence)>, JournalError> {
        let sql =
            "SELECT last, marks.root, evidence, note FROM marks LEFT JOIN points ON size = last
                   WHERE final = 1 AND marks.root IS NOT NULL AND last > ?1
                   ORDER BY note IS NULL, last LIMIT 1";
        let found = self.one(sql, [int(index)], |row| {
            let point = Point { size: uint(row.get(0)?), root: row.get(1)? };
            Ok((Anchored { point, note: row.get(3)? }, row.get::<_, Vec<u8>>(2)?))
        })?;
        found.map(|(anchored, bytes)| Ok((anchored, self.evidence(&bytes)?))).transpose()
    }

    /// Returns the evidence for update `number`, if it is confirmed.
    ///
    /// # Errors
    /// [`JournalError`].
    pub fn evidence_of_update(&self, number: u64) -> Result<Option<Evidence>, JournalError> {
        let sql = "SELECT evidence FROM marks
                   WHERE final = 1 AND root IS NULL AND first <= ?1 AND last >= ?1 ORDER BY id LIMIT 1";
        let bytes: Option<Vec<u8>> = self.one(sql, [int(number)], |row| row.get(0))?;
        bytes.map(|bytes| self.evidence(&bytes)).transpose()
    }

    /// Returns the largest anchored size or update count. With `settled`, only final marks count.
    pub(crate) fn reached(&self, points: bool, settled: bool) -> Result<u64, JournalError> {
        let sql = "SELECT coalesce(max(last + (root IS NULL)), 0) FROM marks
                   WHERE (root IS NOT NULL) = ?1 AND final >= ?2";
        Ok(uint(self.one(sql, params![points, settled], |row| row.get(0))?.unwrap_or(0)))
    }

    /// Returns the backlog in entries if `points` is set, and otherwise in updates.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn waiting(&self, points: bool) -> Result<JournalStats, JournalError> {
        let anchored = self.reached(points, true)?;
        let (wanted, oldest) = if points {
            let size = self.newest_point()?.map_or(0, |(point, _)| point.size);
            (size, "SELECT min(added_ms) FROM points WHERE size > ?1")
        } else {
            (self.updates_wanted()?, "SELECT min(added_ms) FROM updates WHERE number >= ?1")
        };
        let since: Option<i64> = self.one(oldest, [int(anchored)], |row| row.get(0))?.flatten();
        let marks = self.one("SELECT count(*) FROM marks WHERE final = 1", [], |row| row.get(0))?;
        Ok(JournalStats {
            entries: wanted.saturating_sub(anchored),
            since_ms: since.map(uint),
            anchored,
            marks: uint(marks.unwrap_or(0)),
            removed: self.number("removed")?,
            sent: self.number("sent")?,
            reverted: self.number("reverted")?,
            duplicates: self.number("duplicates")?,
        })
    }

    /// Lets the next round send a checkpoint if `points` is set, and otherwise updates, however
    /// recent the latest such anchor is.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn end_interval(&mut self, points: bool) -> Result<(), JournalError> {
        self.start_interval(points, 0)
    }

    /// Records when the latest anchor of this kind was sent.
    pub(crate) fn start_interval(&mut self, points: bool, now_ms: u64) -> Result<(), JournalError> {
        self.set_number(last_sent(points), now_ms)
    }

    /// Returns the time until the next may be sent; zero if the clock was set back.
    pub(crate) fn until_due(
        &self,
        points: bool,
        interval: Duration,
        now_ms: u64,
    ) -> Result<Duration, JournalError> {
        let last = self.number(last_sent(points))?;
        let elapsed = now_ms.checked_sub(last).filter(|_| last > 0).map(Duration::from_millis);
        Ok(elapsed.map_or(Duration::ZERO, |elapsed| interval.saturating_sub(elapsed)))
    }

    /// Stores a mark that is final from the start, together with its evidence.
    pub(crate) fn insert_final(
        &mut self,
        mark: &Mark,
        evidence: &Evidence,
    ) -> Result<(), JournalError> {
        let (first, last, root) = columns(mark.subject);
        let sql = "INSERT INTO marks (first, last, root, block, block_hash, tx, final, evidence)
                   VALUES (?1, ?2, ?3, 0, ?4, ?5, 1, ?6)";
        self.run(
            sql,
            params![first, last, root, mark.block_hash, mark.transaction, evidence.to_bytes()],
        )
    }

    pub(crate) fn number(&self, key: &str) -> Result<u64, JournalError> {
        let found = self
            .one("SELECT value FROM meta WHERE key = ?1", [key], |row| row.get::<_, String>(0))?;
        Ok(found.and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    pub(crate) fn set_number(&mut self, key: &str, value: u64) -> Result<(), JournalError> {
        if self.number(key)? == value {
            return Ok(());
        }
        schema::set_number(&self.connection, key, value).map_err(|e| sqlite(&self.path, e))
    }

    pub(crate) fn count(&mut self, key: &str, by: u64) -> Result<(), JournalError> {
        self.set_number(key, self.number(key)? + by)
    }

    fn evidence(&self, bytes: &[u8]) -> Result<Evidence, JournalError> {
        Evidence::from_bytes(bytes).map_err(|_| JournalError::Damaged { path: self.path.clone() })
    }

    fn run(&mut self, sql: &str, values: impl rusqlite::Params) -> Result<(), JournalError> {
        self.connection.execute(sql, values).map(|_| ()).map_err(|e| sqlite(&self.path, e))
    }

    fn one<T>(
        &self,
        sql: &str,
        values: impl rusqlite::Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, JournalError> {
        self.connection.query_row(sql, values, read).optional().map_err(|e| sqlite(&self.path, e))
    }

    fn all<T>(
        &self,
        sql: &str,
        values: impl rusqlite::Params,
        read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, JournalError> {
        let failed = |e| sqlite(&self.path, e);
        let mut statement = self.connection.prepare_cached(sql).map_err(failed)?;
        let rows = statement.query_map(values, read).map_err(failed)?;
        rows.collect::<Result<_, _>>().map_err(failed)
    }
}

fn last_sent(points: bool) -> &'static str {
    if points { "last_sent_ms" } else { "updates_sent_ms" }
}

fn columns(subject: Subject) -> (i64, i64, Option<[u8; 32]>) {
    match subject {
        Subject::Point(Point { size, root }) => (0, int(size), Some(root)),
        Subject::Updates { first, last } => (int(first), int(last), None),
    }
}

fn subject(row: &Row<'_>, at: usize) -> rusqlite::Result<Subject> {
    let (first, last) = (uint(row.get(at)?), uint(row.get(at + 1)?));
    let root: Option<[u8; 32]> = row.get(at + 2)?;
    Ok(root.map_or(Subject::Updates { first, last }, |root| {
        Subject::Point(Point { size: last, root })
    }))
}

fn mark(row: &Row<'_>) -> rusqlite::Result<Mark> {
    Ok(Mark {
        subject: subject(row, 0)?,
        id: row.get(3)?,
        block: uint(row.get(4)?),
        block_hash: row.get(5)?,
        transaction: row.get(6)?,
    })
}

fn update_bytes(update: &Update) -> [u8; UPDATE_BYTES] {
    let parts =
        [&update.previous[..], &update.current, &update.time_ms.to_be_bytes(), &update.signature];
    parts.concat().try_into().expect("32 + 32 + 8 + 64 = 136")
}

/// Converts to SQLite's signed integer; sizes, times and nonces stay far below 2^63.
fn int(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn uint(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

fn sqlite(path: &Path, source: rusqlite::Error) -> JournalError {
    // SQLite reports a full disk as a generic I/O error when it cannot grow its index file.
    if source
        .sqlite_error()
        .is_some_and(|e| matches!(e.extended_code.get(), SQLITE_FULL | SQLITE_IOERR_SHMSIZE))
    {
        return JournalError::DiskFull { path: path.into() };
    }
    JournalError::Sqlite { path: path.into(), source }
}

/// An error from the journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The database failed.
    #[error("cannot use the anchor journal {path}")]
    Sqlite {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: rusqlite::Error,
    },
    /// The file cannot be created or opened.
    #[error("cannot open the anchor journal {path}")]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The disk is out of space.
    #[error("cannot write the anchor journal {path}: the disk is full")]
    DiskFull {
        /// The journal's path.
        path: PathBuf,
    },
    /// The journal belongs to a different log.
    #[error("{path} belongs to a different log (`{origin}`); move it aside")]
    Foreign {
        /// The path of the file.
        path: PathBuf,
        /// The origin of that log.
        origin: String,
    },
    /// The journal was written by a newer version.
    #[error("{path} was written by a newer version")]
    Newer {
        /// The path of the file.
        path: PathBuf,
    },
    /// The stored data is corrupt.
    #[error("{path} is damaged")]
    Damaged {
        /// The path of the file.
        path: PathBuf,
    },
    /// An update number would be skipped.
    #[error("expected update {expected}, got {got}")]
    Gap {
        /// The next number.
        expected: u64,
        /// The number given.
        got: u64,
    },
    /// Too many updates are pending.
    #[error("the journal is full: {max} updates are pending")]
    Full {
        /// The limit that was reached.
        max: u64,
    },
}
