//! `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke|reset`.

use std::time::Duration;

use homing_api::attestation::parse_requirement;
use homing_api::documents::{
    ApproveRequest, HandshakeRequest, PeerRequest, Pending, PendingRequest, Standing, TrustChange,
    TrustEntry, TrustList, TrustShow, parse_offer,
};
use homing_api::trust::{RequestTerms, ServiceLimits, StatementFacts};
use homing_api::{ApiError, Apply, Code, HOMING, Schema, Stamp, words};
use homing_control::agent::{expect_answer, peer_ref};
use homing_control::events::summary_of;
use homing_control::problem::keys::is_unconfirmed;
use homing_core::io::{PeerRef, TrustState};
use homing_core::view::{PeerView, RequestView};
use homing_core::writes::Subject;
use homing_core::{Agent, Answer, Command};
use homing_types::statement::SignedStatement;
use homing_types::{NodeId, Now, Scope, Service, StatementKind};

use super::openings::OwnServices;
use super::standing::standing;
use super::{state_of, trust_facts, trust_plan};
use crate::node::Node;

/// How long an answer waits for the peer's confirmation, when the peer is connected.
const DELIVERY_WAIT: Duration = Duration::from_millis(400);
/// How long it waits for a ticket's peer, whose owner is usually about to approve.
const FIRST_CONTACT_WAIT: Duration = Duration::from_secs(3);
const DELIVERY_POLL: Duration = Duration::from_millis(20);
const TRUST_POLL: Duration = Duration::from_millis(100);

impl Node {
    /// Grants trust to a peer and requests it in return. The peer may be a ticket or a code.
    pub async fn handshake(&self, request: HandshakeRequest) -> Result<TrustChange, ApiError> {
        let HandshakeRequest { peer, reason, services, lifetime_s, .. } = request;
        self.check_lifetime(lifetime_s)?;
        if has_none(services.as_deref()) {
            return Err(ApiError::new(Code::Usage, "a handshake cannot ask for `none`").hint(
                format!("to open nothing of this agent: {HOMING} handshake PEER --offer none"),
            ));
        }

        let contact = self.first_contact(&peer).await?;
        let peer = contact.map_or(peer, |id| id.to_string());
        let lifetime = lifetime_s.map(Duration::from_secs).or(self.default_lifetime(&peer).await);
        let services = with_limited(services, request.limits.as_deref());
        let command = Command::Handshake { peer: peer_ref(&peer)?, reason, services, lifetime };
        let command = offering(request.offer, command)?;
        let command = limited_to(request.limits.as_deref(), command);
        let command = beyond_policy_if(request.beyond_policy, command);

        let is_public = self.query(Agent::pointer_key).await?.is_some();
        let mut change = match self.change_trust(&peer, command, &request.apply).await {
            Err(error) if is_public && error.code == Code::NotFound => Err(error.hint(format!(
                "a public relay knows no names, so use its code: {HOMING} handshake CODE; on that \
                 peer, `homing info --code` prints it"
            ))),
            other => other,
        }?;

        if let Some(peer) = contact
            && !change.delivered
            && !request.apply.dry_run
        {
            let deadline = self.now().mono.after(FIRST_CONTACT_WAIT);
            while !change.delivered && self.now().mono < deadline {
                tokio::time::sleep(TRUST_POLL).await;
                change.delivered = self.delivered(peer).await?;
            }
            change.peer = self.summary(peer).await?;
            for opening in change.opens.iter_mut().flatten() {
                opening.to = vec![change.peer.label()];
            }
        }
        Ok(change)
    }

