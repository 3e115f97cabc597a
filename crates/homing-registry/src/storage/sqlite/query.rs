//! Runs blocking queries, and checks a file's integrity.

use homing_types::Now;
use rusqlite::types::Assign;
use rusqlite::{Connection, OptionalExtension, Params, ToSql};

use crate::storage::batch::{ENTITY_ROWS, EntityRow};
use crate::storage::database::{Column, FromRow, Param, Row};
use crate::storage::prepare::{Description, Entry};
use crate::storage::read::{COUNTS, EXPIRED, LiveCounts};
use crate::storage::rows::{self, int};
use crate::storage::terms::Terms;
use crate::storage::verified::{VerifiedCache, damaged};
use crate::storage::{Count, Outcome};

impl Row for rusqlite::Row<'_> {
    fn column<T: Column>(&self, position: usize) -> Outcome<T> {
        Ok(self.get(position)?)
    }
}

impl ToSql for Param {
    fn to_sql(&self, parameter: Assign) -> rusqlite::Result<()> {
        match self {
            Self::Int(number) => number.to_sql(parameter),
            Self::Text(text) => text.to_sql(parameter),
            Self::Bytes(bytes) => bytes.to_sql(parameter),
        }
    }
}

/// Collects all rows of a query. SQLite numbers `$1`, `$2`, … in the order in which they first appear.
pub(super) fn all<T: FromRow>(
    connection: &Connection,
    verified: &VerifiedCache,
    sql: &str,
    params: impl Params,
) -> Outcome<Vec<T>> {
    connection
        .prepare_cached(sql)?
        .query_and_then(params, |row| T::from_row(row, verified))?
        .collect()
}

pub(super) fn counts(
    connection: &Connection,
    verified: &VerifiedCache,
    now: Now,
    kind: char,
    limit: u32,
) -> Outcome<Vec<Count>> {
    let snapshot = connection.unchecked_transaction()?;
    let live = LiveCounts::new(kind, &all(&snapshot, verified, EXPIRED, [int(now.wall.0)])?, limit);
    let stored = all(&snapshot, verified, COUNTS, (kind.to_string(), live.wanted()))?;
    Ok(live.top(stored))
}

/// Derives each row's index entry from its record and listing, and visits it with the row's `seq`.
pub(super) fn each_entry(
    connection: &Connection,
    mut visit: impl FnMut(i64, Option<Entry<Terms>>) -> Outcome<()>,
) -> Outcome<()> {
    let verified = VerifiedCache::default();
    let mut statement = connection.prepare(&format!("{ENTITY_ROWS} ORDER BY e.seq"))?;
    for row in statement.query_and_then([], |row| EntityRow::from_row(row, &verified))? {
        let EntityRow { seq, record, listing, .. } = row?;
        visit(seq, Description::of(&verified.read(&record)?, &rows::listing_of(&listing)?).entry)?;
    }
    Ok(())
}

/// Checks page integrity, stored terms and consistency between tables.
pub(super) fn check(connection: &Connection) -> Outcome<()> {
    let output: String = connection.query_row("PRAGMA integrity_check(10)", [], |r| r.get(0))?;
    if output != "ok" {
        return Err(damaged(&output));
    }

    // The search index is built from the stored terms, and never compares them with the listings.
    let mut select = connection.prepare("SELECT terms FROM entities WHERE seq = ?1")?;
    each_entry(connection, |seq, entry| {
        let stored = Terms(select.query_row([seq], |r| r.get(0))?);
        if stored != entry.map_or_default(|entry| entry.text) {
            return Err(damaged(&format!(
                "the search terms of row {seq} do not match its listing"
            )));
        }
        Ok(())
    })?;

    for (what, table, parent) in [
        ("an entity without contents", "entities", "contents"),
        ("contents without an entity", "contents", "entities"),
        ("a card without an entity", "cards", "entities"),
    ] {
        let sql = format!("SELECT seq FROM {table} WHERE seq NOT IN (SELECT seq FROM {parent})");
        if let Some(seq) = connection.query_row(&sql, [], |r| r.get::<_, i64>(0)).optional()? {
            return Err(damaged(&format!("{what}: {seq}")));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{schema, search};
    use super::*;
    use crate::storage::read::{BY_NAME, entities_where};
    use crate::storage::{Browse, SortKey};

    fn query_plan(sql: &str, params: impl Params) -> String {
        let connection = schema::open_writer(std::path::Path::new(":memory:")).unwrap();
        let sql = format!("EXPLAIN QUERY PLAN {sql}");
        let mut statement = connection.prepare(&sql).unwrap();
        let steps = statement.query_map(params, |row| row.get::<_, String>(3)).unwrap();
        steps.map(Result::unwrap).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn lookup_by_name_uses_the_name_index() {
        let plan = query_plan(&entities_where(BY_NAME), ("a", 1));
        assert!(plan.contains("entities_by_name (name=?)") && !plan.contains("SCAN"), "{plan}");
    }

    #[test]
    fn every_sort_order_is_read_from_an_index() {
        for sort in [SortKey::Created, SortKey::Updated, SortKey::Title] {
            let browse = Browse { sort, descending: true, ..Browse::default() };
            let sql = search::browse_sql(&browse.plan(&search::DIALECT, None, 1).unwrap());
            let plan = query_plan(&sql, []);
            assert!(!plan.contains("TEMP B-TREE"), "{sort:?}: {plan}");
        }
    }
}
