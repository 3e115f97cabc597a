//! The PostgreSQL backend, which several registries can share.
//!
//! ```text
//! instance A ─ writer ─┐ ledger row (one writer at a time,
//! instance B ─ writer ─┴ many jobs in each transaction) ─ DB ─ pool ─ reads, searches
//! ```
//! Writers hold the ledger lock, so no update is lost and allocated numbers become visible in
//! order. The pool reconnects after a lost connection. CockroachDB and YugabyteDB are untested; see
//! `schema`.

mod save;
mod schema;
mod search;
mod url;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use homing_types::{Address, IpnsName, IpnsRecord, Name, NodeId, Now, Wall};
use sqlx::postgres::{PgArguments, PgPoolOptions, PgRow};
use sqlx::{AssertSqlSafe, PgPool, Postgres, SqlSafeStr};

pub use schema::SCHEMA_VERSION;

use super::database::{Column, Database, FromRow, Param, Row};
use super::generations::{self, LatestKey};
use super::journal::{self, JournalEntry};
use super::read::LiveCounts;
use super::rows::int;
use super::verified::VerifiedCache;
use super::words::IndexedText;
use super::write::{self, Answer, Signed, Work};
use super::{
    Browse, Change, Count, Cursor, Deletions, Filter, Hits, Outcome, Page, Put, Query,
    Registration, Storage, StorageError, Summary, SweepCounts, Totals, Version, deleted, prepare,
    read,
};
use crate::entity::{Entity, StoredCard};
use crate::listing::Listing;

/// Pool size per instance.
const CONNECTIONS_MAX: u32 = 10;
/// How long a request waits for a connection.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// A registry in a PostgreSQL database.
#[derive(Debug)]
pub struct PostgresStorage {
    pool: PgPool,
    jobs: writer::Queue,
    verified: Arc<VerifiedCache>,
}

impl PostgresStorage {
    /// Connects to a libpq-style URL and migrates the schema.
    ///
    /// # Errors
    /// [`StorageError::Database`] for an invalid URL or unreachable server, [`StorageError::Newer`]
    /// for an unsupported schema. Errors omit the URL, which may contain a password.
    pub async fn connect(url: &str) -> Outcome<Self> {
        let pool = open_pool(url, CONNECTIONS_MAX).await?;
        schema::prepare(&pool).await?;
        let verified = Arc::new(VerifiedCache::default());
        let jobs = writer::start(pool.clone(), verified.clone());
        Ok(Self { pool, jobs, verified })
    }

    /// Checks that [`PostgresStorage::connect`] would succeed, without changing the database.
    ///
    /// # Errors
    /// As [`PostgresStorage::connect`].
    pub async fn probe(url: &str) -> Outcome<()> {
        let pool = open_pool(url, 1).await?;
        let checked = schema::check(&pool).await;
        pool.close().await;
        checked
    }

    /// Runs one statement in a transaction of its own.
    async fn all(&self, query: Statement<'_>) -> Outcome<Vec<PgRow>> {
        let mut transaction = self.pool.begin().await?;
        let rows = query.fetch_all(&mut *transaction).await?;
        transaction.commit().await?;
        Ok(rows)
    }

    async fn counts(&self, now: Now, kind: char, limit: u32) -> Outcome<Vec<Count>> {
        let expired = self.query(read::EXPIRED, vec![Param::Int(int(now.wall.0))]).await?;
        let live = LiveCounts::new(kind, &expired, limit);
        let params = vec![Param::Text(kind.to_string()), Param::Int(live.wanted())];
        Ok(live.top(self.query(read::COUNTS, params).await?))
    }
}

async fn open_pool(url: &str, size: u32) -> Outcome<PgPool> {
    let (options, timeout) = url::parse(url)?;
    let pool = PgPoolOptions::new().max_connections(size);
    Ok(pool.acquire_timeout(timeout.unwrap_or(ACQUIRE_TIMEOUT)).connect_with(options).await?)
}

