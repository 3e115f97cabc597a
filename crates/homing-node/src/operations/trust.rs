//! `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke|reset`.

use std::time::Duration;

use homing_api::attestation::{ConditionalApproval, NO_REQUIREMENT};
use homing_api::trust::{
    ApproveRequest, FullApproval, FullHandshake, FullPending, FullTrustChange, FullTrustList,
    FullTrustShow, HandshakeRequest, Pending, PendingRequest, RequestTerms, ServiceLimits,
    StatementFacts, TrustChange, TrustEntry, TrustList, TrustShow, WithFleet,
};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp, words};
use homing_base::attestation::Requirement;
use homing_base::statement::SignedStatement;
use homing_base::{NodeId, Now, Scope, Service, StatementKind};
use homing_control::agent::{expect_answer, peer_ref};
use homing_control::events::summary_of;
use homing_control::problem::keys::is_unconfirmed;
use homing_core::io::{PeerRef, TrustState};
use homing_core::view::{PeerView, RequestView};
use homing_core::writes::Subject;
use homing_core::{Agent, Answer, Command};

use super::standing::standing;
use super::{state_of, trust_facts};
use crate::node::Node;

/// How long an answer waits for the peer's confirmation, when the peer is connected.
const DELIVERY_WAIT: Duration = Duration::from_millis(400);
/// How long it waits for a ticket's peer, whose owner is usually about to approve.
const FIRST_CONTACT_WAIT: Duration = Duration::from_secs(3);
const DELIVERY_POLL: Duration = Duration::from_millis(20);
const TRUST_POLL: Duration = Duration::from_millis(100);

impl Node {
    /// Grants trust to a peer and requests it in return. The peer may be a ticket or a code.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`, `usage`.
    pub async fn handshake(&self, request: HandshakeRequest) -> Result<TrustChange, ApiError> {
        Ok(self.full_handshake(FullHandshake::new(request, false)).await?.rest)
    }

    /// Works like [`Node::handshake`], and can go beyond a fleet's policy.
    ///
    /// # Errors
    /// The same as [`Node::handshake`].
    pub async fn full_handshake(
        &self,
        request: FullHandshake,
    ) -> Result<FullTrustChange, ApiError> {
        let HandshakeRequest { peer, reason, services, lifetime_s } = request.handshake;
        let contact = self.first_contact(&peer).await?;
        let peer = contact.map_or(peer, |id| id.to_string());
        let lifetime = lifetime_s.map(Duration::from_secs).or(self.shared.config.trust.lifetime);
        let services = with_limited(services, request.limits.as_deref());
        let command = Command::Handshake { peer: peer_ref(&peer)?, reason, services, lifetime };
        let command = limited_to(request.limits.as_deref(), command);
        let command = beyond_policy_if(request.beyond_policy, command);
        let is_public = self.query(Agent::pointer_key).await?.is_some();
        let mut change = match self.trust_command(&peer, command).await {
            Err(error) if is_public && error.code == Code::NotFound => Err(error.hint(format!(
                "a public relay knows no names, so use its code: {HOMING} handshake CODE; on that \
                 peer, `homing info --code` prints it"
            ))),
            other => other,
        }?;
        if let Some(peer) = contact.filter(|_| !change.delivered) {
            let deadline = self.now().mono.after(FIRST_CONTACT_WAIT);
            while !change.delivered && self.now().mono < deadline {
                tokio::time::sleep(TRUST_POLL).await;
                change.rest.delivered = self.delivered(peer).await?;
            }
            change.rest.peer = self.summary(peer).await?;
        }
        Ok(change)
    }

    /// Approves a request.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request.
    pub async fn approve(&self, request: ApproveRequest) -> Result<TrustChange, ApiError> {
        self.approve_if(ConditionalApproval { approval: request, require: None }).await
    }

    /// Approves a request on the condition that the peer presents attestation evidence.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request, `usage` for an invalid requirement.
    pub async fn approve_if(&self, request: ConditionalApproval) -> Result<TrustChange, ApiError> {
        Ok(self.full_approve(FullApproval::new(request, false)).await?.rest)
    }

