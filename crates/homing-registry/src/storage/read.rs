//! The queries that both backends run: entities, versions, summaries, changes and counts.

use std::collections::BTreeMap;

use homing_types::{Address, Name, NodeId, Now};

use super::cursor::List;
use super::database::Param::{Bytes, Int, Text};
use super::database::{Database, FromRow, Row};
use super::rows::{self, int};
use super::verified::{VerifiedCache, damaged};
use super::{Change, Count, Cursor, Outcome, Page, Summary, Totals, Version};
use crate::entity::{Entity, StoredCard};
use crate::limits::{HISTORY_MAX, PAGE_MAX};
use crate::listing::Listing;

/// Maximum changes, categories or tags per query.
const ANSWER_MAX: u32 = 10_000;

/// The columns of an [`Entity`], in order.
pub(super) const COLUMNS: &str = "c.record, c.listing, e.source, e.registered, e.updated,
  e.heartbeat, k.sha256, k.fetched, k.bytes";
pub(super) const TABLES: &str =
    "entities e JOIN contents c ON c.seq = e.seq LEFT JOIN cards k ON k.seq = e.seq";

/// `NOT` keeps SQLite from choosing `entities_by_expiry`, which matches every live row.
pub(super) const BY_NAME: &str =
    "WHERE e.name = $1 AND NOT e.withdrawn AND e.expires > $2 ORDER BY e.seq LIMIT 32";

/// Selects the columns of a [`Summary`], in order.
pub(super) const SUMMARY: &str = "SELECT e.seq, e.node_id, e.digest,
  (SELECT k.seq FROM cards k WHERE k.seq = e.seq) IS NOT NULL FROM entities e";

/// Selects the listings that have expired by `$1` but are not swept yet.
pub(super) const EXPIRED: &str = "SELECT c.listing FROM entities e JOIN contents c ON c.seq = e.seq
  WHERE e.withdrawn = FALSE AND e.expires <= $1";
/// Selects the `$2` highest stored counts of kind `$1`.
pub(super) const COUNTS: &str =
    "SELECT name, count FROM counts WHERE kind = $1 ORDER BY count DESC, name LIMIT $2";

/// Builds a `SELECT` for whole entities; `rest` begins with `WHERE`.
pub(super) fn entities_where(rest: &str) -> String {
    format!("SELECT {COLUMNS} FROM {TABLES} {rest}")
}

pub(super) async fn entity(db: &impl Database, id: &NodeId) -> Outcome<Option<Entity>> {
    Ok(db.query(&entities_where("WHERE e.node_id = $1"), vec![Bytes(id.0)]).await?.pop())
}

pub(super) async fn by_address(db: &impl Database, address: &Address) -> Outcome<Vec<Entity>> {
    let edge = |fill: u8| {
        let mut id = [fill; 32];
        id[..15].copy_from_slice(&address.prefix());
        Bytes(id)
    };
    let sql = entities_where("WHERE e.node_id BETWEEN $1 AND $2 ORDER BY e.node_id LIMIT 32");
    db.query(&sql, vec![edge(0), edge(0xff)]).await
}

pub(super) async fn by_name(db: &impl Database, now: Now, name: &Name) -> Outcome<Vec<Entity>> {
    db.query(&entities_where(BY_NAME), vec![Text(name.to_string()), Int(int(now.wall.0))]).await
}

pub(super) async fn registered(
    db: &impl Database,
    after: i64,
    limit: u32,
) -> Outcome<Vec<Summary>> {
    let sql = format!("{SUMMARY} WHERE e.seq > $1 AND e.source = 0 ORDER BY e.seq LIMIT $2");
    db.query(&sql, vec![Int(after), Int(limit.into())]).await
}

/// Reads current and earlier versions in one statement, for a consistent snapshot.
pub(super) async fn history<D: Database>(
    db: &D,
    id: &NodeId,
    after: Option<&Cursor>,
    limit: u32,
) -> Outcome<Page<Version>> {
    let list = List::versions(id);
    let before = list.position(after)?.unwrap_or(i64::MAX);
    let wanted = limit.clamp(1, PAGE_MAX.min(HISTORY_MAX)) as usize;
    // Versions archived later get numbers beyond the cursor, so they are not repeated.
    let sql = format!(
        "SELECT * FROM (
           SELECT ({}) AS id, c.record, e.updated AS received, e.source
           FROM entities e JOIN contents c ON c.seq = e.seq WHERE e.node_id = $1
           UNION ALL
           SELECT h.id, h.record, h.received, h.source
           FROM history h JOIN entities e ON e.seq = h.entity WHERE e.node_id = $1) v
         WHERE id < $2 ORDER BY id DESC LIMIT $3",
        D::NEXT_VERSION
    );
    let params = vec![Bytes(id.0), Int(before), Int(wanted as i64 + 1)];
    let mut found: Vec<(i64, Version)> = db.query(&sql, params).await?;
    let next = list.cut(&mut found, wanted, |(id, _)| *id);
    Ok(Page { items: found.into_iter().map(|(_, version)| version).collect(), next })
}

