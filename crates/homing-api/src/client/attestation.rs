//! Client methods for attestation; see [`super`] for their errors.

use std::time::Duration;

use super::Client;
use crate::agent::Done;
use crate::attestation::{
    AttestPeerRequest, AttestationStatus, AttestedPeer, AttestedResolution, ConditionalApproval,
    PublishEvidenceRequest, PublishedEvidence, ServiceRequirement,
};
use crate::error::ApiError;
use crate::operations as op;
use crate::peers::ResolveRequest;
use crate::trust::TrustChange;

impl Client {
    /// Returns this agent's evidence, its verdicts on peers and what its services require.
    pub async fn attestation(&self) -> Result<AttestationStatus, ApiError> {
        self.fetch(op::ATTESTATION).await
    }

    /// Publishes evidence in the record and keeps it fresh, or withdraws it.
    pub async fn publish_evidence(
        &self,
        request: &PublishEvidenceRequest,
    ) -> Result<PublishedEvidence, ApiError> {
        self.post(op::ATTESTATION_PUBLISH, request).await
    }

    /// Fetches and checks a trusted peer's evidence. A rejection is a verdict, not an error.
    pub async fn attest_peer(&self, request: &AttestPeerRequest) -> Result<AttestedPeer, ApiError> {
        self.post(op::ATTESTATION_CHECK, request).await
    }

    /// Sets or removes the evidence that callers of a service must present.
    pub async fn require_evidence(&self, request: &ServiceRequirement) -> Result<Done, ApiError> {
        self.post(op::ATTESTATION_REQUIRE, request).await
    }

    /// Approves a peer on the condition that it presents evidence.
    pub async fn approve_if(&self, request: &ConditionalApproval) -> Result<TrustChange, ApiError> {
        // An older daemon would ignore the condition, so check for attestation support first.
        if request.require.is_some() {
            self.attestation().await?;
        }
        self.post(op::APPROVE, request).await
    }

    /// Works like [`Client::resolve`] and includes the record's evidence digest.
    pub async fn resolve_with_evidence(
        &self,
        what: &str,
        timeout: Duration,
    ) -> Result<AttestedResolution, ApiError> {
        let timeout_ms = super::calls::millis(timeout);
        self.post(op::RESOLVE, &ResolveRequest { what: what.into(), timeout_ms }).await
    }
}
