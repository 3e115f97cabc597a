//! Pages and searches: the index selects and orders rows, and SQLite loads them.
//!
//! The index is updated after each commit, so rows deleted or withdrawn in between are skipped.

use homing_types::Now;
use rusqlite::Connection;

use super::{SharedIndex, query};
use crate::entity::{Entity, Status};
use crate::limits::PAGE_MAX;
use crate::storage::browse::{Dialect, Plan};
use crate::storage::cursor::List;
use crate::storage::read::entities_where;
use crate::storage::verified::VerifiedCache;
use crate::storage::{Cursor, Filter, Hit, Hits, Outcome, Page, Query};

pub(super) fn search(
    connection: &Connection,
    verified: &VerifiedCache,
    live: &SharedIndex,
    now: Now,
    query: &Query,
) -> Outcome<Hits> {
    let found = live.read()?.find(now, query);
    let snapshot = connection.unchecked_transaction()?;
    let mut hits = Vec::with_capacity(found.hits.len());
    for (seq, mut score, marks) in found.hits {
        let Some(entity) = entity(&snapshot, verified, query.filter.status, seq)? else { continue };
        found.ranking.explain_marks(&marks, &entity, &mut score);
        hits.push(Hit { entity, score });
    }
    Ok(Hits { hits, total: found.total })
}

/// Returns a page in registration order.
pub(super) fn page(
    connection: &Connection,
    verified: &VerifiedCache,
    live: &SharedIndex,
    now: Now,
    filter: &Filter,
    after: Option<&Cursor>,
    limit: u32,
) -> Outcome<Page<Entity>> {
    let list = List::entities(filter);
    let position = list.position(after)?.unwrap_or(0);
    let wanted = limit.clamp(1, PAGE_MAX) as usize;
    let mut seqs = live.read()?.page(now, filter, position, wanted + 1);
    let next = list.cut(&mut seqs, wanted, |seq| *seq);
    let snapshot = connection.unchecked_transaction()?;
    let found = seqs.iter().map(|seq| entity(&snapshot, verified, filter.status, *seq));
    Ok(Page { items: found.filter_map(Result::transpose).collect::<Outcome<_>>()?, next })
}

pub(super) const DIALECT: Dialect = Dialect {
    title: "lower(c.listing ->> 'title')",
    find: "instr",
    placeholder: |n| format!("?{}", n + 1),
};

pub(super) fn browse_sql(plan: &Plan) -> String {
    format!("SELECT {} FROM entities e, contents c WHERE {}", plan.columns, plan.tail)
}

/// Returns a sorted page. SQLite supplies the order and the search index applies the filter.
pub(super) fn browse(
    connection: &Connection,
    verified: &VerifiedCache,
    live: &SharedIndex,
    now: Now,
    filter: &Filter,
    plan: &Plan,
) -> Outcome<Page<Entity>> {
    let matching = live.read()?.page(now, filter, 0, usize::MAX);
    let snapshot = connection.unchecked_transaction()?;
    let mut statement = snapshot.prepare(&browse_sql(plan))?;
    let rows = statement
        .query_map(rusqlite::params_from_iter(&plan.texts), |r| {
            Ok((r.get::<_, i64>(0)?, r.get(1)?))
        })?
        .filter(|row| !matches!(row, Ok((seq, _)) if matching.binary_search(seq).is_err()))
        .take(plan.rows.min(matching.len()));
    let (seqs, next) = plan.page(rows.collect::<rusqlite::Result<_>>()?);
    let found = seqs.iter().map(|seq| entity(&snapshot, verified, filter.status, *seq));
    Ok(Page { items: found.filter_map(Result::transpose).collect::<Outcome<_>>()?, next })
}

fn entity(
    connection: &Connection,
    verified: &VerifiedCache,
    status: Option<Status>,
    seq: i64,
) -> Outcome<Option<Entity>> {
    let found = query::all(connection, verified, &entities_where("WHERE e.seq = $1"), [seq])?.pop();
    let withdrawn = status == Some(Status::Withdrawn);
    Ok(found.filter(|entity: &Entity| entity.record.is_withdrawn() == withdrawn))
}
