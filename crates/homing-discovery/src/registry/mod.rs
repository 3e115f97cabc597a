//! The daemon's registry role: database, TCP listener and tunnel service.
//!
//! ```text
//! TCP registry.listen ─────────────► http::serve ─┐
//! tunnel, service "registry" ──────► the same routes ├─► homing-registry ─► storage
//! the agent's own and heard records ─► feed ─────────┘        └─► network: gossip, DHT, tunnels
//! other registries, over links ─────► feed ─────────┘
//! ```
//! When the node stops, the role drains open requests and exits. The routes live in
//! `homing-registry`; trust controls tunnel access, as for every service.

mod announcer;
mod error;
mod feed;
pub mod members;
mod monitor;
mod network;

use std::sync::Arc;

use homing_api::agent::ServedRegistry;
use homing_api::events::Event;
use homing_api::shown::{self, Reader};
use homing_api::streams::Protocol;
use homing_api::{ApiError, Code};
use homing_core::io::PeerHint;
use homing_home::config::{RegistryDatabase, RegistrySettings};
use homing_home::home::Home;
use homing_home::store::{self, StoreError};
use homing_os::{boxed, task};
use homing_registry::cards::lint::lint;
use homing_registry::cards::target::Target;
use homing_registry::cards::{Card, Fetcher, FetcherConfig, signature};
use homing_registry::http::{self, Rate, Registry, Settings};
use homing_registry::storage::{PostgresStorage, SqliteStorage, Storage, StorageError};
use homing_streams::dialer::Dialer;
use homing_streams::streams::Stream;
use homing_types::{IdentityKey, NodeId, Record, Service};
use tokio::net::TcpListener;
use tokio::sync::broadcast::Receiver;
use tokio::task::JoinHandle;

pub use error::RegistryStartError;
pub use feed::known;
pub use network::NodeNetwork;

/// A larger database is checked after the start, which it would delay by seconds.
const CHECKED_BYTES_MAX: u64 = 32 << 20;
/// Concurrent connections through the tunnel; further ones wait.
const TUNNELS_MAX: usize = 64;
/// Such connections per peer; further ones are closed immediately.
const TUNNELS_PER_PEER_MAX: usize = 8;

/// A registry whose database and port are open but which is not serving yet.
pub struct BoundRegistry {
    listener: TcpListener,
    storage: Arc<dyn Storage>,
    wanted: RegistrySettings,
    facts: ServedRegistry,
}

/// A registry that this daemon serves.
pub struct RegistryRole {
    /// What the daemon's status says about the registry.
    pub facts: ServedRegistry,
    /// The running registry, for queries from within the daemon.
    pub registry: Registry,
}

impl BoundRegistry {
    /// Opens the database and the port, if the registry is enabled.
    #[boxed]
    pub async fn open(
        wanted: &RegistrySettings,
        home: &Home,
    ) -> Result<Option<Self>, RegistryStartError> {
        let (storage, database): (Arc<dyn Storage>, _) = match &wanted.database {
            _ if !wanted.enabled => return Ok(None),
            RegistryDatabase::Embedded => {
                let _ = homing_home::home::private_database(&home.registry());
                check_file(home)?;
                let storage = SqliteStorage::open(home.registry()).map_err(|e| of_file(home, e))?;
                (Arc::new(storage), home.registry().display().to_string())
            }
            RegistryDatabase::Postgres(url) => {
                (Arc::new(PostgresStorage::connect(url).await?), shown::url(url, Reader::Owner))
            }
        };
        let failed = |source| RegistryStartError::of_bind(wanted.listen, source);
        let listener = TcpListener::bind(wanted.listen).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        let url = match &wanted.public_url {
            Some(url) => url.as_str().trim_end_matches('/').to_owned(),
            None => format!("http://{listen}"),
        };
        let facts = ServedRegistry { url, listen, database };
        Ok(Some(Self { listener, storage, wanted: wanted.clone(), facts }))
    }

    /// Returns the service name that the registry advertises.
    pub fn service(&self) -> Service {
        http::REGISTRY_SERVICE.parse().expect("a label")
    }

