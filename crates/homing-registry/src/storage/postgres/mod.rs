//! The PostgreSQL backend, which several registries can share.
//!
//! ```text
//! instance A ─ writer ─┐ ledger row (one writer at a time,   ┌ pool ─ reads, searches
//! instance B ─ writer ─┴ many jobs in each transaction) ─ DB ┴ heartbeats (separate rows)
//! ```
//! Writers hold the ledger lock, so no update is lost and allocated numbers become visible in
//! order. The pool reconnects after a lost connection. CockroachDB and YugabyteDB are untested; see
//! `schema`.

mod batch;
mod read;
mod save;
mod schema;
mod search;
mod writer;

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use homing_base::{Address, Name, NodeId, Now, Wall};
use sqlx::postgres::{PgArguments, PgConnectOptions, PgPoolOptions, PgSslMode};
use sqlx::{PgPool, Postgres, SqlSafeStr};

pub use schema::SCHEMA_VERSION;
use writer::{Answer, Work, Writer};

use super::rows::{SUMMARY, int};
use super::verified::{VerifiedCache, damaged};
use super::{
    Browse, Change, Count, Cursor, Filter, Hits, Page, Put, Query, Registration, Storage,
    StorageError, Summary, SweepCounts, Totals, Version,
};
use crate::entity::{Entity, StoredCard};
use crate::limits::IMPORT_MAX;
use crate::listing::Listing;

/// Pool size per instance.
const CONNECTIONS_MAX: u32 = 10;
/// How long a request waits for a connection.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// A registry in a PostgreSQL database.
#[derive(Debug)]
pub struct PostgresStorage {
    pool: PgPool,
    writer: Writer,
    verified: Arc<VerifiedCache>,
}

impl PostgresStorage {
    /// Connects to a libpq-style URL and migrates the schema.
    ///
    /// # Errors
    /// [`StorageError::Database`] for an invalid URL or unreachable server, [`StorageError::Newer`]
    /// for an unsupported schema. Errors omit the URL, which may contain a password.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        let pool = PgPoolOptions::new()
            .max_connections(CONNECTIONS_MAX)
            .acquire_timeout(ACQUIRE_TIMEOUT)
            .connect_with(options(url)?)
            .await
            .map_err(|e| failed(&e))?;
        schema::prepare(&pool).await?;
        let verified = Arc::new(VerifiedCache::default());
        let writer = Writer::start(pool.clone(), verified.clone());
        Ok(Self { pool, writer, verified })
    }

    /// Checks that [`PostgresStorage::connect`] would succeed, without changing the database.
    ///
    /// # Errors
    /// As [`PostgresStorage::connect`].
    pub async fn probe(url: &str) -> Result<(), StorageError> {
        let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(ACQUIRE_TIMEOUT);
        let pool = pool.connect_with(options(url)?).await.map_err(|e| failed(&e))?;
        let checked = schema::check(&pool).await;
        pool.close().await;
        checked
    }
}

fn options(url: &str) -> Result<PgConnectOptions, StorageError> {
    let mut options = PgConnectOptions::from_str(url)
        .map_err(|_| damaged("invalid PostgreSQL URL; expected postgres://host/name"))?;
    let names_authority =
        ["sslrootcert=", "ssl-root-cert=", "ssl-ca="].iter().any(|key| url.contains(key))
            || std::env::var_os("PGSSLROOTCERT").is_some();
    let verifies = matches!(options.get_ssl_mode(), PgSslMode::VerifyCa | PgSslMode::VerifyFull);
    if verifies && !names_authority {
        let pem = homing_outbound::Outbound::current().authorities.local_pem();
        options = options.ssl_root_cert_from_pem(pem.into_bytes());
    }
    // PgBouncer rejects this startup parameter by default, and no column is a float.
    Ok(options.extra_float_digits(None))
}

type Statement<'q> = sqlx::query::Query<'q, Postgres, PgArguments>;

/// Creates an unnamed statement, which must run inside a transaction.
///
/// A transaction pooler may switch server connections between transactions, so named statements get
/// lost or mixed up. The driver prepares and executes in two round trips, and only a transaction
/// keeps both on one connection.
fn statement<'q>(sql: impl SqlSafeStr) -> Statement<'q> {
    sqlx::query(sql).persistent(false)
}

/// Classifies a failed `COMMIT`. Only a transaction conflict proves that it was rolled back.
fn commit_failed(error: &sqlx::Error) -> StorageError {
    match is_conflict(error) {
        true => failed(error),
        false => StorageError::Unconfirmed { what: error.to_string() },
    }
}

/// Classifies a PostgreSQL error.
fn failed(error: &sqlx::Error) -> StorageError {
    use sqlx::Error as E;
    let code = match error {
        E::Database(database) => database.code().map(|c| c.into_owned()),
        _ => None,
    };
    let code = code.as_deref().unwrap_or("");
    // 53100: disk full. 08: connection. 53: out of resources. 57: cancelled or restarting.
    // 55P03: lock timeout. 25006: read-only, as during a failover.
    if code == "53100" {
        return StorageError::Full;
    }
    let lost = matches!(
        error,
        E::Io(_) | E::Tls(_) | E::PoolTimedOut | E::PoolClosed | E::WorkerCrashed | E::Protocol(_)
    );
    let passing = ["08", "53", "57", "55P03", "25006"].iter().any(|class| code.starts_with(class));
    StorageError::Database {
        what: error.to_string(),
        retryable: lost || passing || is_conflict(error),
    }
}

