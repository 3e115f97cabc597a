//! Fetches and caches cards from the web or through an agent's tunnel.
//!
//! ```text
//! get(url) ─► fresh ───────────────────► cached copy
//!             stale for under an hour ─► cached copy, refreshed in the background (RFC 5861)
//!             failed recently ─────────► the same error
//!             otherwise ───────────────► one conditional fetch per URL; each redirect is checked
//! card_of(record) ─► the bytes that match the record's SHA-256, or an error
//! ```
//! A record identifies its card by digest, so only a matching copy is valid, regardless of its age.
//! Freshness follows RFC 9111 within our own limits, as A2A 1.0 §8.6.2 recommends.

mod cache;
mod error;
mod freshness;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use homing_types::record::CardRef;
use homing_types::{NodeId, Record};
use hyper::StatusCode;
use hyper::header;
use parking_lot::{Mutex, MutexGuard};
use rustls_pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use self::cache::{Cache, CacheLookup, Entry};
pub use self::error::FetchError;
use super::guard::AllowedNetwork;
use super::limits::{
    CACHE_BYTES_MAX, FETCH_TIMEOUT, FLIGHTS_MAX, FLIGHTS_PER_HOST_MAX, FRESH_DEFAULT, FRESH_MIN,
    REDIRECTS_MAX, STALE_MAX,
};
use super::signature::Keys;
use super::target::Target;
use super::wire::{self, Answer, Resolve, SystemResolver, Validators, Wire};
use super::{CARD_SERVICE, Card, WELL_KNOWN_PATH, jwks, signature};
use crate::network::Network;

/// The settings of a [`Fetcher`].
#[derive(Clone, Debug)]
pub struct FetcherConfig {
    /// Private networks that may be fetched from. Default: none.
    pub allow_private: Vec<AllowedNetwork>,
    /// Whether plain `http` is allowed. Default: no.
    pub allow_http: bool,
    /// Private certificate authorities to trust in addition to the public roots. Default: none.
    pub more_roots: Vec<CertificateDer<'static>>,
    /// The minimum freshness lifetime. Default: [`FRESH_MIN`].
    pub fresh_min: Duration,
    /// The freshness lifetime of a response that specifies none. Default: [`FRESH_DEFAULT`].
    pub fresh_default: Duration,
    /// The cache capacity in bytes. Default: [`CACHE_BYTES_MAX`].
    pub cache_bytes_max: usize,
}

impl Default for FetcherConfig {
    fn default() -> Self {
        Self {
            allow_private: Vec::new(),
            allow_http: false,
            more_roots: Vec::new(),
            fresh_min: FRESH_MIN,
            fresh_default: FRESH_DEFAULT,
            cache_bytes_max: CACHE_BYTES_MAX,
        }
    }
}

/// A fetched document.
#[derive(Clone, Debug)]
pub struct FetchedDocument {
    /// The document exactly as received.
    pub bytes: Arc<[u8]>,
    /// SHA-256 of `bytes`.
    pub sha256: [u8; 32],
    /// How long ago it was fetched or found unchanged.
    pub age: Duration,
}

/// Fetches and caches cards. Cheap to clone; clones share all state.
#[derive(Clone)]
pub struct Fetcher(Arc<Inner>);

struct Inner {
    wire: Wire,
    config: FetcherConfig,
    state: Mutex<State>,
}

struct State {
    cache: Cache,
    flights: HashMap<String, RunningFetch>,
}

type Outcome = Result<Arc<Entry>, FetchError>;

struct RunningFetch {
    host: String,
    outcome: Shared<BoxFuture<'static, Outcome>>,
}

#[derive(Clone)]
enum Source {
    Web(Target),
    Tunnel { network: Arc<dyn Network>, peer: NodeId, path: String },
}

impl Source {
    fn key(&self) -> String {
        match self {
            Source::Web(target) => target.as_str().to_owned(),
            Source::Tunnel { peer, path, .. } => format!("tunnel:{peer}{path}"),
        }
    }

    fn host(&self) -> String {
        match self {
            Source::Web(target) => target.host(),
            Source::Tunnel { peer, .. } => peer.to_string(),
        }
    }
}

impl std::fmt::Debug for Fetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fetcher").field("config", &self.0.config).finish_non_exhaustive()
    }
}

impl Fetcher {
    /// Creates a fetcher that uses the system resolver.
    #[must_use]
    pub fn new(config: FetcherConfig) -> Self {
        Self::with_resolver(config, Arc::new(SystemResolver))
    }