/// Begins a transaction that takes a lock which all registries share.
///
/// A host that loses its network says nothing, and its locks would last until TCP gives up. So the
/// server itself ends a transaction that falls silent, and a wait that lasts longer than that. The
/// settings are local to the transaction, as a pooler requires.
const BEGIN_LOCKING: &str = "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '10s'; \
    SET LOCAL tcp_user_timeout = '10s'; SET LOCAL lock_timeout = '20s'";

type Statement<'q> = sqlx::query::Query<'q, Postgres, PgArguments>;

/// Creates an unnamed statement, which must run inside a transaction.
///
/// A transaction pooler may switch server connections between transactions, so named statements get
/// lost or mixed up. The driver prepares and executes in two round trips, and only a transaction
/// keeps both on one connection.
fn statement<'q>(sql: impl SqlSafeStr) -> Statement<'q> {
    sqlx::query(sql).persistent(false)
}

/// Wraps SQL assembled from constants. User input must be bound, never interpolated.
fn dynamic_statement<'q>(sql: String) -> Statement<'q> {
    statement(AssertSqlSafe(sql))
}

impl Row for PgRow {
    fn column<T: Column>(&self, position: usize) -> Outcome<T> {
        Ok(sqlx::Row::try_get(self, position)?)
    }
}

fn decode<T: FromRow>(rows: &[PgRow], verified: &VerifiedCache) -> Outcome<Vec<T>> {
    rows.iter().map(|row| T::from_row(row, verified)).collect()
}

/// Classifies a failed `COMMIT`. Only a transaction conflict proves that it was rolled back.
fn commit_failed(error: sqlx::Error) -> StorageError {
    if is_conflict(&error) {
        error.into()
    } else {
        StorageError::Unconfirmed { what: error.to_string() }
    }
}

impl From<sqlx::Error> for StorageError {
    fn from(error: sqlx::Error) -> Self {
        use sqlx::Error as E;
        let code = error.as_database_error().and_then(|e| e.code()).unwrap_or_default();
        // 53100: disk full. 08: connection. 53: out of resources. 57: cancelled or restarting.
        // 55P03: lock timeout. 25006: read-only, as during a failover. 25P03: silent for too long.
        if code == "53100" {
            return Self::Full;
        }
        let lost = matches!(
            error,
            E::Io(_)
                | E::Tls(_)
                | E::PoolTimedOut
                | E::PoolClosed
                | E::WorkerCrashed
                | E::Protocol(_)
        );
        let passing = ["08", "53", "57", "55P03", "25006", "25P03"]
            .iter()
            .any(|class| code.starts_with(class));
        Self::Database {
            what: error.to_string(),
            retryable: lost || passing || is_conflict(&error),
        }
    }
}

/// Returns whether the error is a serialisation failure or deadlock.
fn is_conflict(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|e| e.code());
    code.is_some_and(|code| code == "40001" || code == "40P01")
}

#[async_trait]
impl Database for PostgresStorage {
    type Text = IndexedText;

    const NEXT_VERSION: &str = "SELECT versions + 1 FROM ledger";
    const JOURNAL_END: &str = "SELECT last_value FROM journal_numbers";

    async fn query<T: FromRow>(&self, sql: &str, params: Vec<Param>) -> Outcome<Vec<T>> {
        let mut query = dynamic_statement(sql.to_owned());
        for param in params {
            query = match param {
                Param::Int(number) => query.bind(number),
                Param::Text(text) => query.bind(text),
                Param::Bytes(bytes) => query.bind(bytes),
            };
        }
        decode(&self.all(query).await?, &self.verified)
    }

    async fn write(&self, work: Work<IndexedText>) -> Outcome<Answer> {
        write::queue(&self.jobs, work).await?.await
    }
}

#[async_trait]
impl Storage for PostgresStorage {
    async fn put(&self, now: Now, registration: Registration) -> Outcome<Put> {
        write::put(self, now, registration).await
    }

    async fn put_many(
        &self,
        now: Now,
        registrations: Vec<Registration>,
    ) -> Outcome<Vec<Outcome<Put>>> {
        let mut answers = Vec::with_capacity(registrations.len());
        let mut rest = registrations.into_iter();
        loop {
            let part = prepare::next(&mut rest).await?;
            if part.is_empty() {
                return Ok(answers);
            }
            answers.extend(self.write(Work::Put(now, part)).await?.puts()?);
        }
    }

