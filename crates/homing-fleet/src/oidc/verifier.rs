//! The signer's end: collects applications from the fleet's relays, and decides them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use homing_api::ApiError;
use homing_control::agent::{AgentHandle, blocking};
use homing_os::task::SpawnBoxed;
use homing_streams::dialer::Dialer;
use homing_transport::OwnRelay;
use homing_types::fleet::limits::TOKEN_POLICY_BYTES_MAX;
use homing_types::fleet::{FleetError, FleetId, Issuer, Ledger, Notice};
use homing_types::{PublicKey, RelayRef};
use minicbor::bytes::ByteVec;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use super::authority::Authority;
use super::cache::{Caches, source_of};
use super::code::audience;
use super::jwt::{Jwt, UnverifiedJwt};
use super::limits::{POLL_HOLD, POLL_INTERVAL, RELAY_TIMEOUT, RETRY};
use super::wire::{Candidate, Channel, Decision, Parcel, Poll, Reply, Request};
use super::{claims, uses};
use crate::relays::for_token;

/// The tasks that poll relays and fetch keys, which end when this is dropped.
///
/// Each task has a set of its own, because dropping a set aborts its tasks.
pub(crate) struct Verifiers {
    dialer: Dialer,
    /// By fleet, fixed signing key and relay.
    running: BTreeMap<(FleetId, Option<PublicKey>, RelayRef), JoinSet<()>>,
    /// By source of keys.
    probes: Vec<(Issuer, JoinSet<()>)>,
    caches: Arc<Caches>,
}

impl Verifiers {
    pub(crate) fn new(dialer: &Dialer) -> Self {
        let caches = Arc::new(Caches::new(dialer.agent.clone(), dialer.health.clone()));
        Self { dialer: dialer.clone(), running: BTreeMap::new(), probes: Vec::new(), caches }
    }

    /// Polls the relays of those of these fleets that have an issuer rule, and no others. The node
    /// may be a member of a fleet, administer it, or only carry it.
    pub(crate) async fn update(&mut self, authorities: Vec<Authority>) {
        // The tasks that are still wanted move back. The others end when `before` is dropped.
        let mut before = std::mem::take(&mut self.running);
        let mut open = Vec::new();
        let mut closed = Vec::new();
        for authority in authorities {
            let Authority { fleet, key, .. } = authority.clone();
            let found = self.dialer.agent.query(move |agent| {
                let ledger = agent.fleet_ledger(fleet).filter(|ledger| key.serves(ledger))?;
                let is_open = |key: &PublicKey| !ledger.is_closed(key) && !ledger.is_revoked(key);
                let rules =
                    ledger.issuers().map(|rule| (source_of(rule), is_open(&rule.invitation)));
                let rules: Vec<_> = rules.collect();
                // The workloads of a closed rule are told so, instead of being left to wait.
                (!rules.is_empty()).then(|| (ledger.relays(), rules))
            });
            let Ok(Some((mut relays, rules))) = found.await else { continue };

            // A relay does not call the addresses that a fleet chooses to list.
            if authority.key.fixed().is_some() {
                relays =
                    self.dialer.transport.own_relay().map(|it| it.public).into_iter().collect();
            }
            for (source, is_open) in rules {
                if is_open { &mut open } else { &mut closed }.push(source);
            }

            for relay in relays {
                let id = (fleet, authority.key.fixed(), relay.clone());
                let task = before.remove(&id).unwrap_or_else(|| {
                    let verifier = Verifier {
                        agent: self.dialer.agent.clone(),
                        own_relay: self.dialer.transport.own_relay(),
                        authority: authority.clone(),
                        caches: self.caches.clone(),
                    };
                    let mut task = JoinSet::new();
                    task.spawn_boxed(verifier.run(fleet, relay));
                    task
                });
                self.running.insert(id, task);
            }
        }

        self.caches.retain(&open, &closed);
        self.probes.retain(|(source, _)| open.contains(source));
        for source in open {
            if source.keys.is_none() && !self.probes.iter().any(|(known, _)| *known == source) {
                let mut task = JoinSet::new();
                task.spawn_boxed(self.caches.clone().probe(source.clone()));
                self.probes.push((source, task));
            }
        }
    }
}

/// Decides the applications to one fleet.
struct Verifier {
    agent: AgentHandle,
    own_relay: Option<OwnRelay>,
    authority: Authority,
    caches: Arc<Caches>,
}

