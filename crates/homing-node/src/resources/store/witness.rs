//! Tables for cosigned audit log heads and evidence of forks. The core verifies them on load.

use homing_core::audit::Hash;
use homing_core::audit::limits::LOGS_PER_OWNER_MAX;
use homing_core::audit::witness::{Fork, StoredCheckpoint, WitnessWrite};
use rusqlite::{Connection, Transaction, params};

use super::sql::{rows, run};

pub(super) const TABLES: &str = "
-- The newest head of each log that was cosigned here.
CREATE TABLE audit_heads (origin TEXT PRIMARY KEY, delegation BLOB NOT NULL, note TEXT NOT NULL) WITHOUT ROWID;
-- Pairs of heads of one log that contradict each other, by digest.
CREATE TABLE audit_forks (digest BLOB PRIMARY KEY, delegation BLOB NOT NULL, first TEXT NOT NULL,
  second TEXT NOT NULL) WITHOUT ROWID;
";

pub(super) fn write(t: &Transaction<'_>, write: &WitnessWrite) -> rusqlite::Result<()> {
    match write {
        WitnessWrite::Head { origin, held } => {
            let values = params![origin, held.delegation, held.note];
            run(t, "INSERT OR REPLACE INTO audit_heads VALUES (?1, ?2, ?3)", values)?;
            // An origin is the owner's prefix and a time, and `:` sorts just after the digits.
            let owner = origin.trim_end_matches(|c: char| c.is_ascii_digit());
            let replaced = "DELETE FROM audit_heads WHERE origin IN (SELECT origin FROM audit_heads
                WHERE origin > ?1 AND origin < ?1 || ':'
                ORDER BY length(origin) DESC, origin DESC LIMIT -1 OFFSET ?2)";
            run(t, replaced, params![owner, LOGS_PER_OWNER_MAX as u32])
        }
        WitnessWrite::Fork(fork) => {
            let digest = Hash::digest(&[fork.first.as_bytes(), fork.second.as_bytes()].concat());
            let values = params![digest.0, fork.delegation, fork.first, fork.second];
            run(t, "INSERT OR IGNORE INTO audit_forks VALUES (?1, ?2, ?3, ?4)", values)
        }
    }
}

pub(super) fn load(
    connection: &Connection,
    damaged: &mut usize,
) -> rusqlite::Result<(Vec<StoredCheckpoint>, Vec<Fork>)> {
    let heads = rows(connection, "SELECT delegation, note FROM audit_heads", damaged, |row| {
        Some(StoredCheckpoint { delegation: row.get(0).ok()?, note: row.get(1).ok()? })
    })?;
    let sql = "SELECT delegation, first, second FROM audit_forks";
    let forks = rows(connection, sql, damaged, |row| {
        let (first, second) = (row.get(1).ok()?, row.get(2).ok()?);
        Some(Fork { delegation: row.get(0).ok()?, first, second })
    })?;
    Ok((heads, forks))
}