    /// Creates a fetcher with a custom resolver.
    #[must_use]
    pub fn with_resolver(config: FetcherConfig, resolver: Arc<dyn Resolve>) -> Self {
        let wire = Wire::new(resolver, config.allow_private.clone(), config.more_roots.clone());
        let cache = Cache::new(config.cache_bytes_max);
        let state = Mutex::new(State { cache, flights: HashMap::new() });
        Self(Arc::new(Inner { wire, config, state }))
    }

    /// Returns the document at a URL, from the cache if possible.
    ///
    /// # Errors
    /// [`FetchError`]; a failure is cached for [`super::limits::FAILURE_LIFE`].
    pub async fn get(&self, url: &str) -> Result<FetchedDocument, FetchError> {
        let target = Target::parse(url, self.0.config.allow_http)?;
        let source = Source::Web(target);
        let found = self.state().cache.find(&source.key(), Instant::now());
        match found {
            Some(CacheLookup::Fresh(entry)) => Ok(entry.fetched()),
            Some(CacheLookup::Failed(error)) => Err(error),
            Some(CacheLookup::Stale { entry, failure }) if entry.is_within(STALE_MAX) => {
                // Refresh in the background; if that fails, the stale copy stays usable for a
                // while.
                if failure.is_none() {
                    drop(self.flight(&source));
                }
                Ok(entry.fetched())
            }
            Some(CacheLookup::Stale { failure: Some(error), .. }) => Err(error),
            _ => Ok(self.flight(&source)?.await?.fetched()),
        }
    }

    /// Returns the card that matches a record's digest. A path is fetched through the agent's
    /// tunnel, which requires `network`.
    ///
    /// # Errors
    /// [`FetchError::NoCard`], [`FetchError::Digest`], or the error of the fetch.
    pub async fn card_of(
        &self,
        record: &Record,
        network: Option<Arc<dyn Network>>,
    ) -> Result<FetchedDocument, FetchError> {
        let Some(wanted) = &record.card else { return Err(FetchError::NoCard) };
        let source = self.source(record.node_id(), wanted, network)?;

        // The digest decides whether a copy is valid, so a stale one that matches will do.
        let found = self.state().cache.find(&source.key(), Instant::now());
        match found {
            Some(CacheLookup::Fresh(entry) | CacheLookup::Stale { entry, .. })
                if entry.sha256 == wanted.sha256 =>
            {
                return Ok(entry.fetched());
            }
            // The mismatching copy was only just fetched, so another fetch would return the same.
            Some(CacheLookup::Fresh(entry))
                if entry.fetched.elapsed() < self.0.config.fresh_min =>
            {
                return Err(FetchError::digest(wanted, entry.sha256));
            }
            Some(CacheLookup::Failed(error) | CacheLookup::Stale { failure: Some(error), .. }) => {
                return Err(error);
            }
            _ => {}
        }

        let entry = self.flight(&source)?.await?;
        match entry.sha256 == wanted.sha256 {
            true => Ok(entry.fetched()),
            false => Err(FetchError::digest(wanted, entry.sha256)),
        }
    }

    /// Collects the keys that may sign a card: the identity's, and those at a `jku` on the card's
    /// origin.
    pub async fn keys_of(&self, card: &Card, url: Option<&str>, identity: Keys) -> Keys {
        let Some(home) = url.and_then(|u| Target::parse(u, self.0.config.allow_http).ok()) else {
            return identity;
        };
        for url in signature::key_urls(card) {
            let same = Target::parse(&url, self.0.config.allow_http)
                .is_ok_and(|target| target.origin() == home.origin());
            if !same {
                continue;
            }
            if let Ok(set) = self.get(&url).await {
                return Keys { origin: Some((home.origin(), jwks::parse(&set.bytes))), ..identity };
            }
        }
        identity
    }

    /// Drops the cached result for a card served through a tunnel, since trust may have changed.
    pub(crate) fn forget_tunnel_result(&self, record: &Record, network: Arc<dyn Network>) {
        let source = record.card.as_ref().map(|c| self.source(record.node_id(), c, Some(network)));
        if let Some(Ok(source @ Source::Tunnel { .. })) = source {
            self.state().cache.forget(&source.key());
        }
    }

