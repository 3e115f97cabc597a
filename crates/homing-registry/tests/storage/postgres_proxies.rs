//! PostgreSQL behind a transaction pooler and behind a connection that breaks.

use std::assert_matches;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use homing_registry::storage::{PostgresStorage, Put, Query, Storage, StorageError};
use homing_testing::{skip, until_async};
use sqlx::postgres::PgConnectOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::storage::fixtures::{at, draft, key};
use crate::storage::postgres_server::fresh;

const PGBOUNCER: &str = "/usr/sbin/pgbouncer";
const SOCKET: &str = ".s.PGSQL.5432";

/// A proxy in front of the private cluster that can drop the reply to a `COMMIT`.
struct Proxy {
    folder: tempfile::TempDir,
    /// The URL of an empty schema, through the proxy.
    url: String,
    cut_next_commit: Arc<AtomicBool>,
}

impl Proxy {
    async fn start(name: &str) -> Option<Self> {
        let url = fresh(name).await?;
        let options: PgConnectOptions = url.parse().unwrap();
        let Some(server) = options.get_socket().map(|folder| folder.join(SOCKET)) else {
            skip(name, "needs the private cluster");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join(SOCKET)).unwrap();
        let cut_next_commit = Arc::<AtomicBool>::default();
        let cut = cut_next_commit.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(
                    client,
                    UnixStream::connect(&server).await.unwrap(),
                    cut.clone(),
                ));
            }
        });
        let url = format!("{url}&host={}", folder.path().display());
        Some(Self { folder, url, cut_next_commit })
    }
}

async fn forward(client: UnixStream, server: UnixStream, cut: Arc<AtomicBool>) {
    let (mut requests, mut to_client) = client.into_split();
    let (mut replies, mut to_server) = server.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
    let mut buffer = vec![0; 65_536];
    while let Ok(n @ 1..) = replies.read(&mut buffer).await {
        let committed = buffer[..n].windows(6).any(|w| w == b"COMMIT");
        if (committed && cut.swap(false, Ordering::SeqCst))
            || to_client.write_all(&buffer[..n]).await.is_err()
        {
            return;
        }
    }
}

#[tokio::test]
async fn a_commit_without_a_reply_is_reported_as_unconfirmed() {
    let Some(proxy) = Proxy::start("unconfirmed").await else { return };
    let store = PostgresStorage::connect(&proxy.url).await.unwrap();
    proxy.cut_next_commit.store(true, Ordering::SeqCst);
    let put = store.put(at(0), draft(1, 0).done()).await;
    assert_matches!(put, Err(StorageError::Unconfirmed { .. }));
    assert_eq!(store.put(at(0), draft(1, 0).done()).await.unwrap(), Put::Same);
    proxy.cut_next_commit.store(true, Ordering::SeqCst);
    let beat = store.heartbeat(&key(1).node_id(), at(1).wall, b"signed").await;
    assert_matches!(beat, Err(StorageError::Unconfirmed { .. }));
}

#[tokio::test]
async fn reads_and_writes_work_through_pgbouncer_in_transaction_mode() {
    if !Path::new(PGBOUNCER).is_file() {
        return skip("pooler", "pgbouncer is not installed");
    }
    let Some(proxy) = Proxy::start("pooler").await else { return };
    let (folder, schema) = (proxy.folder.path(), format!("t{}_pooler", std::process::id()));
    let (dir, config) = (folder.display(), folder.join("pgbouncer.ini"));
    let text = format!(
        "[databases]\npostgres = host={dir} user=postgres connect_query='SET search_path = {schema}'\n\
         [pgbouncer]\nunix_socket_dir = {dir}\nlisten_port = 6432\nauth_type = any\n\
         pool_mode = transaction\ndefault_pool_size = 3\nserver_round_robin = 1\n"
    );
    std::fs::write(&config, text).unwrap();
    let mut command = tokio::process::Command::new(PGBOUNCER);
    // PgBouncer refuses to run as root.
    if nix::unistd::geteuid().is_root() {
        command.args(["-u", "nobody"]);
        for path in [folder, &folder.join(SOCKET)] {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777)).unwrap();
        }
    }
    let _pooler = command.arg(config).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    until_async("PgBouncer starts", || async { folder.join(".s.PGSQL.6432").exists() }).await;
    let url = format!("postgres://postgres@localhost:6432/postgres?host={dir}");
    let store = &PostgresStorage::connect(&url).await.unwrap();
    join_all((0..20).map(|n| async move {
        assert_eq!(store.put(at(0), draft(n, 0).done()).await.unwrap(), Put::Created);
        assert!(store.heartbeat(&key(n).node_id(), at(1).wall, b"signed").await.unwrap());
        let query = Query { text: format!("agent {n}"), limit: 1, ..Query::default() };
        let found = store.search(at(1), &query).await.unwrap();
        assert_eq!(found.hits[0].entity.node_id(), key(n).node_id());
    }))
    .await;
    assert_eq!(store.totals(at(1)).await.unwrap().entities, 20);
}