impl Verifier {
    async fn run(self, fleet: FleetId, relay: RelayRef) {
        let (mut decisions, mut delay, mut reported) = (Vec::new(), RETRY.first, None);
        loop {
            match self.poll(fleet, &relay, std::mem::take(&mut decisions)).await {
                Ok(made) => {
                    (decisions, delay, reported) = (made, RETRY.first, None);
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(cause) => {
                    // The first attempts can precede the relay's copy of the ledger.
                    if delay == RETRY.max && reported.as_ref() != Some(&cause) {
                        warn!(
                            relay = relay.authority(),
                            cause, "cannot take OIDC joins at a relay"
                        );
                        reported = Some(cause);
                    }
                    tokio::time::sleep(delay).await;
                    delay = RETRY.after(delay);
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
        let key = || self.authority.key.load().map_err(|error| error.to_string());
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
            let fleet = self.authority.fleet.fmt_short();
            debug!(%fleet, ?refusal, "an OIDC token was not accepted");
            refusal
        });
        Parcel { id, sealed: channel.seal_decision(&decision) }
    }

    /// Returns an admission, or as the error any other decision.
    async fn decide(&self, candidate: &Candidate) -> Result<Decision, Decision> {
        let token = UnverifiedJwt::parse(&candidate.token).map_err(refuse_token)?;
        let fleet = self.authority.fleet;
        let invitation = candidate.invitation;
        let rule = self.agent.query(move |agent| {
            let ledger = agent.fleet_ledger(fleet)?;
            Some((ledger.is_revoked(&invitation), ledger.issuer(&invitation).cloned()))
        });
        let issuer = match rule.await.ok().flatten() {
            Some((true, _)) => return Err(refuse(&FleetError::Revoked { invitation })),
            Some((_, Some(issuer))) => issuer,
            _ => {
                return Err(Decision::Undecided(
                    "it does not know the rule of this join code".into(),
                ));
            }
        };
        claims::check_owner(&issuer)
            .map_err(|why| Decision::Refused(format!("the rule is unsafe: {why}")))?;
        let audience = audience(fleet, &issuer);
        token.check(self.agent.now().wall, &issuer.url, &audience).map_err(refuse_token)?;
        let token = self.caches.verify(&issuer, &audience, &token).await?;
        claims::check(&issuer, &token.claims).map_err(refuse_token)?;
        self.admit(candidate, token).await
    }

    async fn admit(&self, candidate: &Candidate, token: Jwt) -> Result<Decision, Decision> {
        let Authority { fleet: id, key: source, uses: used } = self.authority.clone();
        let is_relay = self.own_relay.is_some();

        // A signer that has been away first learns what has been closed in the meantime.
        let ledger = self.agent.query(move |agent| {
            let ledger = agent.fleet_ledger(id)?;
            let joined = agent.named_ledger(ledger.name());
            let is_in_sync = joined.is_some_and(|(it, is_in_sync)| it.id() == id && is_in_sync);
            (is_in_sync || is_relay).then(|| ledger.clone())
        });
        let ledger = ledger.await.ok().flatten();
        let ledger = ledger
            .ok_or_else(|| Decision::Undecided("it has not heard from the fleet yet".into()))?;

        let now = self.agent.now().wall;
        let Candidate { invitation, member, ephemeral, .. } = *candidate;
        let sign = move || -> Result<Decision, ApiError> {
            let fleet = ledger.name();
            let _lock = source.lock()?;
            let key = source.load()?;

            let rule = ledger.invitation(&invitation);
            let rule = rule.ok_or(FleetError::Revoked { invitation });
            let confirmation =
                match rule.and_then(|rule| ledger.admit(now, &key, rule, member, ephemeral)) {
                    Ok(confirmation) => confirmation,
                    Err(error) => return Ok(refuse(&error)),
                };

            // The use is stored before the answer leaves, so that a token admits only one identity.
            let (subject, node) =
                (token.claims["sub"].as_str().unwrap_or_default(), member.node_id());
            if !uses::record(now, &used, &token, node)? {
                warn!(%fleet, member = %node, subject, "refused an OIDC token that has admitted another identity");
                return Ok(Decision::Used);
            }
            source.record(&confirmation)?;
            info!(%fleet, member = %node, subject, "admitted a workload by its OIDC token");
            Ok(admission(&ledger, &confirmation, &invitation))
        };

        blocking(sign).await.and_then(|decision| decision).map_err(|error| {
            warn!(fleet = %id.fmt_short(), %error, "cannot admit a workload");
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
