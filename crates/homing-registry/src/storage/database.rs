//! What a backend provides to the shared reads and writes.

use async_trait::async_trait;
use rusqlite::types::FromSql;
use sqlx::{Decode, Postgres, Type};

use super::Outcome;
use super::prepare::SearchText;
use super::verified::VerifiedCache;
use super::write::{Answer, Work};

/// A database that runs queries and commits work.
#[async_trait]
pub(super) trait Database: Sync {
    /// The form in which it indexes a listing.
    type Text: SearchText;

    /// Selects a number above that of every version ever archived.
    const NEXT_VERSION: &str;
    /// Selects the highest number that an entry of the journal has had.
    const JOURNAL_END: &str;

    /// Runs SQL that is assembled from constants, with `params` as `$1` and up.
    async fn query<T: FromRow>(&self, sql: &str, params: Vec<Param>) -> Outcome<Vec<T>>;

    /// Performs a write and waits until it is durable.
    async fn write(&self, work: Work<Self::Text>) -> Outcome<Answer>;
}

/// A parameter of a query.
pub(super) enum Param {
    Int(i64),
    Text(String),
    Bytes([u8; 32]),
}

/// A row of a query's result.
pub(super) trait Row {
    fn column<T: Column>(&self, position: usize) -> Outcome<T>;
}

/// A type that both drivers can decode.
pub(super) trait Column: FromSql + for<'r> Decode<'r, Postgres> + Type<Postgres> {}

impl<T: FromSql + for<'r> Decode<'r, Postgres> + Type<Postgres>> Column for T {}

/// A value that is decoded from one row.
pub(super) trait FromRow: Sized + Send + 'static {
    fn from_row(row: &impl Row, verified: &VerifiedCache) -> Outcome<Self>;
}
