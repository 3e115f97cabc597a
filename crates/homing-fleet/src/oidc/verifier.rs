//! The signer's end: collects applications from the fleet's relays, and decides them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use homing_api::ApiError;
use homing_base::fleet::limits::TOKEN_POLICY_BYTES_MAX;
use homing_base::fleet::{FleetError, FleetId, Issuer, Ledger, Notice};
use homing_base::{Name, PublicKey, RelayRef};
use homing_control::agent::{AgentHandle, blocking};
use homing_streams::dialer::Dialer;
use homing_system::task::SpawnBoxed;
use homing_transport::OwnRelay;
use minicbor::bytes::ByteVec;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use super::claims;
use super::code::audience;
use super::jwt::{Jwt, UnverifiedJwt};
use super::keys::Cache;
use super::limits::{POLL_HOLD, POLL_INTERVAL, RELAY_TIMEOUT, RETRY_MAX, RETRY_MIN};
use super::probe::Probe;
use super::wire::{Candidate, Channel, Decision, Parcel, Poll, Reply, Request};
use crate::keyring::Keyring;
use crate::relays::for_token;

/// The key cache of each rule, with the version of the rule that it is for.
type Caches = Mutex<BTreeMap<PublicKey, (Issuer, Arc<tokio::sync::Mutex<Cache>>)>>;

/// The tasks that poll relays, which end when this is dropped.
#[derive(Default)]
pub(crate) struct Verifiers {
    /// One set for each task, because dropping a set aborts its tasks.
    running: BTreeMap<(FleetId, RelayRef), JoinSet<()>>,
    caches: Arc<Caches>,
    probe: Probe,
}

impl Verifiers {
    /// Polls the relays of those of the `fleets` that have an issuer rule, and no others.
    pub(crate) async fn update(&mut self, dialer: &Dialer, keyring: &Keyring, fleets: Vec<Name>) {
        let mut before = std::mem::take(&mut self.running);
        let mut issuers = Vec::new();
        for name in fleets {
            let wanted = name.clone();
            let found = dialer.agent.query(move |agent| {
                let (ledger, _) = agent.named_ledger(&wanted)?;
                let is_open = |key: &PublicKey| !ledger.is_closed(key) && !ledger.is_revoked(key);
                let open: Vec<_> =
                    ledger.issuers().filter(|it| is_open(&it.invitation)).cloned().collect();
                // The workloads of a closed rule are told so, instead of being left to wait.
                ledger.issuers().next().map(|_| (ledger.id(), ledger.relays(), open))
            });
            let Ok(Some((id, relays, open))) = found.await else { continue };
            issuers.extend(open);
            for relay in relays {
                let task = before.remove(&(id, relay.clone())).unwrap_or_else(|| {
                    let verifier = Verifier {
                        agent: dialer.agent.clone(),
                        own_relay: dialer.transport.own_relay(),
                        keyring: keyring.clone(),
                        name: name.clone(),
                        caches: self.caches.clone(),
                    };
                    let mut task = JoinSet::new();
                    task.spawn_boxed(verifier.run(id, relay.clone()));
                    task
                });
                self.running.insert((id, relay), task);
            }
        }
        self.probe.follow(issuers, &dialer.health).await;
    }
}

/// Decides the applications to one fleet.
struct Verifier {
    agent: AgentHandle,
    own_relay: Option<OwnRelay>,
    keyring: Keyring,
    name: Name,
    caches: Arc<Caches>,
}

