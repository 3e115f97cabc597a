//! Fetches pages and search candidates; `rank` defines matching and scoring.
//!
//! Queries are bound as a `tsquery` of quoted `[a-z0-9_]` tokens, so users cannot inject operators.
//! The statements of one search do not share a snapshot.

use std::collections::BTreeSet;

use homing_types::{NodeId, Now};
use sqlx::postgres::PgRow;

use super::{PostgresStorage, decode, dynamic_statement, statement};
use crate::entity::{Entity, HEARTBEAT_LIFE_MS, Status};
use crate::limits::{HITS_MAX, OFFSET_MAX, PAGE_MAX};
use crate::storage::browse::{Browse, Dialect};
use crate::storage::cursor::List;
use crate::storage::database::{FromRow, Row};
use crate::storage::rank::{
    self, CANDIDATES_MAX, Candidate, Expression, FREQUENCY_MAX, Ranking, TOTAL_MAX, Term, Word,
};
use crate::storage::read::{COLUMNS, TABLES};
use crate::storage::rows::{self, int};
use crate::storage::verified::VerifiedCache;
use crate::storage::words;
use crate::storage::{Cursor, Filter, Hit, Hits, Outcome, Page, Query, Score, StorageError};

const MATCH_INDEXED: &str = "w.search @@ $1::tsquery";
/// The same condition written as a function call, so that the planner cannot use the index.
const MATCH_UNINDEXED: &str = "ts_match_vq(w.search, $1::tsquery)";

const DIALECT: Dialect = Dialect {
    title: r"lower(replace(c.listing, '\u0000', '\u0020')::json ->> 'title')",
    find: "strpos",
    placeholder: |n| format!("${}", n + 5),
};

/// An entity with its row number and profile.
impl FromRow for (i64, Entity, Vec<u8>) {
    fn from_row(row: &impl Row, verified: &VerifiedCache) -> Outcome<Self> {
        let profile = row.column::<Option<Vec<u8>>>(10)?.unwrap_or_default();
        Ok((row.column(9)?, Entity::from_row(row, verified)?, profile))
    }
}

/// Formats an expression as a `tsquery`.
fn tsquery(expression: &Expression) -> String {
    let term = |t: &Term| {
        let mark = match (t.prefix, t.strong) {
            (true, true) => ":*A",
            (true, false) => ":*",
            (false, true) => ":A",
            (false, false) => "",
        };
        format!("'{}'{mark}", t.token)
    };
    let terms: Vec<_> = expression.terms.iter().map(term).collect();
    let mut parts = Vec::new();
    if !terms.is_empty() {
        let glue = if expression.any { " | " } else { " & " };
        parts.push(format!("({})", terms.join(glue)));
    }
    for group in &expression.facets {
        let any: Vec<_> = group.iter().map(|facet| format!("'{}'", facet.text())).collect();
        parts.push(format!("({})", any.join(" | ")));
    }
    parts.join(" & ")
}

/// Builds the `FROM` and `WHERE` clauses. `$1` is the expression, `$2` the time, `$3` the heartbeat
/// cutoff and `$4` the limit. Unused parameters are mentioned so that they have a type.
fn from(expression: &Expression, status: Option<Status>) -> String {
    let condition = match status {
        None => "e.withdrawn = FALSE AND e.expires > $2",
        Some(Status::Active) => {
            "e.withdrawn = FALSE AND e.expires > $2 AND (e.heartbeat IS NULL OR e.heartbeat >= $3)"
        }
        Some(Status::Inactive) => "e.withdrawn = FALSE AND e.expires > $2 AND e.heartbeat < $3",
        Some(Status::Expired) => "e.withdrawn = FALSE AND e.expires <= $2",
        Some(Status::Withdrawn) => "e.withdrawn = TRUE",
    };
    let named = "$1::text IS NOT NULL AND $2::bigint IS NOT NULL AND $3::bigint IS NOT NULL";
    match expression.is_empty() {
        true => format!(
            "FROM entities e LEFT JOIN words w ON w.seq = e.seq WHERE {named} AND {condition}"
        ),
        false => format!(
            "FROM words w JOIN entities e ON e.seq = w.seq
             WHERE {named} AND {MATCH_INDEXED} AND {condition}"
        ),
    }
}

struct Search<'s> {
    store: &'s PostgresStorage,
    now: Now,
    status: Option<Status>,
}

