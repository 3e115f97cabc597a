//! Keeps the keys of each issuer, verifies tokens with them, and reports an issuer that fails.
//!
//! Rules that take their keys from the same place share one [`Cache`].

use std::sync::Arc;
use std::time::Duration;

use homing_api::words;
use homing_control::agent::AgentHandle;
use homing_home::health::{self, Health};
use homing_types::fleet::Issuer;
use homing_types::{Mono, PublicKey};
use parking_lot::Mutex;
use tracing::{info, warn};

use super::claims;
use super::jwt::{Jwt, KeySet, UnverifiedJwt};
use super::keys::fetch;
use super::limits::{FETCH_INTERVAL, KEYS_AGE_MAX, KEYS_REFRESH, MISMATCH_SHOWN, PROBE_RETRY};
use super::wire::Decision;

const UNREACHABLE: &str = "issuer_unreachable";
const OUTDATED: &str = "issuer_keys_outdated";

/// The caches of all issuers.
pub(super) struct Caches {
    agent: AgentHandle,
    health: Arc<Health>,
    all: Mutex<Vec<Arc<Cache>>>,
}

/// The keys from one source.
pub(super) struct Cache {
    source: Issuer,
    state: Mutex<State>,
    /// Held during a fetch, for which a token with a known key does not wait.
    fetching: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
struct State {
    keys: Arc<KeySet>,
    /// When the keys arrived.
    fetched: Option<Mono>,
    /// When the last attempt ended.
    tried: Option<Mono>,
    /// Why it failed.
    failure: Option<String>,
    /// When the keys last failed on a token that met a rule, unless they have verified one since.
    mismatch: Option<Mono>,
    /// Whether an open rule uses the keys.
    is_needed: bool,
}

/// Returns a rule without what is irrelevant to its keys.
pub(super) fn source_of(rule: &Issuer) -> Issuer {
    let mut source = rule.clone();
    source.invitation = PublicKey([0; 32]);
    source.claims.clear();
    source
}

impl Caches {
    pub(super) fn new(agent: AgentHandle, health: Arc<Health>) -> Self {
        Self { agent, health, all: Mutex::default() }
    }

    /// Returns the cache of a rule.
    pub(super) fn of(&self, rule: &Issuer) -> Arc<Cache> {
        let source = source_of(rule);
        let mut all = self.all.lock();
        if let Some(known) = all.iter().find(|cache| cache.source == source) {
            return known.clone();
        }
        let mut state = State::default();
        if let Some(pinned) = &source.keys {
            state.keys = Arc::new(KeySet::parse(pinned.as_bytes()).unwrap_or_default());
        }
        let fetching = tokio::sync::Mutex::default();
        let cache = Arc::new(Cache { source, state: Mutex::new(state), fetching });
        all.push(cache.clone());
        cache
    }

    /// Keeps the caches of these sources, and reports only on the `open` ones.
    pub(super) fn retain(&self, open: &[Issuer], closed: &[Issuer]) {
        for source in open {
            self.of(source);
        }
        self.all.lock().retain(|cache| {
            let is_needed = open.contains(&cache.source);
            cache.state.lock().is_needed = is_needed;
            is_needed || closed.contains(&cache.source)
        });
        self.report();
    }

    /// Verifies a token's signature with the keys of a rule's issuer.
    ///
    /// A token is `Refused` only by *current* keys: those that the rule supplies (pins), or ones
    /// that this call has fetched. Cached keys may predate a rotation, so a token that fails with
    /// them is `Undecided`, and the workload can try again.
    pub(super) async fn verify(
        &self,
        rule: &Issuer,
        audience: &str,
        token: &UnverifiedJwt<'_>,
    ) -> Result<Jwt, Decision> {
        let cache = self.of(rule);
        let is_pinned = rule.keys.is_some();
        let verify = |keys: &KeySet| token.verify(self.agent.now().wall, &rule.url, audience, keys);

        let mut is_current = is_pinned;
        if !is_current && self.is_due(&cache) {
            is_current = self.refresh(&cache).await;
        }

        // The issuer may have changed its keys, so a failure with cached ones is checked again.
        let mut state = cache.state.lock().clone();
        let mut verdict = verify(&state.keys);
        if !is_current && (verdict.is_err() || self.is_older(state.fetched, KEYS_AGE_MAX)) {
            is_current = self.refresh(&cache).await;
            state = cache.state.lock().clone();
            verdict = verify(&state.keys);
        }

        match verdict {
            // Cached keys bridge an outage of the issuer, but only up to `KEYS_AGE_MAX`, because it
            // may have withdrawn one. A success also ends the warning about outdated keys.
            Ok(token) if is_pinned || !self.is_older(state.fetched, KEYS_AGE_MAX) => {
                if cache.state.lock().mismatch.take().is_some() {
                    self.report();
                }
                Ok(token)
            }
            Err(why) if is_current => {
                // Keys that the rule supplies, or names by URL, may lag behind the issuer's. Warn
                // the operator if they fail on a token whose claims meet the rule. Keys found by
                // discovery are the issuer's own, so with those the token is at fault.
                let may_be_old = is_pinned || rule.keys_url.is_some();
                if may_be_old && claims::check(rule, token.claims()).is_ok() {
                    self.on_mismatch(&cache, &why);
                }

                let remedy =
                    if is_pinned { "; the rule's supplied keys may be outdated" } else { "" };
                Err(Decision::Refused(format!("the OIDC token is not accepted: {why}{remedy}")))
            }
            // The cached keys have failed or are too old, and this call has fetched no new ones.
            _ => Err(Decision::Undecided(match state.failure {
                Some(cause) => format!("it cannot fetch the issuer's keys: {cause:.400}"),
                None => "it does not know the token's key, and will fetch the keys again".into(),
            })),
        }
    }

