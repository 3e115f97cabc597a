//! The registry's HTTP/1.1 server.
//!
//! ```text
//! connection ─► serve (timeouts, drain) ─► hot (cached lookups) or guard (middleware) ─► routes
//! routes ─► answers (response cache) ─► lookup ─► reader (what the caller may see) ─► storage, then network
//! storage ─► change_feed ─► answers, events, mesh ◄─► other registries
//! ```
//! The router and `/openapi.json` are both generated from the table in `operations.rs`. Only
//! signatures and sequences authorise changes. Bodies are never logged.

mod answers;
mod ard;
pub mod ard_filter;
mod audience;
mod card;
mod card_queue;
mod change_feed;
mod clock;
mod describe;
mod directory;
mod entities;
mod events;
mod exchange;
mod federation;
mod fleets;
mod guard;
mod health;
mod heartbeat;
mod hosts;
mod hot;
mod ipns;
mod limiter;
mod lookup;
mod mcp;
pub mod mesh;
mod metrics;
mod openapi;
mod operations;
mod owners;
mod page;
mod problem;
mod reader;
mod refresh;
mod request;
mod role;
mod search;
mod serve;
mod settings;
#[cfg(test)]
mod testing;
mod views;
mod witness;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use homing_types::NodeId;
pub use homing_types::rate::Rate;
use tokio::sync::Semaphore;

pub use self::exchange::REGISTRY_SERVICE;
pub use self::serve::{serve, serve_peer};
pub use self::settings::{Caller, Settings};
use crate::cards::Fetcher;
use crate::network::Network;
use crate::storage::Storage;
pub use homing_http::address_range::{AddressRange, AddressRangeError};

/// Maximum concurrent network lookups and card fetches.
const FLIGHTS_MAX: usize = 64;

/// State shared by the handlers.
struct Shared {
    storage: Arc<dyn Storage>,
    network: Arc<dyn Network>,
    cards: Fetcher,
    card_queue: card_queue::CardQueue,
    settings: Settings,
    member_cache: audience::MemberCache,
    answers: answers::Answers,
    flights: lookup::PendingLookups,
    refreshes: refresh::Refreshes,
    mesh: mesh::Mesh,
    events: events::Events,
    metrics: metrics::Metrics,
    per_address: Option<limiter::Limiter<IpAddr>>,
    per_key: Option<limiter::Limiter<NodeId>>,
    requests: Arc<Semaphore>,
    subscribers: Arc<Semaphore>,
    outside: Semaphore,
    /// Rendered when it is first asked for, because `find` makes a registry for each search.
    openapi: OnceLock<Bytes>,
}

impl Shared {
    fn openapi(&self) -> &Bytes {
        let render = || openapi::document(&operations::operations(), &self.settings.public_url);
        self.openapi.get_or_init(render)
    }
}

type App = Arc<Shared>;

/// A handle to an HTTP registry.
#[derive(Clone)]
pub struct Registry {
    shared: App,
}

impl Registry {
    /// Creates a registry and a background task that follows `storage` until the last handle drops.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    #[must_use]
    pub fn new(
        storage: Arc<dyn Storage>,
        network: Arc<dyn Network>,
        cards: Fetcher,
        settings: Settings,
    ) -> Self {
        let now = clock::mono();
        let shared = Arc::new(Shared {
            member_cache: audience::MemberCache::default(),
            answers: answers::Answers::default(),
            flights: lookup::PendingLookups::default(),
            card_queue: card_queue::CardQueue::default(),
            refreshes: refresh::Refreshes::default(),
            mesh: mesh::Mesh::new(),
            events: events::Events::default(),
            metrics: metrics::Metrics::new(),
            per_address: settings.per_address.map(|rate| limiter::Limiter::new(rate, now)),
            per_key: settings.per_key.map(|rate| limiter::Limiter::new(rate, now)),
            requests: Arc::new(Semaphore::new(settings.requests_max)),
            subscribers: Arc::new(Semaphore::new(settings.subscribers_max)),
            outside: Semaphore::new(FLIGHTS_MAX),
            openapi: OnceLock::new(),
            storage,
            network,
            cards,
            settings,
        });
        tokio::spawn(change_feed::follow(Arc::downgrade(&shared)));
        Self { shared }
    }

    /// Returns the routes. Requests without a [`Caller`] extension share one rate limit.
    pub fn router(&self) -> Router {
        guard::guarded(&self.shared, operations::router())
    }

    /// Returns the OpenAPI 3.1 document.
    #[must_use]
    pub fn openapi(&self) -> &[u8] {
        self.shared.openapi()
    }
}