impl Verifier {
    async fn run(self, fleet: FleetId, relay: RelayRef) {
        let (mut decisions, mut delay, mut reported) = (Vec::new(), RETRY_MIN, None);
        loop {
            match self.poll(fleet, &relay, std::mem::take(&mut decisions)).await {
                Ok(made) => {
                    (decisions, delay, reported) = (made, RETRY_MIN, None);
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(cause) => {
                    // The first attempts can precede the relay's copy of the ledger.
                    if delay == RETRY_MAX && reported.as_ref() != Some(&cause) {
                        warn!(
                            relay = relay.authority(),
                            cause, "cannot take OIDC joins at a relay"
                        );
                        reported = Some(cause);
                    }
                    tokio::time::sleep(delay).await;
                    delay = RETRY_MAX.min(delay * 2);
                }
            }
        }
    }

    /// Delivers decisions, and returns those on the next applications.
    async fn poll(
        &self,
        fleet: FleetId,
        relay: &RelayRef,
        decisions: Vec<Parcel>,
    ) -> Result<Vec<Parcel>, String> {
        let key = || self.keyring.key(&self.name).map_err(|error| error.to_string());
        let request = Request::Poll(Poll::sign(self.agent.now().wall, fleet, &key()?), decisions);
        let reply = request.send(relay, self.own_relay.clone(), POLL_HOLD + RELAY_TIMEOUT).await?;
        let Reply::Applications(batch) = reply else {
            return Err("its response is malformed".into());
        };
        let key = key()?;
        let opened = batch.iter().map(|parcel| (parcel.id, Channel::accept(&key, &parcel.sealed)));
        let decided = opened.map(|(id, opened)| self.answer(id, opened));
        Ok(join_all(decided.collect::<Vec<_>>()).await)
    }

    async fn answer(
        &self,
        id: minicbor::bytes::ByteArray<16>,
        opened: Option<(Channel, Candidate)>,
    ) -> Parcel {
        let Some((channel, candidate)) = opened else {
            return Parcel { id, sealed: Vec::new().into() };
        };
        let decision = self.decide(&candidate).await.unwrap_or_else(|refusal| {
            debug!(fleet = %self.name, ?refusal, "an OIDC token was not accepted");
            refusal
        });
        Parcel { id, sealed: channel.seal_decision(&decision) }
    }

    /// Returns an admission, or as the error any other decision.
    async fn decide(&self, candidate: &Candidate) -> Result<Decision, Decision> {
        let token = UnverifiedJwt::parse(&candidate.token).map_err(refuse_token)?;
        let (name, invitation) = (self.name.clone(), candidate.invitation);
        let rule = self.agent.query(move |agent| {
            let (ledger, _) = agent.named_ledger(&name)?;
            Some((ledger.id(), ledger.is_revoked(&invitation), ledger.issuer(&invitation).cloned()))
        });
        let (fleet, issuer) = match rule.await.ok().flatten() {
            Some((_, true, _)) => return Err(refuse(&FleetError::Revoked { invitation })),
            Some((fleet, _, Some(issuer))) => (fleet, issuer),
            _ => {
                return Err(Decision::Undecided(
                    "it does not know the rule of this join code".into(),
                ));
            }
        };
        claims::check_owner(&issuer)
            .map_err(|why| Decision::Refused(format!("the rule is unsafe: {why}")))?;
        let (url, audience) = (&issuer.url, audience(fleet));
        token.check(self.agent.now().wall, url, &audience).map_err(refuse_token)?;
        let token = {
            let cache = self.cache(&issuer);
            let mut cache = cache.lock().await;
            let keys =
                cache.keys_for(&self.agent, &issuer, &token).await.map_err(Decision::Undecided)?;
            token.verify(self.agent.now().wall, url, &audience, keys).map_err(refuse_token)?
        };
        claims::check(&issuer, &token.claims).map_err(refuse_token)?;
        self.admit(candidate, token).await
    }

    fn cache(&self, issuer: &Issuer) -> Arc<tokio::sync::Mutex<Cache>> {
        let mut caches = self.caches.lock();
        caches.retain(|key, (known, _)| *key != issuer.invitation || known == issuer);
        caches
            .entry(issuer.invitation)
            .or_insert_with(|| (issuer.clone(), Arc::default()))
            .1
            .clone()
    }

    async fn admit(&self, candidate: &Candidate, token: Jwt) -> Result<Decision, Decision> {
        let (name, is_relay) = (self.name.clone(), self.own_relay.is_some());
        // A signer that has been away first learns what has been closed in the meantime.
        let ledger = self.agent.query(move |agent| {
            let (ledger, is_in_sync) = agent.named_ledger(&name)?;
            (is_in_sync || is_relay).then(|| ledger.clone())
        });
        let ledger = ledger.await.ok().flatten();
        let ledger = ledger
            .ok_or_else(|| Decision::Undecided("it has not heard from the fleet yet".into()))?;
        let (now, keyring) = (self.agent.now().wall, self.keyring.clone());
        let Candidate { invitation, member, ephemeral, .. } = *candidate;
        let sign = move || -> Result<Decision, ApiError> {
            let fleet = ledger.name();
            // A rotation must see every confirmation of the key that it replaces.
            let _lock = keyring.lock_directory(fleet)?;
            let (key, rule) = (keyring.key(fleet)?, ledger.invitation(&invitation));
            let rule = rule.ok_or(FleetError::Revoked { invitation });
            let confirmation =
                match rule.and_then(|rule| ledger.admit(now, &key, rule, member, ephemeral)) {
                    Ok(confirmation) => confirmation,
                    Err(error) => return Ok(refuse(&error)),
                };
            let (subject, node) =
                (token.claims["sub"].as_str().unwrap_or_default(), member.node_id());
            if !keyring.record_use(now, fleet, &token, node)? {
                warn!(%fleet, member = %node, subject, "refused an OIDC token that has admitted another identity");
                return Ok(Decision::Used);
            }
            keyring.record_confirmations(fleet, std::slice::from_ref(&confirmation))?;
            info!(%fleet, member = %node, subject, "admitted a workload by its OIDC token");
            Ok(admission(&ledger, &confirmation, &invitation))
        };
        blocking(sign).await.and_then(|decision| decision).map_err(|error| {
            warn!(fleet = %self.name, %error, "cannot admit a workload");
            Decision::Undecided(format!("it cannot store the admission ({})", error.code.as_str()))
        })
    }
}

fn admission(ledger: &Ledger, confirmation: &Notice, invitation: &PublicKey) -> Decision {
    let bytes = |notice: &Notice| ByteVec::from(notice.bytes().to_vec());
    let policy = ledger.policy_notice().filter(|it| it.bytes().len() <= TOKEN_POLICY_BYTES_MAX);
    let notices = policy.into_iter().map(bytes).collect();
    Decision::Admitted(bytes(confirmation), notices, for_token(ledger, invitation))
}

fn refuse(error: &FleetError) -> Decision {
    match error {
        FleetError::Unauthorized { .. } => Decision::Undecided(error.to_string()),
        _ => Decision::Refused(error.to_string()),
    }
}

fn refuse_token(why: String) -> Decision {
    Decision::Refused(format!("the OIDC token is not accepted: {why}"))
}