    /// Returns whether to fetch before a use. In an outage, that is left to the probe.
    fn is_due(&self, cache: &Cache) -> bool {
        let state = cache.state.lock();
        self.is_older(state.fetched, KEYS_REFRESH) && self.is_older(state.tried, PROBE_RETRY * 2)
    }

    /// Fetches the keys unless that was just tried, and returns whether they have arrived.
    async fn refresh(&self, cache: &Cache) -> bool {
        // Callers take turns, so that those who waited find the fetch done and do not repeat it.
        let _turn = cache.fetching.lock().await;
        let tried = cache.state.lock().tried;
        if !self.is_older(tried, FETCH_INTERVAL) {
            return false;
        }

        let fetched = fetch(&cache.source).await;
        let has_arrived = fetched.is_ok();
        let issuer = &cache.source.url;

        let mut state = cache.state.lock();
        state.tried = Some(self.agent.now().mono);
        match fetched {
            Ok(keys) => {
                state.keys = Arc::new(keys);
                state.fetched = state.tried;
                if state.failure.take().is_some() {
                    info!(issuer, "fetched an issuer's keys again");
                }
            }
            Err(cause) => {
                if state.failure.as_ref() != Some(&cause) {
                    let advice = health::advice(UNREACHABLE);
                    warn!(issuer, cause, "cannot fetch an issuer's keys; {advice}");
                }
                state.failure = Some(cause);
            }
        }

        // Reporting reads the state of each cache, so this lock has to be released first.
        drop(state);
        self.report();
        has_arrived
    }

    /// Keeps a source's keys fresh, so that a fault shows before a workload waits.
    pub(super) async fn probe(self: Arc<Self>, source: Issuer) {
        let cache = self.of(&source);
        loop {
            self.refresh(&cache).await;
            let has_failed = cache.state.lock().failure.is_some();
            tokio::time::sleep(if has_failed { PROBE_RETRY } else { KEYS_REFRESH }).await;
        }
    }

    /// Reports that a rule's keys may be outdated, because they failed on a token that meets it.
    fn on_mismatch(&self, cache: &Cache, reason: &str) {
        let earlier = cache.state.lock().mismatch.replace(self.agent.now().mono);
        if self.is_older(earlier, KEYS_REFRESH) {
            let advice = health::advice(OUTDATED);
            let issuer = &cache.source.url;
            warn!(issuer, reason, "a rule's keys do not verify its issuer's token; {advice}");
        }
        self.report();
    }

    fn report(&self) {
        let all = self.all.lock();
        let mut unreachable = Vec::new();
        let mut outdated = Vec::new();
        for cache in all.iter() {
            let state = cache.state.lock();
            let url = &cache.source.url;
            if !state.is_needed {
                continue;
            }
            unreachable.extend(state.failure.iter().map(|cause| format!("{url}: {cause:.400}")));
            if !self.is_older(state.mismatch, MISMATCH_SHOWN) {
                let keys = match &cache.source.keys_url {
                    Some(place) => format!("the keys at {place}"),
                    None => "the supplied keys".to_owned(),
                };
                let period = words::duration(MISMATCH_SHOWN);
                outdated.push(format!("{url}: {keys} have refused a token in the last {period}"));
            }
        }
        self.health.set_all(UNREACHABLE, unreachable.into_iter());
        self.health.set_all(OUTDATED, outdated.into_iter());
    }

    fn is_older(&self, time: Option<Mono>, age: Duration) -> bool {
        time.is_none_or(|at| self.agent.now().mono.since(at) >= age)
    }
}
