//! Tables and migrations of the SQLite backend.
//!
//! `PRAGMA user_version` counts applied migrations, each of which is one transaction. Newer files
//! are rejected. `entities` (about 1,000 bytes per row) is separate from `contents` and `cards` so
//! that building the index reads as little as possible.

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};

use super::query;
use crate::storage::StorageError;

/// The schema that this version writes.
pub const SCHEMA_VERSION: i64 = MIGRATIONS.len() as i64;

/// How long to wait for a lock held by another process, such as a backup tool.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Page cache size per reader.
const CACHE_KIB: i64 = 8 * 1_024;
/// The writer's page cache, sized for one import batch plus all interior pages.
const WRITER_CACHE_KIB: i64 = 32 * 1_024;
/// WAL checkpoint threshold in 4 KiB pages; high, so that hot pages are written once.
const CHECKPOINT_PAGES: i64 = 16_384;

const MIGRATIONS: &[&str] = &[
    "
-- seq: registration order, never reused. Times are Unix milliseconds. until: end of replay protection.
-- indexed: digest of the index entry, or NULL if there is none.
CREATE TABLE entities (
  seq INTEGER PRIMARY KEY AUTOINCREMENT, node_id BLOB NOT NULL UNIQUE, name TEXT,
  sequence INTEGER NOT NULL, digest BLOB NOT NULL, issued INTEGER NOT NULL, expires INTEGER NOT NULL,
  withdrawn INTEGER NOT NULL, until INTEGER NOT NULL, heartbeat INTEGER, registered INTEGER NOT NULL,
  updated INTEGER NOT NULL, source INTEGER NOT NULL, indexed BLOB, profile BLOB NOT NULL) STRICT;
CREATE INDEX entities_by_name ON entities (name, seq) WHERE name IS NOT NULL;
CREATE INDEX entities_by_expiry ON entities (withdrawn, expires);
CREATE INDEX entities_by_until ON entities (until) WHERE withdrawn = 1;
CREATE TABLE contents (seq INTEGER PRIMARY KEY, record BLOB NOT NULL, listing TEXT NOT NULL) STRICT;
CREATE TABLE cards (
  seq INTEGER PRIMARY KEY, sha256 BLOB NOT NULL, fetched INTEGER NOT NULL, bytes BLOB NOT NULL) STRICT;
-- Replaced versions, oldest first.
CREATE TABLE history (
  id INTEGER PRIMARY KEY AUTOINCREMENT, entity INTEGER NOT NULL, record BLOB NOT NULL,
  received INTEGER NOT NULL, source INTEGER NOT NULL) STRICT;
CREATE INDEX history_by_entity ON history (entity, id);
-- Conflicting records with the same identity and sequence.
CREATE TABLE evidence (
  node_id BLOB NOT NULL, sequence INTEGER NOT NULL, digest BLOB NOT NULL, record BLOB NOT NULL,
  PRIMARY KEY (node_id, sequence, digest)) STRICT, WITHOUT ROWID;
-- Replay protection for swept entities.
CREATE TABLE floors (
  node_id BLOB PRIMARY KEY, sequence INTEGER NOT NULL, until INTEGER NOT NULL) STRICT, WITHOUT ROWID;
CREATE INDEX floors_by_until ON floors (until);
CREATE TABLE changes (
  number INTEGER PRIMARY KEY AUTOINCREMENT, kind INTEGER NOT NULL, node_id BLOB NOT NULL,
  sequence INTEGER NOT NULL, at INTEGER NOT NULL) STRICT;
-- How many indexed entities have a category (c) or tag (t).
CREATE TABLE counts (
  kind TEXT NOT NULL, name TEXT NOT NULL, count INTEGER NOT NULL, PRIMARY KEY (kind, name))
  STRICT, WITHOUT ROWID;
",
    "
CREATE INDEX counts_by_count ON counts (kind, count DESC, name);
",
    "
-- Replaces the FTS5 table with an in-memory index built from terms.
DROP TABLE IF EXISTS words;
ALTER TABLE entities RENAME COLUMN profile TO terms;
",
    "
CREATE INDEX IF NOT EXISTS entities_by_update ON entities (updated);
CREATE INDEX IF NOT EXISTS contents_by_title ON contents (substr(lower(listing ->> 'title'), 1, 40));
-- Lets count(*) skip the pages that hold the cards.
CREATE INDEX IF NOT EXISTS cards_by_fetch ON cards (fetched);
",
    "
-- The latest key of each protected identity. It outlives the entity and its floor.
CREATE TABLE IF NOT EXISTS generations (
  node_id BLOB PRIMARY KEY, generation INTEGER NOT NULL, epoch INTEGER NOT NULL,
  seen INTEGER NOT NULL) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS generations_by_seen ON generations (seen);
",
    "
-- One entry for each entity (kind 0) and IPNS name (1), renumbered at each change.
-- bytes: the latest signed heartbeat, or the IPNS record.
CREATE TABLE IF NOT EXISTS journal (
  number INTEGER PRIMARY KEY AUTOINCREMENT, kind INTEGER NOT NULL, subject BLOB NOT NULL,
  bytes BLOB NOT NULL, UNIQUE (kind, subject)) STRICT;
CREATE INDEX IF NOT EXISTS journal_references ON journal (kind, number) WHERE kind = 1;
INSERT OR IGNORE INTO journal (kind, subject, bytes) SELECT 0, node_id, x'' FROM entities;
-- MCP servers as they were last listed. at: when they went.
CREATE TABLE IF NOT EXISTS deleted_servers (
  node_id BLOB NOT NULL, name TEXT NOT NULL, record BLOB NOT NULL, listing TEXT NOT NULL,
  registered INTEGER NOT NULL, at INTEGER NOT NULL, PRIMARY KEY (node_id, name)) STRICT;
CREATE INDEX IF NOT EXISTS deleted_servers_by_time ON deleted_servers (at);
",
];

