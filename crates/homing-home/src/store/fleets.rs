//! The table for the core's fleet state. The core verifies the rows on load.

use std::collections::BTreeMap;

use homing_core::io::FleetWrite;
use rusqlite::{Connection, Transaction, params};

use super::sql::{rows, run};

pub(super) const TABLES: &str = "
-- Notices, memberships and use counts, in the core's encoding.
CREATE TABLE fleet_rows (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
";

pub(super) fn write(t: &Transaction<'_>, write: &FleetWrite) -> rusqlite::Result<()> {
    match &write.value {
        Some(value) => {
            run(t, "INSERT OR REPLACE INTO fleet_rows VALUES (?1, ?2)", params![write.key, value])
        }
        None => run(t, "DELETE FROM fleet_rows WHERE key = ?1", params![write.key]),
    }
}

pub(super) fn load(
    connection: &Connection,
    damaged: &mut usize,
) -> rusqlite::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let pairs = rows(connection, "SELECT key, value FROM fleet_rows", damaged, |row| {
        Some((row.get(0).ok()?, row.get(1).ok()?))
    })?;
    Ok(pairs.into_iter().collect())
}