    /// Approves a request, or changes a grant.
    pub async fn approve(&self, request: ApproveRequest) -> Result<TrustChange, ApiError> {
        let ApproveRequest { peer, services, lifetime_s, .. } = request;
        self.check_lifetime(lifetime_s)?;

        let services = with_limited(services, request.limits.as_deref());
        let none = services.clone().filter(|list| has_none(Some(list.as_slice())));
        self.check_requester(&peer).await?;

        let trust = self.view(&peer).await.ok().map(|view| view.trust);
        let state = trust.as_ref().map(|trust| trust.state);
        // Changing the expiry, requirement or limits must not also grant a request for more access.
        let is_change = state == Some(TrustState::Mutual)
            && (lifetime_s.is_some() || request.require.is_some() || request.limits.is_some());

        // The configured lifetime must not give a request longer than it was shown with.
        let end = trust.and_then(|trust| trust.request()?.expires);
        let left = end.map_or(Duration::MAX, |end| end.since(self.now().wall));
        let configured = self.default_lifetime(&peer).await.map(|lifetime| lifetime.min(left));
        let lifetime = lifetime_s.map(Duration::from_secs).or(configured);

        let mut command = match request.require {
            None => Command::Approve { peer: peer_ref(&peer)?, services, lifetime },
            Some(text) => {
                let requirement = parse_requirement(&text)?;
                Command::ApproveIf { peer: peer_ref(&peer)?, services, lifetime, requirement }
            }
        };
        command = offering(none, command)?;
        if is_change || request.terms.is_some() {
            command = Command::Answering(request.terms, Box::new(command));
        }
        let command = limited_to(request.limits.as_deref(), command);
        let command = beyond_policy_if(request.beyond_policy, command);

        self.change_trust(&peer, command, &request.apply).await
    }

