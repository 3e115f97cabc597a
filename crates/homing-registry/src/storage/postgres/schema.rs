//! Tables and migrations of the PostgreSQL backend.
//!
//! An advisory lock serialises the migrations of instances that start together. `entities` is
//! separate from `words` so that renewals do not touch the inverted index. CockroachDB (GIN over
//! tsvector since 23.1) ignores the lock, so start one instance first. YugabyteDB supports advisory
//! locks since 2025.1.

use sqlx::{Executor, PgConnection, PgPool, Row};

use super::statement;
use crate::storage::StorageError;

/// The schema that this version writes.
pub const SCHEMA_VERSION: i64 = MIGRATIONS.len() as i64;

/// The advisory lock ID: `homing r` in ASCII, which other programs are unlikely to use.
const LOCK: i64 = 0x686f_6d69_6e67_2072;

const MIGRATIONS: &[&str] = &["
-- A single row that each writer locks until it commits. Unlike a sequence object, it makes numbers
-- become visible in order.
CREATE TABLE ledger (one BOOLEAN PRIMARY KEY CHECK (one), entities BIGINT NOT NULL,
  versions BIGINT NOT NULL, changes BIGINT NOT NULL, known BIGINT NOT NULL);
INSERT INTO ledger VALUES (TRUE, 0, 0, 0, 0);
-- seq: registration order, never reused. Times are Unix milliseconds. until: end of replay protection.
-- indexed: digest of the index entry, or NULL if there is none.
CREATE TABLE entities (
  seq BIGINT PRIMARY KEY, node_id BYTEA NOT NULL UNIQUE, name TEXT,
  sequence BIGINT NOT NULL, digest BYTEA NOT NULL, issued BIGINT NOT NULL, expires BIGINT NOT NULL,
  withdrawn BOOLEAN NOT NULL, until BIGINT NOT NULL, heartbeat BIGINT, registered BIGINT NOT NULL,
  updated BIGINT NOT NULL, source SMALLINT NOT NULL, indexed BYTEA);
CREATE INDEX entities_by_name ON entities (name, seq);
CREATE INDEX entities_by_expiry ON entities (withdrawn, expires);
CREATE TABLE contents (seq BIGINT PRIMARY KEY, record BYTEA NOT NULL, listing TEXT NOT NULL);
CREATE TABLE words (seq BIGINT PRIMARY KEY, search TSVECTOR NOT NULL, profile BYTEA NOT NULL);
CREATE INDEX words_by_search ON words USING GIN (search);
CREATE TABLE cards (
  seq BIGINT PRIMARY KEY, sha256 BYTEA NOT NULL, fetched BIGINT NOT NULL, bytes BYTEA NOT NULL);
CREATE TABLE history (
  id BIGINT PRIMARY KEY, entity BIGINT NOT NULL, record BYTEA NOT NULL,
  received BIGINT NOT NULL, source SMALLINT NOT NULL);
CREATE INDEX history_by_entity ON history (entity, id);
CREATE TABLE evidence (
  node_id BYTEA NOT NULL, sequence BIGINT NOT NULL, digest BYTEA NOT NULL, record BYTEA NOT NULL,
  PRIMARY KEY (node_id, sequence, digest));
CREATE TABLE floors (node_id BYTEA PRIMARY KEY, sequence BIGINT NOT NULL, until BIGINT NOT NULL);
CREATE INDEX floors_by_until ON floors (until);
CREATE TABLE changes (
  number BIGINT PRIMARY KEY, kind SMALLINT NOT NULL, node_id BYTEA NOT NULL,
  sequence BIGINT NOT NULL, at BIGINT NOT NULL);
CREATE TABLE counts (
  kind TEXT NOT NULL, name TEXT NOT NULL, count BIGINT NOT NULL, PRIMARY KEY (kind, name));
CREATE INDEX counts_by_count ON counts (kind, count DESC, name);
", r"
CREATE INDEX entities_by_update ON entities (updated ASC, seq ASC);
CREATE INDEX entities_by_until ON entities (until ASC) WHERE withdrawn;
-- The JSON operators reject an escaped NUL, which a card's pricing may contain.
CREATE INDEX contents_by_title ON contents
  (substr(lower(replace(listing, '\u0000', '\u0020')::json ->> 'title'), 1, 40) ASC, seq ASC);
", "
-- The latest key of each protected identity. It outlives the entity and its floor.
CREATE TABLE generations (
  node_id BYTEA PRIMARY KEY, generation BIGINT NOT NULL, epoch BIGINT NOT NULL, seen BIGINT NOT NULL);
CREATE INDEX generations_by_seen ON generations (seen ASC);
", "
-- One entry for each entity (kind 0) and IPNS name (1), renumbered at each change. Writers hold the
-- ledger's lock, so these numbers become visible in order too.
-- bytes: the latest signed heartbeat, or the IPNS record.
CREATE SEQUENCE journal_numbers;
CREATE TABLE journal (
  number BIGINT NOT NULL DEFAULT nextval('journal_numbers'), kind SMALLINT NOT NULL,
  subject BYTEA NOT NULL, bytes BYTEA NOT NULL DEFAULT '', PRIMARY KEY (kind, subject));
CREATE INDEX journal_by_number ON journal (number ASC);
CREATE INDEX journal_references ON journal (number ASC) WHERE kind = 1;
INSERT INTO journal (kind, subject) SELECT 0, node_id FROM entities;
-- MCP servers as they were last listed. at: when they went.
CREATE TABLE deleted_servers (
  node_id BYTEA NOT NULL, name TEXT NOT NULL, record BYTEA NOT NULL, listing TEXT NOT NULL,
  registered BIGINT NOT NULL, at BIGINT NOT NULL, PRIMARY KEY (node_id, name));
CREATE INDEX deleted_servers_by_time ON deleted_servers (at ASC);
"];

/// Brings the schema up to date, or refuses a newer one.
pub(super) async fn prepare(pool: &PgPool) -> Result<(), StorageError> {
    // Another instance's migration may take long, and is awaited for as long as that instance lives.
    let begin = format!("{}; SET LOCAL lock_timeout = 0", super::BEGIN_LOCKING);
    let mut transaction = pool.begin_with(sqlx::AssertSqlSafe(begin)).await?;
    let lock = statement("SELECT pg_advisory_xact_lock($1)").bind(LOCK);
    lock.execute(&mut *transaction).await?;
    transaction
        .execute("CREATE TABLE IF NOT EXISTS homing_schema (version BIGINT PRIMARY KEY)")
        .await?;
    let found = supported_version(&mut transaction).await?;
    for version in found..SCHEMA_VERSION {
        let position = usize::try_from(version).unwrap_or(0);
        transaction.execute(MIGRATIONS[position]).await?;
        let note = statement("INSERT INTO homing_schema (version) VALUES ($1)").bind(version + 1);
        note.execute(&mut *transaction).await?;
    }
    Ok(transaction.commit().await?)
}

/// Refuses a newer schema, and changes nothing.
pub(super) async fn check(pool: &PgPool) -> Result<(), StorageError> {
    let mut transaction = pool.begin().await?;
    let exists = transaction.fetch_one("SELECT to_regclass('homing_schema') IS NOT NULL");
    if exists.await?.get(0) {
        supported_version(&mut transaction).await?;
    }
    Ok(())
}

async fn supported_version(connection: &mut PgConnection) -> Result<i64, StorageError> {
    let row = connection.fetch_one("SELECT coalesce(max(version), 0) FROM homing_schema");
    let found: i64 = row.await?.get(0);
    if found > SCHEMA_VERSION {
        return Err(StorageError::Newer { found, known: SCHEMA_VERSION });
    }
    Ok(found)
}