    async fn latest_key(&self, id: &NodeId) -> Outcome<LatestKey> {
        generations::latest_key(self, id).await
    }

    async fn entity(&self, id: &NodeId) -> Outcome<Option<Entity>> {
        read::entity(self, id).await
    }

    async fn by_address(&self, address: &Address) -> Outcome<Vec<Entity>> {
        read::by_address(self, address).await
    }

    async fn by_name(&self, now: Now, name: &Name) -> Outcome<Vec<Entity>> {
        read::by_name(self, now, name).await
    }

    async fn page(
        &self,
        now: Now,
        filter: &Filter,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Entity>> {
        search::page(self, now, filter, after, limit).await
    }

    async fn browse(
        &self,
        now: Now,
        browse: &Browse,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Entity>> {
        search::browse(self, now, browse, after, limit).await
    }

    async fn summaries(&self, ids: Vec<NodeId>) -> Outcome<Vec<Summary>> {
        let ids: Vec<_> = ids.iter().map(|id| id.0).collect();
        let query = dynamic_statement(format!("{} WHERE e.node_id = ANY($1)", read::SUMMARY));
        decode(&self.all(query.bind(ids)).await?, &self.verified)
    }

    async fn registered(&self, after: i64, limit: u32) -> Outcome<Vec<Summary>> {
        read::registered(self, after, limit).await
    }

    async fn history(
        &self,
        id: &NodeId,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Version>> {
        read::history(self, id, after, limit).await
    }

    async fn set_card(&self, id: &NodeId, card: StoredCard, listing: Listing) -> Outcome<bool> {
        self.write(Work::Card(*id, card, Box::new(listing))).await?.kept()
    }

    async fn heartbeat(&self, id: &NodeId, at: Wall, signed: &[u8]) -> Outcome<bool> {
        write::signed(self, Signed::Heartbeat(*id, at, signed.to_vec())).await
    }

    async fn put_reference(&self, record: IpnsRecord) -> Outcome<bool> {
        write::signed(self, Signed::Reference(Box::new(record))).await
    }

    async fn reference(&self, name: &IpnsName) -> Outcome<Option<IpnsRecord>> {
        journal::reference(self, name).await
    }

    async fn journal(&self, after: u64, limit: u32) -> Outcome<Vec<JournalEntry>> {
        journal::after(self, after, limit).await
    }

    async fn journal_end(&self) -> Outcome<u64> {
        journal::end(self).await
    }

    async fn deleted_servers(&self, which: Deletions, limit: u32) -> Outcome<Vec<Entity>> {
        deleted::list(self, which, limit).await
    }

    async fn search(&self, now: Now, query: &Query) -> Outcome<Hits> {
        search::search(self, now, query).await
    }

    async fn categories(&self, now: Now, limit: u32) -> Outcome<Vec<Count>> {
        self.counts(now, 'c', limit).await
    }

    async fn tags(&self, now: Now, limit: u32) -> Outcome<Vec<Count>> {
        self.counts(now, 't', limit).await
    }

    async fn changes(&self, after: u64, limit: u32) -> Outcome<Vec<Change>> {
        read::changes(self, after, limit).await
    }

    async fn totals(&self, now: Now) -> Outcome<Totals> {
        read::totals(self, now).await
    }

    async fn sweep(&self, now: Now) -> Outcome<SweepCounts> {
        write::sweep(self, now).await
    }

    async fn writable(&self) -> Outcome<()> {
        // This fails on a standby, and waits for the same lock as a write. A probe's caller does not
        // wait long, and writers that are well hold the lock for milliseconds.
        let begin = format!("{BEGIN_LOCKING}; SET LOCAL lock_timeout = '3s'");
        let mut transaction = self.pool.begin_with(AssertSqlSafe(begin)).await?;
        statement("SELECT 1 FROM ledger FOR UPDATE").execute(&mut *transaction).await?;
        Ok(transaction.rollback().await?)
    }
}