impl Search<'_> {
    /// Runs a query built with [`from`] that selects one integer per row.
    async fn numbers(&self, sql: String, expression: &Expression, limit: i64) -> Outcome<Vec<i64>> {
        self.rows(sql, expression, limit, &[]).await?.iter().map(|row| row.column(0)).collect()
    }

    /// Runs a query built with [`from`], binding `extra` as `$5` and up.
    async fn rows(
        &self,
        sql: String,
        expression: &Expression,
        limit: i64,
        extra: &[String],
    ) -> Outcome<Vec<PgRow>> {
        let silent = int(self.now.wall.0.saturating_sub(HEARTBEAT_LIFE_MS));
        let bound = |sql| {
            let query = dynamic_statement(sql).bind(tsquery(expression)).bind(int(self.now.wall.0));
            extra.iter().fold(query.bind(silent).bind(limit), |q, text| q.bind(text.clone()))
        };
        match self.store.all(bound(sql.clone())).await {
            // YugabyteDB plans an index scan for OR and then fails with "unsupported ybgin index
            // scan" (yugabyte-db issues 9960 and 26035).
            Err(StorageError::Database { what, .. }) if what.contains("ybgin") => {
                self.store.all(bound(sql.replace(MATCH_INDEXED, MATCH_UNINDEXED))).await
            }
            outcome => outcome,
        }
    }

    /// Returns document frequencies for weighting, counting expired entities too.
    async fn frequencies(&self, words: &[Word]) -> Outcome<Vec<u64>> {
        let texts: Vec<_> =
            words.iter().map(|w| tsquery(&Expression::of([w], &[], false))).collect();
        let sql = "SELECT (SELECT count(*) FROM
              (SELECT 1 FROM words w WHERE w.search @@ q.text::tsquery LIMIT $2) found)
            FROM UNNEST($1::text[]) WITH ORDINALITY AS q (text, n) ORDER BY q.n";
        let query = statement(sql).bind(texts).bind(int(FREQUENCY_MAX));
        self.store.all(query).await?.iter().map(|row| row.column(0).map(rows::unsigned)).collect()
    }

    async fn weighted(&self, text: &str) -> Outcome<Vec<Word>> {
        let mut words = rank::query_words(text);
        if words.is_empty() {
            return Ok(words);
        }
        let frequencies = self.frequencies(&words).await?;
        words.iter_mut().zip(frequencies).for_each(|(word, f)| word.frequency = f);
        if let Some(last) = words.last_mut().filter(|w| rank::may_be_prefix(w)) {
            last.prefix = true;
            last.frequency = self.frequencies(std::slice::from_ref(last)).await?[0];
        }
        Ok(words)
    }

    async fn total(&self, expression: &Expression) -> Outcome<u64> {
        let from = from(expression, self.status);
        let sql = format!("SELECT count(*) FROM (SELECT 1 {from} LIMIT $4) found");
        Ok(rows::unsigned(self.numbers(sql, expression, int(TOTAL_MAX)).await?[0]))
    }

    /// Chooses AND, or OR if that matches nothing, and counts the matches.
    async fn choose_operator(
        &self,
        words: &[Word],
        facets: &[Vec<words::Facet>],
    ) -> Outcome<(Expression, u64)> {
        let known: Vec<_> = words.iter().filter(|w| w.frequency > 0).collect();
        if known.is_empty() && !words.is_empty() {
            return Ok((Expression::default(), 0));
        }
        let all = Expression::of(known.iter().copied(), facets, false);
        let total = self.total(&all).await?;
        if total > 0 || known.len() < 2 {
            return Ok((all, total));
        }
        let any = Expression::of(known, facets, true);
        let total = self.total(&any).await?;
        Ok((any, total))
    }

    async fn candidates(&self, expression: &Expression, total: u64) -> Outcome<Vec<Candidate>> {
        let tiers = match total <= CANDIDATES_MAX as u64 {
            true => vec![expression.clone()],
            false => expression.tiers(),
        };
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        for tier in tiers {
            for candidate in self.tier(&tier).await? {
                if found.len() < CANDIDATES_MAX && seen.insert(candidate.seq) {
                    found.push(candidate);
                }
            }
            if found.len() >= CANDIDATES_MAX {
                break;
            }
        }
        Ok(found)
    }

    async fn tier(&self, expression: &Expression) -> Outcome<Vec<Candidate>> {
        let sql = format!(
            "SELECT e.seq, e.node_id, e.issued, e.heartbeat, e.withdrawn, e.expires, w.profile
             {} ORDER BY e.seq DESC LIMIT $4",
            from(expression, self.status)
        );
        let rows = self.rows(sql, expression, CANDIDATES_MAX as i64, &[]).await?;
        rows.iter().map(|row| self.candidate(row)).collect()
    }

    fn candidate(&self, row: &PgRow) -> Outcome<Candidate> {
        Ok(Candidate {
            seq: row.column(0)?,
            node_id: NodeId(row.column(1)?),
            issued: rows::wall(row.column(2)?),
            heartbeat: row.column::<Option<i64>>(3)?.map(rows::wall),
            live: !row.column::<bool>(4)? && row.column::<i64>(5)? > int(self.now.wall.0),
            profile: row.column::<Option<Vec<u8>>>(6)?.unwrap_or_default(),
        })
    }

    /// Returns the matches after the ranked ones, in index order.
    async fn rest(
        &self,
        expression: &Expression,
        ranked: &[i64],
        wanted: usize,
    ) -> Outcome<Vec<i64>> {
        let from = from(expression, self.status);
        let sql = format!("SELECT e.seq {from} ORDER BY e.seq DESC LIMIT $4");
        let limit = i64::from(OFFSET_MAX + HITS_MAX) + CANDIDATES_MAX as i64;
        let all = self.numbers(sql, expression, limit).await?;
        let ranked: BTreeSet<_> = ranked.iter().collect();
        Ok(all.into_iter().filter(|seq| !ranked.contains(seq)).take(wanted).collect())
    }

    async fn entities(&self, seqs: &[i64]) -> Outcome<Vec<(i64, Entity, Vec<u8>)>> {
        let sql = format!(
            "SELECT {COLUMNS}, e.seq, w.profile FROM {TABLES} LEFT JOIN words w ON w.seq = e.seq
             WHERE e.seq = ANY($1) ORDER BY e.seq"
        );
        decode(&self.store.all(dynamic_statement(sql).bind(seqs)).await?, &self.store.verified)
    }
}