    /// Works like [`Node::approve_if`], and can go beyond a fleet's policy.
    ///
    /// # Errors
    /// The same as [`Node::approve_if`]; also `ambiguous_name` for a member's name that another
    /// requester claims, and `usage` for widening a member's full grant without saying so.
    /// `stale_sequence` if the pending request is not the one that `terms` names.
    pub async fn full_approve(&self, request: FullApproval) -> Result<FullTrustChange, ApiError> {
        let ApproveRequest { peer, services, lifetime_s } = request.approval;
        let services = with_limited(services, request.limits.as_deref());
        self.check_requester(&peer).await?;
        let trust = self.view(&peer).await.ok().map(|view| view.trust);
        let state = trust.as_ref().map(|trust| trust.state);
        // Changing the expiry, requirement or limits must not also grant a request for more access.
        let is_change = state == Some(TrustState::Mutual)
            && (lifetime_s.is_some() || request.require.is_some() || request.limits.is_some());
        // The configured lifetime must not give a request longer than it was shown with.
        let end = trust.and_then(|trust| trust.request()?.expires);
        let left = end.map_or(Duration::MAX, |end| end.since(self.now().wall));
        let configured = self.shared.config.trust.lifetime.map(|lifetime| lifetime.min(left));
        let lifetime = lifetime_s.map(Duration::from_secs).or(configured);
        let mut command = match request.require {
            None => Command::Approve { peer: peer_ref(&peer)?, services, lifetime },
            Some(text) => {
                let parsed =
                    (text != NO_REQUIREMENT).then(|| text.parse::<Requirement>()).transpose();
                let requirement =
                    parsed.map_err(|e| ApiError::new(homing_api::Code::Usage, e.to_string()))?;
                if requirement.is_some() && !cfg!(feature = "attestation") {
                    return Err(homing_home::config::features::missing("attestation"));
                }
                Command::ApproveIf { peer: peer_ref(&peer)?, services, lifetime, requirement }
            }
        };
        if is_change || request.terms.is_some() {
            command = Command::Answering(request.terms, Box::new(command));
        }
        let command = limited_to(request.limits.as_deref(), command);
        self.trust_command(&peer, beyond_policy_if(request.beyond_policy, command)).await
    }

    /// Rejects a request.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request.
    pub async fn reject(&self, peer: &str) -> Result<TrustChange, ApiError> {
        Ok(self.full_reject(peer).await?.rest)
    }

    pub(crate) async fn full_reject(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        self.check_requester(peer).await?;
        self.trust_command(peer, Command::Reject { peer: peer_ref(peer)? }).await
    }

    /// Revokes trust and closes every stream with the peer before returning.
    ///
    /// # Errors
    /// `not_found`.
    pub async fn revoke(&self, peer: &str) -> Result<TrustChange, ApiError> {
        Ok(self.full_revoke(peer).await?.rest)
    }

    pub(crate) async fn full_revoke(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        // This makes a member known that has not been needed yet; the command reports any failure.
        let _ = self.identify(peer).await;
        self.trust_command(peer, Command::Revoke { peer: peer_ref(peer)? }).await
    }