    fn check_lifetime(&self, seconds: Option<u64>) -> Result<(), ApiError> {
        let lifetime = seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs);
        lifetime.map_or(Ok(()), |lifetime| self.end_after(lifetime).map(drop))
    }

    /// Returns the configured lifetime, which must not make a renewal longer than the old grant.
    async fn default_lifetime(&self, peer: &str) -> Option<Duration> {
        let configured = self.shared.config.trust.lifetime?;
        let old = self.view(peer).await.ok().and_then(|view| view.trust.ours?.length());
        Some(old.map_or(configured, |old| old.min(configured)))
    }

    /// Rejects a peer's request.
    pub async fn reject(&self, request: &PeerRequest) -> Result<TrustChange, ApiError> {
        let PeerRequest { peer, apply } = request;
        self.check_requester(peer).await?;
        self.change_trust(peer, Command::Reject { peer: peer_ref(peer)? }, apply).await
    }

    /// Revokes trust, and closes every stream with the peer before returning.
    pub async fn revoke(&self, request: &PeerRequest) -> Result<TrustChange, ApiError> {
        let PeerRequest { peer, apply } = request;
        // This makes a member known that has not been needed yet; the command reports any failure.
        let _ = self.identify(peer).await;
        self.change_trust(peer, Command::Revoke { peer: peer_ref(peer)? }, apply).await
    }

    /// Cancels this agent's statement about a peer, which leaves it what a fleet's policy allows.
    pub async fn trust_reset(&self, request: &PeerRequest) -> Result<TrustChange, ApiError> {
        let PeerRequest { peer, apply } = request;
        let id = self.identify(peer).await?;
        self.change_trust(peer, Command::ResetTrust { peer: PeerRef::NodeId(id) }, apply).await
    }

    /// Plans a command that signs a statement, and carries it out if `apply` lets it.
    async fn change_trust(
        &self,
        what: &str,
        command: Command,
        apply: &Apply,
    ) -> Result<TrustChange, ApiError> {
        // A handshake may search for its peer for a long time, and must not hold up a revocation.
        let dry_run = Command::DryRun(Box::new(command.clone()));
        let (mut peer, mut plan) = self.plan_statement(what, dry_run.clone()).await?;
        let changing = match apply.basis {
            Some(_) => Some(self.shared.changing.lock().await),
            None => None,
        };
        if changing.is_some() {
            (peer, plan) = self.plan_statement(what, dry_run).await?;
        }

        let state = if plan.goes_ahead(apply)? {
            let answer = self.command(what, command).await?;
            expect_answer!(Answer::Trust { state, changed, .. } = answer);
            plan.note_unforeseen(changed, "sign a new statement");
            state
        } else {
            let now = self.now();
            self.query(move |agent| agent.peer(now, peer).trust.state).await?
        };
        drop(changing);

        let (now, own) = (self.now(), self.own_services());
        let opens = self.query(move |agent| {
            let view = agent.peer(now, peer);
            let ours = view.trust.ours.as_ref().filter(|ours| ours.consents(now))?;
            Some(own.open_to_peer(agent, now, &view, &ours.approved_scope()))
        });
        Ok(TrustChange {
            opens: opens.await?,
            schema: Schema::new(),
            peer: self.summary(peer).await?,
            state: state_of(state),
            changed: plan.changed,
            delivered: self.delivered(peer).await?,
            standing: self.standing_with(peer).await?,
            plan: Some(plan),
        })
    }

    async fn standing_with(&self, peer: NodeId) -> Result<Standing, ApiError> {
        let now = self.now();
        self.query(move |agent| standing_of(agent, now, &agent.peer(now, peer))).await
    }

    /// Describes the peers for which `describe` has something to say.
    async fn describe_peers<T: Send + 'static>(
        &self,
        describe: impl Fn(&Agent, Now, &PeerView) -> Option<T> + Send + 'static,
    ) -> Result<Vec<T>, ApiError> {
        let now = self.now();
        self.query(move |agent| {
            agent.peers(now).iter().filter_map(|view| describe(agent, now, view)).collect()
        })
        .await
    }

    /// Returns whether the peer confirmed our latest statement, waiting briefly if it is connected.
    pub(super) async fn delivered(&self, peer: NodeId) -> Result<bool, ApiError> {
        let started = self.shared.clock.mono();
        loop {
            let now = self.now();
            let view = self.query(move |agent| agent.listed_peer(now, peer)).await?;
            let connected = view.as_ref().is_some_and(|v| !v.links.is_empty());
            let undelivered = view.is_some_and(|v| v.undelivered);
            if !undelivered || !connected || now.mono.since(started) > DELIVERY_WAIT {
                return Ok(!undelivered);
            }
            tokio::time::sleep(DELIVERY_POLL).await;
        }
    }

    /// Lists the requests that await a decision.
    pub async fn pending(&self) -> Result<Pending, ApiError> {
        self.look_up_claimed_names().await?;
        let own = self.own_services();
        let mut requests =
            self.describe_peers(move |agent, now, view| pending_of(agent, now, view, &own)).await?;
        requests.sort_by_key(|request| request.asked);
        Ok(Pending { schema: Schema::new(), requests })
    }

    /// Lists the trust state of every peer that has a statement.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        let with_statement = |agent: &Agent, now, view: &PeerView| {
            let has_statement = view.trust.ours.is_some() || view.trust.theirs.is_some();
            has_statement.then(|| entry_of(view, standing_of(agent, now, view)))
        };
        let entries = self.describe_peers(with_statement).await?;
        Ok(TrustList { schema: Schema::new(), entries })
    }

    /// Returns the trust state of one peer.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        let view = self.view(peer).await?;
        let entry = entry_of(&view, self.standing_with(view.node_id).await?);
        Ok(TrustShow { schema: Schema::new(), entry })
    }

    /// Waits until trust with a peer is mutual.
    ///
    /// # Errors
    /// `timeout` (with the current trust state), `not_found`, `ambiguous_name`.
    pub async fn trusted(&self, peer: &str, timeout: Duration) -> Result<(), ApiError> {
        let mut events = self.events();
        let mutual = async {
            while self.view(peer).await?.trust.state != TrustState::Mutual {
                // Every change raises an event; the timeout covers missed ones.
                let _ = tokio::time::timeout(TRUST_POLL, events.recv()).await;
            }
            self.shared.agent.saved(Subject::Statements).await
        };
        match tokio::time::timeout(timeout, mutual).await {
            Ok(ended) => ended,
            Err(_) => {
                let state = self.view(peer).await?.trust.state;
                Err(ApiError::new(Code::Timeout, format!("trust with {peer} is not mutual yet"))
                    .why(format!("trust: {}", words::trust_state(state_of(state))))
                    .hint(format!("{HOMING} trust show {peer}")))
            }
        }
    }
}

