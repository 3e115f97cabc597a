//! Runs statements and reads rows for the modules of the individual tables.

use homing_base::NodeId;
use rusqlite::{Connection, Row, Transaction};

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

pub(super) fn run(
    t: &Transaction<'_>,
    sql: &str,
    values: impl rusqlite::Params,
) -> rusqlite::Result<()> {
    t.prepare_cached(sql)?.execute(values).map(|_| ())
}