    /// Serves requests until the node stops. `updates` keep the registry current, and `messages`
    /// come from other registries.
    pub fn serve(
        self,
        dialer: &Dialer,
        peers: &[PeerHint],
        updates: (Receiver<Record>, Receiver<Event>),
        messages: Receiver<(NodeId, Vec<u8>)>,
        gossip_restored: JoinHandle<()>,
    ) -> RegistryRole {
        let (storage, agent, service) = (self.storage.clone(), &dialer.agent, self.service());
        let (announcer, announcing) =
            announcer::Announcer::new(storage.clone(), agent.clone(), gossip_restored);
        let network = Arc::new(NodeNetwork::for_registry(dialer, announcer, peers));
        let fetcher = FetcherConfig {
            allow_private: self.wanted.card_networks.clone(),
            ..FetcherConfig::default()
        };
        let settings = settings(&self.wanted, self.facts.url.clone());
        let registry = Registry::new(self.storage, network, Fetcher::new(fetcher), settings);

        let recovered = Arc::new(tokio::sync::Notify::new());
        let mut side = vec![
            task::spawn(announcing),
            task::spawn(monitor::run(storage, dialer.health.clone(), recovered.clone())),
            task::spawn(feed::run(agent.clone(), updates, registry.clone(), recovered)),
            task::spawn(feed::deliver(messages, registry.clone())),
            task::spawn(registry.clone().follow_mesh()),
        ];

        // The TCP listener works without the tunnel service, so a failure here is only a warning.
        let served = registry.clone();
        let answer = move |stream: Stream| {
            let (peer, registry) = (stream.peer(), served.clone());
            async move { http::serve_peer(stream, peer, &registry).await }
        };
        match dialer.streams.listen(service, Protocol::Bytes, None) {
            Ok(door) => {
                side.push(task::spawn(door.serve(TUNNELS_MAX, TUNNELS_PER_PEER_MAX, answer)))
            }
            Err(error) => tracing::warn!(%error, "cannot serve the registry to peers"),
        }

        // The other tasks run until the open requests have drained.
        let serving = http::serve(self.listener, registry.clone(), agent.ended());
        task::spawn(async move {
            serving.await;
            side.iter().for_each(JoinHandle::abort);
        });
        RegistryRole { facts: self.facts, registry }
    }
}

/// Checks that the database can be opened, if the registry is enabled.
#[boxed]
pub async fn check(wanted: &RegistrySettings, home: &Home) -> Result<(), RegistryStartError> {
    match &wanted.database {
        _ if !wanted.enabled => Ok(()),
        RegistryDatabase::Embedded => check_file(home),
        RegistryDatabase::Postgres(url) => Ok(PostgresStorage::probe(url).await?),
    }
}

/// Checks that a registry would fetch a card from `url`.
pub fn check_card_url(url: &str) -> Result<(), ApiError> {
    Target::parse(url, true).map(drop).map_err(|error| {
        ApiError::new(Code::Usage, format!("nobody could fetch the card from {url:?}"))
            .why(error.to_string())
            .hint("use an https URL, or omit it to serve the card to trusted peers")
    })
}

/// Checks that `text` is a valid agent card.
pub fn check_card(text: &str) -> Result<(), String> {
    let Some(first) = lint(text.as_bytes()).errors.into_iter().next() else { return Ok(()) };
    let place = if first.pointer.is_empty() { "the card" } else { &first.pointer };
    Err(format!("{place}: {} (`card lint` lists every error)", first.message))
}

/// Signs a card as `homing card publish` does.
pub fn sign_card(text: &str, key: &IdentityKey) -> Result<String, String> {
    let signed = Card::parse(text.as_bytes()).and_then(|card| signature::sign(&card, key));
    signed.map(|card| String::from_utf8_lossy(card.bytes()).into()).map_err(|e| e.to_string())
}

/// Signs a card again if an earlier key of this identity has signed it.
pub fn renew_card(text: &str, key: &IdentityKey) -> Option<String> {
    let card = Card::parse(text.as_bytes()).ok()?;
    signature::predates(&card, key.public(), key.generation()).then(|| sign_card(text, key).ok())?
}

/// Checks that the registry's file, if there is one, can be opened.
fn check_file(home: &Home) -> Result<(), RegistryStartError> {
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

fn settings(wanted: &RegistrySettings, public_url: String) -> Settings {
    let rate = wanted.rate_per_second;
    Settings {
        public_url,
        published: wanted.publish.clone(),
        // Nothing but a proxy can bring a public URL to a loopback port.
        has_local_proxy: wanted.public_url.is_some() && wanted.listen.ip().is_loopback(),
        is_host_only: wanted.public_url.is_none() && wanted.listen.ip().is_loopback(),
        title: wanted.title.clone(),
        cors_origins: wanted.cors_origins.clone(),
        trusted_proxies: wanted.trusted_proxies.clone(),
        allowed_hosts: wanted.allowed_hosts.clone(),
        per_address: (rate > 0).then(|| Rate::new(rate, rate.saturating_mul(5))),
        peers: wanted.peers.clone(),
        ..Settings::default()
    }
}
