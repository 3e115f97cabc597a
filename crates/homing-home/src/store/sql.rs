//! Runs statements and reads rows for the modules of the individual tables.

use homing_types::{Mono, NodeId, Now, Wall};
use rusqlite::{Connection, Row, Transaction};

/// The time at which rows are verified, so that they stay valid if the clock has been set back.
pub(super) const WHENEVER: Now = Now { mono: Mono(0), wall: Wall(u64::MAX) };

/// Returns the rows that `read` can parse and counts the rest as damaged.
pub(super) fn rows<T>(
    connection: &Connection,
    sql: &str,
    damaged: &mut usize,
    mut read: impl FnMut(&Row<'_>) -> Option<T>,
) -> rusqlite::Result<Vec<T>> {
    let mut statement = connection.prepare(sql)?;
    let mut rows = statement.query([])?;
    let mut values = Vec::new();
    while let Some(row) = rows.next()? {
        match read(row) {
            Some(value) => values.push(value),
            None => *damaged += 1,
        }
    }
    Ok(values)
}

pub(super) fn id_of(row: &Row<'_>, column: usize) -> Option<NodeId> {
    row.get::<_, [u8; 32]>(column).ok().map(NodeId)
}

pub(super) fn number_of(row: &Row<'_>, column: usize) -> Option<u64> {
    u64::try_from(row.get::<_, i64>(column).ok()?).ok()
}

pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(super) fn run(
    t: &Transaction<'_>,
    sql: &str,
    values: impl rusqlite::Params,
) -> rusqlite::Result<()> {
    t.prepare_cached(sql)?.execute(values).map(|_| ())
}