    /// Cancels this agent's grant, request, rejection or revocation for a peer, which is left with
    /// what a fleet's policy allows.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn trust_reset(&self, peer: &str) -> Result<FullTrustChange, ApiError> {
        let id = self.identify(peer).await?;
        self.trust_command(peer, Command::ResetTrust { peer: PeerRef::NodeId(id) }).await
    }

    async fn trust_command(
        &self,
        what: &str,
        command: Command,
    ) -> Result<FullTrustChange, ApiError> {
        expect_answer!(Answer::Trust { peer, state, changed } = self.command(what, command).await?);
        let change = TrustChange {
            schema: Schema::new(),
            peer: self.summary(peer).await?,
            state: state_of(state),
            changed,
            delivered: self.delivered(peer).await?,
        };
        self.with_standing(peer, change).await
    }

    async fn with_standing<T>(&self, peer: NodeId, rest: T) -> Result<WithFleet<T>, ApiError> {
        let now = self.now();
        let about = self.query(move |agent| about(agent, now, &agent.peer(now, peer))).await?;
        Ok(about.around(rest))
    }

    /// Describes the peers for which `describe` has something to say, each with its standing.
    async fn describe_peers<T: Send + 'static>(
        &self,
        describe: fn(&PeerView) -> Option<T>,
    ) -> Result<Vec<WithFleet<T>>, ApiError> {
        let now = self.now();
        self.query(move |agent| {
            let full =
                |view: &PeerView| describe(view).map(|rest| about(agent, now, view).around(rest));
            agent.peers(now).iter().filter_map(full).collect()
        })
        .await
    }

    /// Returns whether the peer confirmed our latest statement, waiting briefly if it is connected.
    async fn delivered(&self, peer: NodeId) -> Result<bool, ApiError> {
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

    /// Lists requests awaiting a decision.
    ///
    /// # Errors
    /// Only when the node has stopped.
    pub async fn pending(&self) -> Result<Pending, ApiError> {
        let requests = self.full_pending().await?.requests;
        Ok(Pending {
            schema: Schema::new(),
            requests: requests.into_iter().map(|r| r.rest).collect(),
        })
    }

    /// Works like [`Node::pending`], and adds each peer's standing in this agent's fleets.
    ///
    /// # Errors
    /// Only when the node has stopped.
    pub async fn full_pending(&self) -> Result<FullPending, ApiError> {
        self.look_up_claimed_names().await?;
        let mut requests = self.describe_peers(pending_of).await?;
        requests.sort_by_key(|request| request.asked);
        Ok(Pending { schema: Schema::new(), requests })
    }

    /// Lists the trust state of every peer.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        let entries = self.full_trust_list().await?.entries;
        Ok(TrustList {
            schema: Schema::new(),
            entries: entries.into_iter().map(|e| e.rest).collect(),
        })
    }

    /// Works like [`Node::trust_list`], and adds each peer's standing in this agent's fleets.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn full_trust_list(&self) -> Result<FullTrustList, ApiError> {
        let with_statement = |v: &PeerView| {
            (v.trust.ours.is_some() || v.trust.theirs.is_some()).then(|| entry_of(v))
        };
        let entries = self.describe_peers(with_statement).await?;
        Ok(TrustList { schema: Schema::new(), entries })
    }

    /// Returns the trust state of one peer.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        Ok(self.full_trust_show(peer).await?.rest)
    }

    pub(crate) async fn full_trust_show(&self, peer: &str) -> Result<FullTrustShow, ApiError> {
        let view = self.view(peer).await?;
        let shown = TrustShow { schema: Schema::new(), entry: entry_of(&view) };
        self.with_standing(view.node_id, shown).await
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

/// Returns what every description of trust with a peer adds: its standing and the limits.
fn about(agent: &Agent, now: Now, view: &PeerView) -> WithFleet<()> {
    let limits = |statement: Option<&SignedStatement>| {
        let consent = statement.filter(|statement| statement.consents(now));
        consent.map(|consent| ServiceLimits::list(consent.limits())).unwrap_or_default()
    };
    let mut about = WithFleet::new((), standing(agent, now, view));
    about.limits = limits(view.trust.ours.as_ref());
    about.limits_by_peer = limits(view.trust.theirs.as_ref());
    about.certificate = view.record.as_ref().and_then(|it| it.certificate()).map(Into::into);
    about.unconfirmed = is_unconfirmed(view.trust.ours.as_ref());
    about.unconfirmed_by_peer = is_unconfirmed(view.trust.theirs.as_ref());
    about.terms = view.trust.request().map(terms_of);
    about
}

fn terms_of(request: RequestView) -> RequestTerms {
    let mut terms = RequestTerms::default();
    terms.id = request.id;
    if let Scope::Only(services) = request.scope {
        terms.services = Some(services.into_iter().collect());
    }
    terms.limits = ServiceLimits::list(&request.limits);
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

fn limited_to(limits: Option<&[ServiceLimits]>, command: Command) -> Command {
    match limits {
        Some(limits) => Command::Limited(ServiceLimits::by_service(limits), Box::new(command)),
        None => command,
    }
}

fn beyond_policy_if(is_chosen: bool, command: Command) -> Command {
    if is_chosen { Command::BeyondPolicy(Box::new(command)) } else { command }
}

fn pending_of(view: &PeerView) -> Option<PendingRequest> {
    let services = view.trust.pending_services()?;
    let asked = view.trust.theirs.as_ref()?;
    Some(PendingRequest {
        peer: summary_of(view),
        services,
        expires: view.trust.request()?.expires.map(Stamp),
        reason: asked.reason.clone(),
        asked: Stamp(asked.issued),
        seen_before: view.trust.ours.is_some() || view.alias.is_some(),
    })
}

fn entry_of(view: &PeerView) -> TrustEntry {
    TrustEntry {
        peer: summary_of(view),
        trust: trust_facts(&view.trust),
        ours: view.trust.ours.as_ref().map(statement_facts),
        theirs: view.trust.theirs.as_ref().map(statement_facts),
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