/// Opens a connection for writing and brings the schema up to date.
pub(super) fn open_writer(path: &Path) -> Result<Connection, StorageError> {
    let mut connection = Connection::open(path)?;
    prepare_connection(&connection)?;
    migrate(&mut connection)?;
    Ok(connection)
}

/// Opens a read-only connection.
pub(super) fn open_reader(path: &Path) -> Result<Connection, StorageError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.pragma_update(None, "cache_size", -CACHE_KIB)?;
    connection.set_prepared_statement_cache_capacity(64);
    Ok(connection)
}

fn prepare_connection(connection: &Connection) -> rusqlite::Result<()> {
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.pragma_update(None, "journal_mode", "wal")?;
    connection.pragma_update(None, "synchronous", "full")?;
    // On macOS, a plain `fsync` leaves the data in the disk's cache.
    connection.pragma_update(None, "fullfsync", true)?;
    connection.pragma_update(None, "cache_size", -WRITER_CACHE_KIB)?;
    connection.pragma_update(None, "wal_autocheckpoint", CHECKPOINT_PAGES)?;
    connection.set_prepared_statement_cache_capacity(64);
    Ok(())
}

fn migrate(connection: &mut Connection) -> Result<(), StorageError> {
    let found: i64 = connection.pragma_query_value(None, "user_version", |row| row.get(0))?;
    if found > SCHEMA_VERSION {
        return Err(StorageError::Newer { found, known: SCHEMA_VERSION });
    }
    for version in found..SCHEMA_VERSION {
        step(connection, version)?;
    }
    Ok(())
}

/// Applies one migration atomically.
fn step(connection: &mut Connection, version: i64) -> Result<(), StorageError> {
    let index = usize::try_from(version)
        .map_err(|_| StorageError::Newer { found: version, known: SCHEMA_VERSION })?;
    let transaction = connection.transaction()?;
    transaction.execute_batch(MIGRATIONS[index])?;
    if version == 2 {
        rebuild_terms(&transaction)?;
    }
    transaction.pragma_update(None, "user_version", version + 1)?;
    Ok(transaction.commit()?)
}

/// Recomputes every row's terms for the migration to schema 3.
fn rebuild_terms(connection: &Connection) -> Result<(), StorageError> {
    let mut update =
        connection.prepare("UPDATE entities SET indexed = ?2, terms = ?3 WHERE seq = ?1")?;
    query::each_entry(connection, |seq, entry| {
        let (digest, terms) = entry.map(|entry| (entry.digest, entry.text.0)).unzip();
        update.execute((seq, digest, terms.unwrap_or_default()))?;
        Ok(())
    })
}
