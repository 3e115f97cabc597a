//! The client's methods that take or return a type without the fields of its twin.

use std::time::Duration;

use hyper::Method;
use serde_json::json;

use crate::attestation::{AttestedResolution, ConditionalApproval};
use crate::client::{Client, EventStream};
use crate::error::ApiError;
use crate::exposures::{ExposeRequest, Exposed, Services};
use crate::fleets::{
    ApplyUpdate, ExplainedVerdict, FleetChange, FleetDetails, FleetMembers, FleetPolicy,
    InviteRequest, Invited, PolicyVerdict, TestPolicy,
};
use crate::messages::InboxList;
use crate::network::{FullNetcheck, Netcheck};
use crate::operations as op;
use crate::peers::{Resolution, Status};
use crate::streams::FullStreamOutcome;
use crate::trust::{
    ApproveRequest, FullApproval, HandshakeRequest, Pending, TrustChange, TrustList, TrustShow,
};

impl Client {
    /// Works like [`Client::full_status`] without each peer's presence.
    pub async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
        self.ask(Method::GET, op::STATUS, json!({"peer": peer})).await
    }

    /// Works like [`Client::network_report`] without the faults and the count of lanes.
    pub async fn full_netcheck(&self, peer: Option<&str>) -> Result<FullNetcheck, ApiError> {
        Ok(self.network_report(peer).await?.rest)
    }

    /// Works like [`Client::full_netcheck`] without the peer's presence.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        self.ask(Method::GET, op::NETCHECK, json!({"peer": peer})).await
    }

    /// Works like [`Client::full_handshake`] within any fleet's policy.
    pub async fn handshake(&self, request: &HandshakeRequest) -> Result<TrustChange, ApiError> {
        self.post(op::HANDSHAKE, request).await
    }

    /// Works like [`Client::full_pending`] without each peer's standing in the fleets.
    pub async fn pending(&self) -> Result<Pending, ApiError> {
        self.ask(Method::GET, op::PENDING, json!({})).await
    }

    /// Works like [`Client::full_reject`] without the peer's standing in the fleets.
    pub async fn reject(&self, peer: &str) -> Result<TrustChange, ApiError> {
        Ok(self.full_reject(peer).await?.rest)
    }

    /// Works like [`Client::full_revoke`] without the peer's standing in the fleets.
    pub async fn revoke(&self, peer: &str) -> Result<TrustChange, ApiError> {
        Ok(self.full_revoke(peer).await?.rest)
    }

    /// Works like [`Client::full_trust_list`] without each peer's standing in the fleets.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        self.ask(Method::GET, op::TRUST, json!({})).await
    }

    /// Works like [`Client::full_trust_show`] without the peer's standing in the fleets.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        Ok(self.full_trust_show(peer).await?.rest)
    }

    /// Approves a trust request.
    pub async fn approve(&self, request: &ApproveRequest) -> Result<TrustChange, ApiError> {
        self.post(op::APPROVE, request).await
    }

    /// Approves a peer on the condition that it presents evidence.
    pub async fn approve_if(&self, request: &ConditionalApproval) -> Result<TrustChange, ApiError> {
        Ok(self.full_approve(&FullApproval::new(request.clone(), false)).await?.rest)
    }

    /// Looks up an agent's current verified record.
    pub async fn resolve(&self, what: &str, timeout: Duration) -> Result<Resolution, ApiError> {
        Ok(self.resolve_with_evidence(what, timeout).await?.resolution)
    }

    /// Works like [`Client::resolve`] and includes the record's evidence digest.
    pub async fn resolve_with_evidence(
        &self,
        what: &str,
        timeout: Duration,
    ) -> Result<AttestedResolution, ApiError> {
        Ok(self.full_resolve(what, timeout).await?.rest)
    }

    /// Works like [`Client::full_fleet_policy`] without the limits of the rules.
    pub async fn fleet_policy(&self, fleet: Option<&str>) -> Result<FleetPolicy, ApiError> {
        Ok(self.full_fleet_policy(fleet).await?.into())
    }

    /// Works like [`Client::explain_fleet_request`] for a whole service.
    pub async fn explain_fleet_policy(
        &self,
        request: &TestPolicy,
    ) -> Result<ExplainedVerdict, ApiError> {
        self.post(op::FLEET_POLICY_TEST, request).await
    }

    /// Works like [`Client::explain_fleet_policy`] without saying what decided.
    pub async fn test_fleet_policy(&self, request: &TestPolicy) -> Result<PolicyVerdict, ApiError> {
        Ok(self.explain_fleet_policy(request).await?.verdict)
    }

    /// Works like [`Client::full_expose`] and withholds callers' MCP roots.
    pub async fn expose(&self, request: &ExposeRequest) -> Result<Exposed, ApiError> {
        self.submit(op::EXPOSE, request).await
    }

    /// Works like [`Client::full_expose_held`] and withholds callers' MCP roots.
    pub async fn expose_held(&self, request: &ExposeRequest) -> Result<EventStream, ApiError> {
        self.submit(op::EXPOSE_HELD, request).await
    }

    /// Works like [`Client::full_services`] without saying which services receive MCP roots.
    pub async fn services(&self) -> Result<Services, ApiError> {
        Ok(self.full_services().await?.list)
    }

    /// Works like [`Client::stream_report`] without saying whether the peer's program exited.
    pub async fn full_stream_outcome(&self, id: u64) -> Result<FullStreamOutcome, ApiError> {
        Ok(self.stream_report(id).await?.rest)
    }

    /// Lists unacknowledged messages.
    pub async fn inbox(&self, from: Option<&str>) -> Result<InboxList, ApiError> {
        self.exact_inbox(from).await.map(Into::into)
    }

    /// Lists the known members of a fleet.
    pub async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        self.full_fleet_members(fleet).await.map(Into::into)
    }

    /// Lists a fleet's keys, invitations and removals.
    pub async fn fleet_details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        self.full_fleet_details(fleet).await.map(Into::into)
    }

    /// Creates an invitation token.
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        self.submit(op::FLEET_INVITE, request).await
    }

    /// Publishes fleet changes that were signed elsewhere, unless they undo something.
    pub async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        self.submit(op::FLEET_APPLY, request).await
    }
}