pub(super) async fn changes(db: &impl Database, after: u64, limit: u32) -> Outcome<Vec<Change>> {
    let sql = "SELECT c.number, c.kind, c.node_id, c.sequence, c.at, e.name FROM changes c
        LEFT JOIN entities e ON e.node_id = c.node_id WHERE c.number > $1 ORDER BY c.number LIMIT $2";
    db.query(sql, vec![Int(int(after)), Int(limit.min(ANSWER_MAX).into())]).await
}

pub(super) async fn totals(db: &impl Database, now: Now) -> Outcome<Totals> {
    let sql = "SELECT
        (SELECT count(*) FROM entities WHERE withdrawn = FALSE AND expires > $1),
        (SELECT count(*) FROM entities WHERE withdrawn = TRUE),
        (SELECT count(*) FROM cards), (SELECT coalesce(max(number), 0) FROM changes),
        (SELECT count(*) FROM (SELECT 1 FROM evidence GROUP BY node_id, sequence) pairs)";
    let mut found = db.query(sql, vec![Int(int(now.wall.0))]).await?;
    found.pop().ok_or_else(|| damaged("the database returned no totals"))
}

/// Corrects stored counts for the entities that have expired but are not swept yet.
pub(super) struct LiveCounts {
    expired: BTreeMap<String, u64>,
    limit: usize,
}

impl LiveCounts {
    pub(super) fn new(kind: char, expired_listings: &[Listing], limit: u32) -> Self {
        let mut expired = BTreeMap::new();
        let counted = expired_listings.iter().flat_map(rows::counted);
        for (_, name) in counted.filter(|(counted, _)| *counted == kind) {
            *expired.entry(name).or_default() += 1;
        }
        Self { expired, limit: limit.min(ANSWER_MAX) as usize }
    }

    /// Returns how many stored counts to read: one more for each that may drop out of the top.
    pub(super) fn wanted(&self) -> i64 {
        (self.limit + self.expired.len()) as i64
    }

    pub(super) fn top(self, mut counts: Vec<Count>) -> Vec<Count> {
        for Count { name, count } in &mut counts {
            *count = count.saturating_sub(self.expired.get(name).copied().unwrap_or(0));
        }
        counts.retain(|c| c.count > 0);
        counts.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.name.cmp(&b.name)));
        counts.truncate(self.limit);
        counts
    }
}

impl FromRow for Entity {
    fn from_row(row: &impl Row, verified: &VerifiedCache) -> Outcome<Self> {
        let card = match row.column::<Option<[u8; 32]>>(6)? {
            Some(sha256) => Some(StoredCard {
                sha256,
                fetched: rows::wall(row.column(7)?),
                bytes: row.column(8)?,
            }),
            None => None,
        };
        Ok(Self {
            record: verified.read(&row.column::<Vec<u8>>(0)?)?,
            listing: rows::listing_of(&row.column::<String>(1)?)?,
            card,
            source: rows::source_of(row.column(2)?)?,
            registered: rows::wall(row.column(3)?),
            updated: rows::wall(row.column(4)?),
            heartbeat: row.column::<Option<i64>>(5)?.map(rows::wall),
        })
    }
}

impl FromRow for Summary {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        let (position, node_id) = (row.column(0)?, NodeId(row.column(1)?));
        Ok(Self { position, node_id, digest: row.column(2)?, has_card: row.column(3)? })
    }
}

impl FromRow for (i64, Version) {
    fn from_row(row: &impl Row, verified: &VerifiedCache) -> Outcome<Self> {
        let record = verified.read(&row.column::<Vec<u8>>(1)?)?;
        let (received, source) = (rows::wall(row.column(2)?), rows::source_of(row.column(3)?)?);
        Ok((row.column(0)?, Version { record, received, source }))
    }
}

impl FromRow for Change {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        Ok(Self {
            number: rows::unsigned(row.column(0)?),
            kind: rows::change_of(row.column(1)?)?,
            node_id: NodeId(row.column(2)?),
            sequence: rows::seq(row.column(3)?),
            at: rows::wall(row.column(4)?),
            name: rows::name_of(row.column::<Option<String>>(5)?.as_deref())?,
        })
    }
}

impl FromRow for Totals {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        let count = |position| row.column(position).map(rows::unsigned);
        let (entities, withdrawn, cards) = (count(0)?, count(1)?, count(2)?);
        Ok(Self { entities, withdrawn, cards, changes: count(3)?, evidence: count(4)? })
    }
}

impl FromRow for Listing {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        rows::listing_of(&row.column::<String>(0)?)
    }
}

impl FromRow for Count {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        Ok(Self { name: row.column(0)?, count: rows::unsigned(row.column(1)?) })
    }
}
