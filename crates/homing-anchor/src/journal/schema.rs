//! The journal's tables.

use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rusqlite::{Connection, OptionalExtension, TransactionBehavior};

use super::{Journal, JournalError, sqlite};

/// The schema version.
const VERSION: i64 = 1;

const TABLES: &str = "
CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE points (size INTEGER PRIMARY KEY, root BLOB NOT NULL, note TEXT NOT NULL, added_ms INTEGER NOT NULL);
CREATE TABLE updates (
  number INTEGER PRIMARY KEY, entry INTEGER UNIQUE, body BLOB NOT NULL, added_ms INTEGER NOT NULL);
CREATE TABLE flights (
  nonce INTEGER PRIMARY KEY, first INTEGER NOT NULL, last INTEGER NOT NULL, root BLOB, fee BLOB NOT NULL,
  priority BLOB NOT NULL, sent_ms INTEGER NOT NULL, raw BLOB NOT NULL, hashes BLOB NOT NULL, landed INTEGER NOT NULL);
CREATE TABLE marks (
  id INTEGER PRIMARY KEY, first INTEGER NOT NULL, last INTEGER NOT NULL, root BLOB, block INTEGER NOT NULL,
  block_hash BLOB NOT NULL, tx BLOB NOT NULL, final INTEGER NOT NULL, evidence BLOB,
  UNIQUE (block_hash, tx, first, last));
CREATE INDEX marks_by_last ON marks (last);
";

/// Creates the file with mode 0600 before SQLite opens it.
pub(super) fn private(path: &Path) -> io::Result<()> {
    // Opening and closing an existing file would release this process's SQLite locks on it.
    if path.exists() {
        return Ok(());
    }
    std::fs::OpenOptions::new().append(true).create(true).mode(0o600).open(path).map(|_| ())
}

/// Creates the tables, or checks their version and origin.
pub(super) fn prepare(journal: &mut Journal) -> Result<(), JournalError> {
    let path = journal.path.clone();
    let failed = |e| sqlite(&path, e);
    let db = &mut journal.connection;
    db.busy_timeout(std::time::Duration::from_secs(5)).map_err(failed)?;
    db.pragma_update(None, "journal_mode", "WAL").map_err(failed)?;
    db.pragma_update(None, "synchronous", "FULL").map_err(failed)?;
    // On macOS, a plain `fsync` leaves the data in the disk's cache.
    db.pragma_update(None, "fullfsync", true).map_err(failed)?;

    let version_of =
        |db: &Connection| db.query_row("PRAGMA user_version", [], |r| r.get::<_, i64>(0));
    // The daemon and a command may create the tables at the same time.
    let behavior = match version_of(db).map_err(failed)? {
        0 => TransactionBehavior::Immediate,
        _ => TransactionBehavior::Deferred,
    };
    let transaction = db.transaction_with_behavior(behavior).map_err(failed)?;

    // The version is read again, because the other process may have been first.
    let version = version_of(&transaction).map_err(failed)?;
    if version > VERSION {
        return Err(JournalError::Newer { path });
    }
    if version == 0 {
        transaction.execute_batch(TABLES).map_err(failed)?;
        transaction.pragma_update(None, "user_version", VERSION).map_err(failed)?;
    }

    // Sizes and roots mean nothing for another log, so a journal serves only its first.
    let select = "SELECT value FROM meta WHERE key = 'origin'";
    let owner: Option<String> =
        transaction.query_row(select, [], |r| r.get(0)).optional().map_err(failed)?;
    match owner {
        Some(origin) if origin != journal.origin => {
            return Err(JournalError::Foreign { path, origin });
        }
        Some(_) => {}
        None => set(&transaction, "origin", &journal.origin).map_err(failed)?,
    }

    transaction.commit().map_err(failed)
}

pub(super) fn set_number(db: &Connection, key: &str, value: u64) -> rusqlite::Result<()> {
    set(db, key, &value.to_string())
}

pub(super) fn set(db: &Connection, key: &str, value: &str) -> rusqlite::Result<()> {
    db.execute("INSERT OR REPLACE INTO meta (key, value) VALUES (?1, ?2)", [key, value]).map(|_| ())
}