pub(super) async fn search(store: &PostgresStorage, now: Now, query: &Query) -> Outcome<Hits> {
    let search = Search { store, now, status: query.filter.status };
    let words = search.weighted(&query.text).await?;
    let facets = words::facet_groups(&query.filter);
    let (expression, total) = search.choose_operator(&words, &facets).await?;
    if total == 0 {
        return Ok(Hits { hits: Vec::new(), total });
    }

    // A cheap upper bound is good enough for weighting.
    let entities: i64 =
        store.all(statement("SELECT coalesce(max(entities), 0) FROM ledger")).await?[0]
            .column(0)?;
    let ranking = Ranking::new(now, words, entities.unsigned_abs());
    let ranked = ranking.sort(search.candidates(&expression, total).await?);

    // Only the candidates are ranked. A page that reaches past them goes on with other matches.
    let (first, end) = rank::window(query);
    let mut places: Vec<(i64, Option<Score>)> =
        ranked.into_iter().map(|(c, score)| (c.seq, Some(score))).collect();
    if end > places.len() && places.len() == CANDIDATES_MAX {
        let seqs: Vec<_> = places.iter().map(|(seq, _)| *seq).collect();
        let rest = search.rest(&expression, &seqs, end - places.len()).await?;
        places.extend(rest.into_iter().map(|seq| (seq, None)));
    }

    // Whole entities are loaded only for the page.
    let shown: Vec<_> = places.into_iter().skip(first).take(end - first).collect();
    let seqs: Vec<_> = shown.iter().map(|(seq, _)| *seq).collect();
    let mut found = search.entities(&seqs).await?;
    let mut hits = Vec::with_capacity(shown.len());
    for (seq, score) in shown {
        // Skip an entity that was swept between statements.
        let Some(position) = found.iter().position(|(s, ..)| *s == seq) else { continue };
        let (_, entity, profile) = found.swap_remove(position);
        let mut score = score.unwrap_or_else(|| ranking.score_of(seq, &entity, &profile));
        ranking.explain(&profile, &entity, &mut score);
        hits.push(Hit { entity, score });
    }
    Ok(Hits { hits, total })
}

/// Returns a page in registration order.
pub(super) async fn page(
    store: &PostgresStorage,
    now: Now,
    filter: &Filter,
    after: Option<&Cursor>,
    limit: u32,
) -> Outcome<Page<Entity>> {
    let list = List::entities(filter);
    let position = list.position(after)?.unwrap_or(0);
    let wanted = limit.clamp(1, PAGE_MAX) as usize;
    let search = Search { store, now, status: filter.status };
    let expression = Expression { facets: words::facet_groups(filter), ..Expression::default() };
    let from = from(&expression, filter.status);
    // Interpolating an integer is safe.
    let sql = format!("SELECT e.seq {from} AND e.seq > {position} ORDER BY e.seq LIMIT $4");
    let mut seqs = search.numbers(sql, &expression, wanted as i64 + 1).await?;
    let next = list.cut(&mut seqs, wanted, |seq| *seq);
    let items = search.entities(&seqs).await?.into_iter().map(|(_, entity, _)| entity).collect();
    Ok(Page { items, next })
}

/// Returns a sorted page.
pub(super) async fn browse(
    store: &PostgresStorage,
    now: Now,
    browse: &Browse,
    after: Option<&Cursor>,
    limit: u32,
) -> Outcome<Page<Entity>> {
    let (plan, filter) = (browse.plan(&DIALECT, after, limit)?, &browse.filter);
    let search = Search { store, now, status: filter.status };
    let expression = Expression { facets: words::facet_groups(filter), ..Expression::default() };
    let from = from(&expression, filter.status).replacen("FROM", "FROM contents c,", 1);
    let sql = format!("SELECT {} {from} AND {} LIMIT $4", plan.columns, plan.tail);
    let rows = search.rows(sql, &expression, plan.rows as i64, &plan.texts).await?;
    let keys: Outcome<_> = rows.iter().map(|row| Ok((row.column(0)?, row.column(1)?))).collect();
    let (seqs, next) = plan.page(keys?);
    let mut found = search.entities(&seqs).await?;
    found.sort_by_cached_key(|(seq, ..)| seqs.iter().position(|s| s == seq));
    Ok(Page { items: found.into_iter().map(|(_, entity, _)| entity).collect(), next })
}
