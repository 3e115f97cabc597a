//! A PostgreSQL server for the tests: the one that `HOMING_TEST_POSTGRES` names, or a private cluster.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use homing_registry::storage::{PostgresStorage, Storage};
use homing_testing::{postgres, skip};
use sqlx::{Connection, Executor, PgConnection};

/// The URL of a server.
const SERVER: &str = "HOMING_TEST_POSTGRES";
/// Enables `fsync` for benchmarks; tests are faster without it.
pub(crate) static SYNCED: AtomicBool = AtomicBool::new(false);

/// Creates storage in a new schema, or reports a skip and returns `None`.
pub(crate) async fn storage(name: &str) -> Option<Arc<dyn Storage>> {
    let url = fresh(name).await?;
    Some(Arc::new(PostgresStorage::connect(&url).await.unwrap()))
}

/// Creates an empty schema and returns its URL.
pub(crate) async fn fresh(name: &str) -> Option<String> {
    static SERVER_URL: OnceLock<Result<String, String>> = OnceLock::new();
    let started = tokio::task::spawn_blocking(|| SERVER_URL.get_or_init(server)).await.unwrap();
    let url = match started {
        Ok(url) => url,
        Err(reason) => {
            skip(&format!("PostgreSQL {name}"), reason);
            return None;
        }
    };
    let schema = format!("t{}_{name}", std::process::id());
    let schema: String = schema.chars().take(60).collect();
    let mut connection = PgConnection::connect(url).await.unwrap();
    let create = format!("DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}");
    connection.execute(sqlx::AssertSqlSafe(create)).await.unwrap();
    let glue = if url.contains('?') { '&' } else { '?' };
    Some(format!("{url}{glue}options=-c%20search_path%3D{schema}"))
}

fn server() -> Result<String, String> {
    if let Ok(url) = std::env::var(SERVER) {
        return Ok(url);
    }
    url(&postgres::start_cluster(SYNCED.load(Ordering::Relaxed))?)
}

fn url(folder: &Path) -> Result<String, String> {
    let socket = folder.to_str().ok_or("the temporary folder's name is not text")?.to_owned();
    Ok(format!("postgres://postgres@localhost/postgres?host={}", socket.replace('/', "%2F")))
}
