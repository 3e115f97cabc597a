//! The daemon's registry role: database, TCP listener and tunnel service.
//!
//! ```text
//! TCP registry.listen ─────────────► http::serve ─┐
//! tunnel, service "registry" ──────► the same routes ├─► homing-registry ─► storage
//! the agent's own and heard records ─► feed ─────────┘        └─► network: gossip, DHT, tunnels
//! ```
//! When the node stops, the role drains open requests and exits. The routes live in
//! `homing-registry`; trust controls tunnel access, as for every service.

mod announcer;
mod feed;
mod monitor;
mod network;
mod tunnel;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use homing_api::streams::Protocol;
use homing_base::Service;
use homing_registry::cards::{Fetcher, FetcherConfig};
use homing_registry::http::{self, Rate, Registry, Settings};
use homing_registry::storage::{PostgresStorage, SqliteStorage, Storage, StorageError};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::handles::dialer::Dialer;
use crate::handles::streams::Streams;
use crate::primitives::task;
use crate::resources::config::registry::without_password;
use crate::resources::config::{RegistryConfig, RegistryDatabase};
use crate::resources::health::Health;
use crate::resources::home::Home;
use crate::resources::store::{self, StoreError};
pub(crate) use feed::{Updates, known};
pub(crate) use network::NodeNetwork;

/// A larger database is checked after the start, which it would delay by seconds.
const CHECKED_BYTES_MAX: u64 = 32 << 20;

/// A registry whose database and port are open but which is not serving yet.
pub(crate) struct BoundRegistry {
    listener: TcpListener,
    storage: Arc<dyn Storage>,
    wanted: RegistryConfig,
}

/// A registry that this daemon serves.
pub(crate) struct RegistryRole {
    listen: SocketAddr,
    public_url: String,
    database: String,
    registry: OnceLock<Registry>,
}

impl RegistryRole {
    /// Opens the database and the port.
    pub(crate) async fn prepare(
        wanted: &RegistryConfig,
        home: &Home,
    ) -> Result<(Self, BoundRegistry), RegistryStartError> {
        let storage: Arc<dyn Storage> = match &wanted.database {
            RegistryDatabase::Embedded => {
                let _ = crate::resources::home::private_database(&home.registry());
                check_file(home)?;
                Arc::new(SqliteStorage::open(home.registry()).map_err(|e| of_file(home, e))?)
            }
            RegistryDatabase::Postgres(url) => Arc::new(PostgresStorage::connect(url).await?),
        };
        let addr = wanted.listen;
        let failed = |source| RegistryStartError::Listen { addr, source };
        let listener = TcpListener::bind(addr).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        let public_url = match &wanted.public_url {
            Some(url) => url.as_str().trim_end_matches('/').to_owned(),
            None => format!("http://{listen}"),
        };
        let database = match &wanted.database {
            RegistryDatabase::Embedded => home.registry().display().to_string(),
            RegistryDatabase::Postgres(url) => without_password(url),
        };
        let prepared = BoundRegistry { listener, storage, wanted: wanted.clone() };
        Ok((Self { listen, public_url, database, registry: OnceLock::new() }, prepared))
    }

    pub(crate) fn listen(&self) -> SocketAddr {
        self.listen
    }

    pub(crate) fn public_url(&self) -> &str {
        &self.public_url
    }

    /// Returns the database location with the password redacted.
    pub(crate) fn database(&self) -> &str {
        &self.database
    }

    /// Returns the registry once it is serving.
    pub(crate) fn registry(&self) -> Option<&Registry> {
        self.registry.get()
    }
}

impl BoundRegistry {
    /// Serves requests until the node stops.
    pub(crate) fn serve(
        self,
        dialer: &Dialer,
        streams: &Arc<Streams>,
        health: Arc<Health>,
        updates: Updates,
        role: &RegistryRole,
        gossip_restored: JoinHandle<()>,
    ) -> JoinHandle<()> {
        let (storage, agent) = (self.storage.clone(), dialer.agent.clone());
        let (announcer, announcing) =
            announcer::Announcer::new(storage.clone(), agent.clone(), gossip_restored);
        let network = Arc::new(NodeNetwork::new(dialer).with_announcer(announcer));
        let fetcher = FetcherConfig {
            allow_private: self.wanted.card_networks.clone(),
            ..FetcherConfig::default()
        };
        let settings = settings(&self.wanted, role.public_url.clone());
        let registry = Registry::new(self.storage, network, Fetcher::new(fetcher), settings);
        let _ = role.registry.set(registry.clone());
        let until_end = agent.ended();
        let recovered = Arc::new(tokio::sync::Notify::new());
        let mut side = vec![
            task::spawn(announcing),
            task::spawn(monitor::run(storage, health, recovered.clone())),
            task::spawn(feed::run(agent, updates, registry.clone(), recovered)),
        ];
        match streams.listen(service(), Protocol::Bytes, None) {
            Ok(door) => side.push(task::spawn(tunnel::answer(door, registry.clone()))),
            Err(error) => tracing::warn!(%error, "cannot serve the registry to peers"),
        }
        task::spawn(async move {
            http::serve(self.listener, registry, until_end).await;
            side.iter().for_each(JoinHandle::abort);
        })
    }
}

/// Checks that the registry's file, if there is one, can be opened.
pub(crate) fn check_file(home: &Home) -> Result<(), RegistryStartError> {
    let path = home.registry();
    let known = homing_registry::storage::sqlite::SCHEMA_VERSION;
    let Ok(file) = path.metadata() else { return Ok(()) };
    let found = store::verify_registry(&path).map_err(RegistryStartError::File)?;
    if found > known {
        return Err(StorageError::Newer { found, known }.into());
    }
    if file.len() <= CHECKED_BYTES_MAX {
        store::verify_pages(&path).map_err(RegistryStartError::File)?;
    }
    Ok(())
}

/// An embedded database that fails for no passing reason is damaged.
fn of_file(home: &Home, error: StorageError) -> RegistryStartError {
    match error {
        StorageError::Database { what, retryable: false } => {
            RegistryStartError::File(StoreError::damaged(home.registry(), &what))
        }
        other => other.into(),
    }
}

/// Returns the service name that a registry advertises.
pub(crate) fn service() -> Service {
    http::REGISTRY_SERVICE.parse().expect("a label")
}

fn settings(wanted: &RegistryConfig, public_url: String) -> Settings {
    let rate = wanted.rate_per_second;
    Settings {
        public_url,
        title: wanted.title.clone(),
        cors_origins: wanted.cors_origins.clone(),
        trusted_proxies: wanted.trusted_proxies.clone(),
        allowed_hosts: wanted.allowed_hosts.clone(),
        per_address: (rate > 0).then(|| Rate { per_second: rate, burst: rate.saturating_mul(5) }),
        peers: wanted.peers.clone(),
        ..Settings::default()
    }
}

/// An error while starting the registry role.
#[derive(Debug, thiserror::Error)]
pub enum RegistryStartError {
    /// The database cannot be used.
    #[error("cannot open the registry's database")]
    Storage(#[from] StorageError),
    /// The file of the embedded database is damaged or not writable.
    #[error(transparent)]
    File(StoreError),
    /// The port cannot be bound.
    #[error("the registry cannot listen on {addr}")]
    Listen {
        /// The listen address.
        addr: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
}
