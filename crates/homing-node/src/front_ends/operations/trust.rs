//! `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke`.

use std::time::Duration;

use homing_api::attestation::{ConditionalApproval, NO_REQUIREMENT};
use homing_api::trust::{
    ApproveRequest, HandshakeRequest, Pending, PendingRequest, StatementFacts, TrustChange,
    TrustEntry, TrustList, TrustShow,
};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp, words};
use homing_base::attestation::Requirement;
use homing_base::statement::SignedStatement;
use homing_base::{NodeId, Scope, StatementKind};
use homing_core::io::TrustState;
use homing_core::view::PeerView;
use homing_core::{Answer, Command};

use super::{state_of, trust_facts};
use crate::composers::node::Node;
use crate::handles::agent::{expect_answer, peer_ref};
use crate::resources::events::summary_of;

/// How long an answer waits for the peer's confirmation, when the peer is connected.
const DELIVERY_WAIT: Duration = Duration::from_millis(400);
const DELIVERY_POLL: Duration = Duration::from_millis(20);
const TRUST_POLL: Duration = Duration::from_millis(100);

impl Node {
    /// Grants trust to a peer and requests it in return.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`, `usage`.
    pub async fn handshake(&self, request: HandshakeRequest) -> Result<TrustChange, ApiError> {
        let HandshakeRequest { peer, reason, services, lifetime_s } = request;
        let lifetime = lifetime_s.map(Duration::from_secs).or(self.shared.config.trust.lifetime);
        let command = Command::Handshake { peer: peer_ref(&peer)?, reason, services, lifetime };
        self.trust_command(&peer, command).await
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
        let ApproveRequest { peer, mut services, lifetime_s } = request.approval;
        // Changing the expiry or requirement must not also grant a request for more access.
        if services.is_none()
            && (lifetime_s.is_some() || request.require.is_some())
            && let Ok(view) = self.view(&peer).await
            && view.trust.state == TrustState::Mutual
            && view.trust.pending_services().is_some()
            && let Some(Scope::Only(approved)) = view.trust.ours.map(|ours| ours.approved_scope())
        {
            services = Some(approved.into_iter().collect());
        }
        let lifetime = lifetime_s.map(Duration::from_secs).or(self.shared.config.trust.lifetime);
        let command = match request.require {
            None => Command::Approve { peer: peer_ref(&peer)?, services, lifetime },
            Some(text) => {
                let parsed =
                    (text != NO_REQUIREMENT).then(|| text.parse::<Requirement>()).transpose();
                let requirement =
                    parsed.map_err(|e| ApiError::new(homing_api::Code::Usage, e.to_string()))?;
                if requirement.is_some() && !cfg!(feature = "attestation") {
                    return Err(crate::resources::config::features::missing("attestation"));
                }
                Command::ApproveIf { peer: peer_ref(&peer)?, services, lifetime, requirement }
            }
        };
        self.trust_command(&peer, command).await
    }

    /// Rejects a request.
    ///
    /// # Errors
    /// `not_found` if the peer has no pending request.
    pub async fn reject(&self, peer: &str) -> Result<TrustChange, ApiError> {
        self.trust_command(peer, Command::Reject { peer: peer_ref(peer)? }).await
    }

    /// Revokes trust and closes every stream with the peer before returning.
    ///
    /// # Errors
    /// `not_found`.
    pub async fn revoke(&self, peer: &str) -> Result<TrustChange, ApiError> {
        // This makes a member known that has not been needed yet; the command reports any failure.
        let _ = self.identify(peer).await;
        self.trust_command(peer, Command::Revoke { peer: peer_ref(peer)? }).await
    }

    async fn trust_command(&self, what: &str, command: Command) -> Result<TrustChange, ApiError> {
        expect_answer!(Answer::Trust { peer, state, changed } = self.command(what, command).await?);
        Ok(TrustChange {
            schema: Schema::new(),
            peer: self.summary(peer).await?,
            state: state_of(state),
            changed,
            delivered: self.delivered(peer).await?,
        })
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
        let views = self.views().await?;
        let mut requests: Vec<_> = views.iter().filter_map(pending_of).collect();
        requests.sort_by_key(|request| request.asked);
        Ok(Pending { schema: Schema::new(), requests })
    }

    /// Lists the trust state of every peer.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        let views = self.views().await?;
        let has_statement = |v: &&PeerView| v.trust.ours.is_some() || v.trust.theirs.is_some();
        let entries = views.iter().filter(has_statement).map(entry_of).collect();
        Ok(TrustList { schema: Schema::new(), entries })
    }

    /// Returns the trust state of one peer.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        let view = self.view(peer).await?;
        Ok(TrustShow { schema: Schema::new(), entry: entry_of(&view) })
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
            Ok(())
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

fn pending_of(view: &PeerView) -> Option<PendingRequest> {
    let services = view.trust.pending_services()?;
    let asked = view.trust.theirs.as_ref()?;
    Some(PendingRequest {
        peer: summary_of(view),
        services,
        expires: asked.expires.map(Stamp),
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

fn statement_facts(statement: &SignedStatement) -> StatementFacts {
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
        expires: statement.expires.map(Stamp),
        services: statement.services.clone(),
        reason: statement.reason.clone(),
    }
}