    fn source(
        &self,
        peer: NodeId,
        card: &CardRef,
        network: Option<Arc<dyn Network>>,
    ) -> Result<Source, FetchError> {
        let path = match card.url.as_str() {
            "" => WELL_KNOWN_PATH,
            path if path.starts_with('/') => path,
            url => return Ok(Source::Web(Target::parse(url, self.0.config.allow_http)?)),
        };
        let network = network.ok_or(FetchError::NoTunnel { peer })?;
        Ok(Source::Tunnel { network, peer, path: path.to_owned() })
    }

    /// Joins or starts the fetch of a source; it continues even if all callers stop waiting.
    fn flight(&self, source: &Source) -> Result<Shared<BoxFuture<'static, Outcome>>, FetchError> {
        let (key, host) = (source.key(), source.host());
        let mut state = self.state();
        if let Some(flight) = state.flights.get(&key) {
            return Ok(flight.outcome.clone());
        }
        let same_host = state.flights.values().filter(|f| f.host == host).count();
        if state.flights.len() >= FLIGHTS_MAX || same_host >= FLIGHTS_PER_HOST_MAX {
            return Err(FetchError::Busy);
        }
        let stale = state.cache.copy(&key);
        let (fetcher, source) = (self.clone(), source.clone());
        let task = tokio::spawn({
            let key = key.clone();
            async move {
                let limit = FetchError::Timeout { what: "the whole fetch" };
                let fetched = timeout(FETCH_TIMEOUT, fetcher.fetch(&source, stale)).await;
                fetcher.complete(&key, fetched.unwrap_or(Err(limit)))
            }
        });
        let aborted = |_| FetchError::Connect { why: "the fetch was aborted".into() };
        let outcome = task.map(move |done| done.map_err(aborted)?).boxed().shared();
        state.flights.insert(key, RunningFetch { host, outcome: outcome.clone() });
        Ok(outcome)
    }

    fn complete(&self, key: &str, outcome: Outcome) -> Outcome {
        let mut state = self.state();
        state.flights.remove(key);
        state.cache.keep(key, &outcome, Instant::now());
        outcome
    }

    async fn fetch(&self, source: &Source, stale: Option<Arc<Entry>>) -> Outcome {
        match source {
            Source::Web(target) => self.fetch_web(target.clone(), stale).await,
            Source::Tunnel { network, peer, path } => {
                let service = CARD_SERVICE.parse().expect("a service name");
                let opened = network.open(*peer, &service).await;
                let stream = opened.map_err(|e| FetchError::Tunnel { why: e.to_string() })?;
                let host = peer.to_string();
                let none = Validators::default();
                let answer = wire::exchange(stream, &host, path, &none).await?;
                match answer.status {
                    StatusCode::OK => Ok(self.entry(String::new(), &answer)),
                    status => Err(FetchError::Status { status: status.as_u16() }),
                }
            }
        }
    }

    async fn fetch_web(&self, mut target: Target, stale: Option<Arc<Entry>>) -> Outcome {
        for _ in 0..=REDIRECTS_MAX {
            // Validators apply to the final URL, not to one that redirected to it.
            let known = stale.as_ref().filter(|entry| entry.url == target.as_str());
            let validators = known.map_or_default(|entry| entry.validators.clone());
            let answer = self.0.wire.get(&target, &validators).await?;

            match (answer.status, known) {
                (StatusCode::OK, _) => return Ok(self.entry(target.as_str().to_owned(), &answer)),
                (StatusCode::NOT_MODIFIED, Some(entry)) => {
                    return Ok(Arc::new(entry.renewed(self.life(&answer), Instant::now())));
                }
                (
                    StatusCode::MOVED_PERMANENTLY
                    | StatusCode::FOUND
                    | StatusCode::SEE_OTHER
                    | StatusCode::TEMPORARY_REDIRECT
                    | StatusCode::PERMANENT_REDIRECT,
                    _,
                ) => {
                    let location = answer.header(header::LOCATION).unwrap_or_default();
                    target = target.redirected(location, self.0.config.allow_http)?;
                }
                (status, _) => return Err(FetchError::Status { status: status.as_u16() }),
            }
        }

        Err(FetchError::Redirects)
    }

    fn entry(&self, url: String, answer: &Answer) -> Arc<Entry> {
        Arc::new(Entry {
            url,
            bytes: answer.body.to_vec().into(),
            sha256: Sha256::digest(&answer.body).into(),
            validators: answer.validators(),
            fetched: Instant::now(),
            life: self.life(answer),
        })
    }

    fn life(&self, answer: &Answer) -> Duration {
        freshness::life(&answer.headers, self.0.config.fresh_default).max(self.0.config.fresh_min)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}