fn standing_of(agent: &Agent, now: Now, view: &PeerView) -> Standing {
    let limits = |statement: Option<&SignedStatement>| {
        let consent = statement.filter(|statement| statement.consents(now));
        consent.map_or_default(|consent| ServiceLimits::list(consent.limits()))
    };
    Standing {
        fleet: standing(agent, now, view),
        limits: limits(view.trust.ours.as_ref()),
        limits_by_peer: limits(view.trust.theirs.as_ref()),
        certificate: view.record.as_ref().and_then(|it| it.certificate()).map(Into::into),
        unconfirmed: is_unconfirmed(view.trust.ours.as_ref()),
        unconfirmed_by_peer: is_unconfirmed(view.trust.theirs.as_ref()),
        terms: view.trust.request().map(terms_of),
        basis: Some(trust_plan::empty(view).basis),
    }
}

fn terms_of(request: RequestView) -> RequestTerms {
    let mut terms = RequestTerms { id: request.id, ..Default::default() };
    if let Scope::Only(services) = request.scope {
        terms.services = Some(services.into_iter().collect());
    }
    terms.limits = ServiceLimits::list(&request.limits);
    terms.lifetime_s = request.length.map(|length| length.as_secs());
    terms.require = request.require;
    terms.required_by_peer = request.required_by_peer;
    terms
}

/// Adds the services that are listed with limits to those of a request.
fn with_limited(
    services: Option<Vec<Service>>,
    limits: Option<&[ServiceLimits]>,
) -> Option<Vec<Service>> {
    let Some(limits) = limits.filter(|limits| !limits.is_empty()) else { return services };
    let limited = limits.iter().map(|entry| entry.service.clone());
    Some(services.into_iter().flatten().chain(limited).collect())
}

fn has_none(services: Option<&[Service]>) -> bool {
    services.into_iter().flatten().any(|service| service.as_str() == "none")
}

fn offering(offer: Option<Vec<Service>>, command: Command) -> Result<Command, ApiError> {
    let Some(mut offer) = offer else { return Ok(command) };
    let scope = parse_offer(&offer)?;
    offer.retain(|service| scope.covers(service));
    Ok(Command::Offering(offer, Box::new(command)))
}

fn limited_to(limits: Option<&[ServiceLimits]>, command: Command) -> Command {
    match limits {
        Some(limits) => Command::Limited(ServiceLimits::by_service(limits), Box::new(command)),
        None => command,
    }
}

fn beyond_policy_if(is_chosen: bool, command: Command) -> Command {
    if is_chosen { Command::BeyondPolicy(Box::new(command)) } else { command }
}

fn pending_of(
    agent: &Agent,
    now: Now,
    view: &PeerView,
    own: &OwnServices,
) -> Option<PendingRequest> {
    let services = view.trust.pending_services()?;
    let asked = view.trust.theirs.as_ref()?;
    let request = view.trust.request()?;
    Some(PendingRequest {
        peer: summary_of(view),
        services,
        expires: request.expires.map(Stamp),
        opens: Some(own.open_to_peer(agent, now, view, &request.scope)),
        reason: asked.reason.clone(),
        asked: Stamp(asked.issued),
        seen_before: view.trust.ours.is_some() || view.alias.is_some(),
        was_refused: view.trust.ours.as_ref().is_some_and(trust_plan::is_refusal),
        standing: standing_of(agent, now, view),
    })
}

fn entry_of(view: &PeerView, standing: Standing) -> TrustEntry {
    TrustEntry {
        peer: summary_of(view),
        trust: trust_facts(&view.trust),
        ours: view.trust.ours.as_ref().map(statement_facts),
        theirs: view.trust.theirs.as_ref().map(statement_facts),
        standing,
    }
}

pub(super) fn statement_facts(statement: &SignedStatement) -> StatementFacts {
    let kind = match statement.kind {
        StatementKind::Request => "request",
        StatementKind::Grant => "grant",
        StatementKind::Reject => "reject",
        StatementKind::Revoke => "revoke",
    };
    StatementFacts {
        kind: kind.to_owned(),
        sequence: statement.sequence.0,
        issued: Stamp(statement.issued),
        expires: statement
            .expires
            .map(|end| Stamp(statement.unconfirmed().map_or(end, |_| statement.issued))),
        services: statement.services.clone(),
        reason: statement.reason.clone(),
    }
}