/// Returns whether the error is a serialisation failure or deadlock.
fn is_conflict(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|e| e.code());
    code.is_some_and(|code| code == "40001" || code == "40P01")
}

fn unexpected() -> StorageError {
    damaged("unexpected reply from the database writer")
}

#[async_trait]
impl Storage for PostgresStorage {
    async fn put(&self, now: Now, registration: Registration) -> Result<Put, StorageError> {
        match self.writer.write(Work::Put(now, Box::new(registration))).await? {
            Answer::Put(put) => put,
            _ => Err(unexpected()),
        }
    }

    async fn put_many(
        &self,
        now: Now,
        registrations: Vec<Registration>,
    ) -> Result<Vec<Result<Put, StorageError>>, StorageError> {
        let mut answers = Vec::with_capacity(registrations.len());
        let mut rest = registrations.into_iter();
        loop {
            let part: Vec<_> = rest.by_ref().take(IMPORT_MAX).collect();
            if part.is_empty() {
                return Ok(answers);
            }
            match self.writer.write(Work::Import(now, part)).await? {
                Answer::Import(part) => answers.extend(part),
                _ => return Err(unexpected()),
            }
        }
    }

    async fn entity(&self, id: &NodeId) -> Result<Option<Entity>, StorageError> {
        read::entity(self, id).await
    }

    async fn by_address(&self, address: &Address) -> Result<Vec<Entity>, StorageError> {
        read::by_prefix(self, address.prefix()).await
    }

    async fn by_name(&self, now: Now, name: &Name) -> Result<Vec<Entity>, StorageError> {
        read::by_name(self, now, name.as_str()).await
    }

    async fn page(
        &self,
        now: Now,
        filter: &Filter,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Page<Entity>, StorageError> {
        search::page(self, now, filter, after, limit).await
    }

    async fn browse(
        &self,
        now: Now,
        browse: &Browse,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Page<Entity>, StorageError> {
        search::browse(self, now, browse, after, limit).await
    }

    async fn summaries(&self, ids: Vec<NodeId>) -> Result<Vec<Summary>, StorageError> {
        let ids: Vec<_> = ids.iter().map(|id| id.0.to_vec()).collect();
        let query = read::dynamic_statement(format!("{SUMMARY} WHERE e.node_id = ANY($1)"));
        read::summaries(self, query.bind(ids)).await
    }

    async fn registered(&self, after: i64, limit: u32) -> Result<Vec<Summary>, StorageError> {
        let sql = format!("{SUMMARY} WHERE e.seq > $1 AND e.source = 0 ORDER BY e.seq LIMIT $2");
        read::summaries(self, read::dynamic_statement(sql).bind(after).bind(i64::from(limit))).await
    }

    async fn history(
        &self,
        id: &NodeId,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Result<Page<Version>, StorageError> {
        read::history(self, id, after, limit).await
    }

    async fn set_card(
        &self,
        id: &NodeId,
        card: StoredCard,
        listing: Listing,
    ) -> Result<bool, StorageError> {
        match self.writer.write(Work::Card(*id, card, Box::new(listing))).await? {
            Answer::Kept(kept) => Ok(kept),
            _ => Err(unexpected()),
        }
    }

    async fn heartbeat(&self, id: &NodeId, at: Wall) -> Result<bool, StorageError> {
        let sql = "UPDATE entities SET heartbeat = $2 WHERE node_id = $1 AND withdrawn = FALSE
            AND (heartbeat IS NULL OR heartbeat < $2)";
        let query = statement(sql).bind(id.0.to_vec()).bind(int(at.0));
        let mut transaction = self.pool.begin().await.map_err(|e| failed(&e))?;
        let done = query.execute(&mut *transaction).await.map_err(|e| failed(&e))?;
        transaction.commit().await.map_err(|e| commit_failed(&e))?;
        Ok(done.rows_affected() > 0)
    }

    async fn search(&self, now: Now, query: &Query) -> Result<Hits, StorageError> {
        search::search(self, now, query).await
    }

    async fn categories(&self, now: Now, limit: u32) -> Result<Vec<Count>, StorageError> {
        read::counts(self, now, 'c', limit).await
    }

    async fn tags(&self, now: Now, limit: u32) -> Result<Vec<Count>, StorageError> {
        read::counts(self, now, 't', limit).await
    }

    async fn changes(&self, after: u64, limit: u32) -> Result<Vec<Change>, StorageError> {
        read::changes(self, after, limit).await
    }

    async fn totals(&self, now: Now) -> Result<Totals, StorageError> {
        read::totals(self, now).await
    }

    async fn sweep(&self, now: Now) -> Result<SweepCounts, StorageError> {
        let mut sum = SweepCounts::default();
        loop {
            let Answer::SweepCounts(swept, more) = self.writer.write(Work::Sweep(now)).await?
            else {
                return Err(unexpected());
            };
            sum.expired += swept.expired;
            sum.tombstones += swept.tombstones;
            if !more {
                return Ok(sum);
            }
        }
    }

    async fn ready(&self) -> Result<(), StorageError> {
        self.all(statement("SELECT 1 FROM ledger")).await.map(drop)
    }

    async fn writable(&self) -> Result<(), StorageError> {
        self.all(statement("UPDATE ledger SET known = known WHERE FALSE")).await.map(drop)
    }
}
