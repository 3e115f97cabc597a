//! Tables for cosigned audit log heads and evidence of forks. The core verifies them on load.

use homing_core::audit::limits::LOGS_PER_OWNER_MAX;
use homing_core::audit::witness::{Fork, StoredCheckpoint, WitnessWrite};
use homing_core::audit::{Hash, begun, epoch_of};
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
            forget_replaced(t, origin)
        }
        WitnessWrite::Fork(fork) => {
            let digest = Hash::digest(&[fork.first.as_bytes(), fork.second.as_bytes()].concat());
            let values = params![digest.0, fork.delegation, fork.first, fork.second];
            run(t, "INSERT OR IGNORE INTO audit_forks VALUES (?1, ?2, ?3, ?4)", values)
        }
    }
}

/// Keeps the same logs of this origin's owner as the core: the latest by epoch, and then by date.
fn forget_replaced(t: &Transaction<'_>, origin: &str) -> rusqlite::Result<()> {
    // An origin is the owner's prefix and a time, and `:` sorts just after the digits.
    let owner = origin.trim_end_matches(|c: char| c.is_ascii_digit());
    let sql = "SELECT origin, delegation FROM audit_heads WHERE origin > ?1 AND origin < ?1 || ':'";
    let mut select = t.prepare_cached(sql)?;
    let logs =
        select.query_map([owner], |row| Ok((row.get(0)?, row.get(1).unwrap_or_default())))?;
    let mut logs: Vec<(String, Vec<u8>)> = logs.flatten().collect();
    if logs.len() > LOGS_PER_OWNER_MAX {
        logs.sort_by_cached_key(|(origin, delegation)| (epoch_of(delegation), begun(origin)));
        for (origin, _) in logs.iter().rev().skip(LOGS_PER_OWNER_MAX) {
            run(t, "DELETE FROM audit_heads WHERE origin = ?1", params![origin])?;
        }
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use homing_core::audit::{PURPOSE_LOG, origin};
    use homing_types::root::Predecessor;
    use homing_types::{IdentityKey, RootKey, Wall};

    use super::*;

    #[test]
    fn a_log_of_a_later_epoch_outlasts_those_with_later_dates() {
        let theft = Predecessor { stolen: true, ..Predecessor::default() };
        let owner = RootKey::from_seed([1; 32]).issue(Wall(5), [2; 32], theft).unwrap();
        let (thief, mut connection) =
            (IdentityKey::from_seed([1; 32]), Connection::open_in_memory().unwrap());
        let t = connection.transaction().unwrap();
        t.execute_batch(TABLES).unwrap();
        for (key, begun) in (99..107).map(|begun| (&thief, begun)).chain([(&owner, 5)]) {
            let origin = origin(&key.node_id(), Wall(begun));
            let delegation =
                key.delegate(key.derive(PURPOSE_LOG).public(), PURPOSE_LOG, &origin, Wall(0));
            let held = StoredCheckpoint {
                delegation: delegation.bytes().to_vec(),
                note: begun.to_string(),
            };
            write(&t, &WitnessWrite::Head { origin, held }).unwrap();
        }
        let kept: Vec<_> = load(&t, &mut 0).unwrap().0.into_iter().map(|held| held.note).collect();
        assert_eq!(kept, ["100", "101", "102", "103", "104", "105", "106", "5"]);
    }
}
