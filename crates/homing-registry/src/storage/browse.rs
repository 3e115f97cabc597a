//! Sorted listings with keyset pagination: the SQL that both backends share.
//!
//! ```text
//! cursor = list cursor of the last row (13 bytes) | its sort key as UTF-8
//! ```
//! Every sort key has an index. Integers are written into the SQL; text is always bound.

use serde::Serialize;

use super::cursor::List;
use super::rows::int;
use super::{Cursor, Filter, StorageError};
use crate::limits::PAGE_MAX;

/// Length of the cursor before the sort key.
const CURSOR_HEAD_BYTES: usize = 13;

/// The field that a listing is sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum SortKey {
    /// Order of first registration.
    #[default]
    Created,
    /// Arrival time of the current record.
    Updated,
    /// The first 40 characters of the title, ignoring case.
    Title,
}

/// The conditions and sort order of a listing.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Browse {
    /// Conditions that the search index evaluates.
    pub filter: Filter,
    /// Substrings of which the title must contain at least one, ignoring case.
    pub titles: Vec<String>,
    /// Earliest time of first registration, in Unix milliseconds.
    pub created_min_ms: u64,
    /// Earliest arrival time of the current record, in Unix milliseconds.
    pub updated_min_ms: u64,
    /// The field to sort by.
    pub sort: SortKey,
    /// Whether to reverse the order.
    pub descending: bool,
}

/// The differences between the backends' SQL.
pub(super) struct Dialect {
    /// Expression for the lower-case title; must match the index `contents_by_title`.
    pub(super) title: &'static str,
    /// Function that returns the position of a substring.
    pub(super) find: &'static str,
    /// Formats the placeholder for the text parameter at an index of [`Plan::texts`].
    pub(super) placeholder: fn(usize) -> String,
}

/// The parts of a query over `entities e` and `contents c`.
pub(super) struct Plan {
    /// Selects the row number and the sort key as text.
    pub(super) columns: String,
    /// The conditions, followed by `ORDER BY`.
    pub(super) tail: String,
    pub(super) texts: Vec<String>,
    /// Rows to read: one more than the page holds, to detect a next page.
    pub(super) rows: usize,
    list: List,
}

impl Browse {
    pub(super) fn plan(
        &self,
        dialect: &Dialect,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Plan, StorageError> {
        let Dialect { title, find, placeholder } = dialect;
        let (key, seq) = match self.sort {
            SortKey::Created => ("e.seq".to_owned(), "e.seq"),
            SortKey::Updated => ("e.updated".to_owned(), "e.seq"),
            SortKey::Title => (format!("substr({title}, 1, 40)"), "c.seq"),
        };
        let (beyond, direction) = if self.descending { ("<", "DESC") } else { (">", "ASC") };

        let (list, mut texts) = (List::entities(self), self.titles.clone());
        let mut terms = vec!["c.seq = e.seq".to_owned()];
        for (column, min) in [("registered", self.created_min_ms), ("updated", self.updated_min_ms)]
        {
            terms.extend((min > 0).then(|| format!("e.{column} >= {}", int(min))));
        }
        if !texts.is_empty() {
            let contains = |n| format!("{find}({title}, lower({})) > 0", placeholder(n));
            let any: Vec<_> = (0..texts.len()).map(contains).collect();
            terms.push(format!("({})", any.join(" OR ")));
        }

        // Rows with the same key are ordered by `seq`. The cursor's first condition is a plain
        // range, which the key's index can serve.
        if let Some(cursor) = after {
            let (last_seq, last_key) = decode(&list, cursor).ok_or(StorageError::Cursor)?;
            let last = if self.sort == SortKey::Title {
                texts.push(last_key.to_owned());
                placeholder(texts.len() - 1)
            } else {
                last_key.parse::<i64>().map_err(|_| StorageError::Cursor)?.to_string()
            };
            terms.push(format!("{key} {beyond}= {last}"));
            terms.push(format!("({key} <> {last} OR {seq} {beyond} {last_seq})"));
        }

        Ok(Plan {
            columns: format!("e.seq, CAST({key} AS TEXT) AS sort_key"),
            tail: format!("{} ORDER BY {key} {direction}, {seq} {direction}", terms.join(" AND ")),
            texts,
            // One row more than the page shows whether another page follows.
            rows: limit.clamp(1, PAGE_MAX) as usize + 1,
            list,
        })
    }
}

impl Plan {
    /// Splits the rows that were read into the page's row numbers and the next cursor.
    pub(super) fn page(&self, mut rows: Vec<(i64, String)>) -> (Vec<i64>, Option<Cursor>) {
        let more = rows.len() >= self.rows;
        rows.truncate(self.rows - 1);
        let next = rows.last().filter(|_| more).map(|(seq, key)| {
            Cursor([self.list.cursor(*seq).0.as_slice(), key.as_bytes()].concat())
        });
        (rows.into_iter().map(|(seq, _)| seq).collect(), next)
    }
}

fn decode<'c>(list: &List, cursor: &'c Cursor) -> Option<(i64, &'c str)> {
    let (head, key) = cursor.0.split_at_checked(CURSOR_HEAD_BYTES)?;
    let seq = list.position(Some(&Cursor(head.to_vec()))).ok()??;
    Some((seq, std::str::from_utf8(key).ok().filter(|key| !key.contains('\0'))?))
}
