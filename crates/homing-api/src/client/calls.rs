//! The methods that a row of the table cannot express; see [`super`] for their errors.

use std::time::Duration;

use hyper::Method;
use serde_json::json;

use super::rows::target;
use super::{Client, RawStream, SocketStream, internal, read_body, read_error};
use crate::attestation::{AttestedResolution, ConditionalApproval};
use crate::dht::{DhtLookup, DhtLookupRequest};
use crate::error::ApiError;
use crate::exact_json::WithExactJson;
use crate::find::{FindRequest, Found};
use crate::fleets::{ExplainedVerdict, FleetPolicy, PolicyVerdict, TestPolicy};
use crate::messages::{ExactInboxList, InboxList, SendRequest, Sent};
use crate::network::Netcheck;
use crate::operations as op;
use crate::peers::{PingRequest, Pong, Resolution, ResolveRequest, Status};
use crate::trust::{
    ApproveRequest, FullApproval, FullTrustChange, HandshakeRequest, Pending, TrustChange,
    TrustList, TrustShow,
};

impl Client {
    /// Works like [`Client::full_status`] without each peer's presence.
    pub async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
        self.ask(Method::GET, op::STATUS, json!({"peer": peer})).await
    }

    /// Works like [`Client::full_netcheck`] without the peer's presence.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        self.ask(Method::GET, op::NETCHECK, json!({"peer": peer})).await
    }

    /// Measures the round-trip time to a peer.
    pub async fn ping(&self, peer: &str, timeout: Duration) -> Result<Pong, ApiError> {
        self.post(op::PING, &PingRequest { peer: peer.into(), timeout_ms: millis(timeout) }).await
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

    /// Approves a trust request, with a condition or beyond a fleet's policy if it says so.
    pub async fn full_approve(&self, request: &FullApproval) -> Result<FullTrustChange, ApiError> {
        // An older daemon would ignore the condition, so check for attestation support first.
        if request.require.is_some() {
            self.attestation().await?;
        }
        self.post(op::APPROVE, request).await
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

    /// Works like [`Client::resolve_with_evidence`], and adds the certificate of a working key.
    pub async fn full_resolve(
        &self,
        what: &str,
        timeout: Duration,
    ) -> Result<crate::keys::FullResolution, ApiError> {
        let timeout_ms = millis(timeout);
        self.post(op::RESOLVE, &ResolveRequest { what: what.into(), timeout_ms }).await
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

    /// Searches among the members of a fleet.
    pub async fn find_in_fleet(
        &self,
        fleet: &str,
        request: &FindRequest,
    ) -> Result<Found, ApiError> {
        self.post(&target(op::FIND, &json!({"fleet": fleet})), request).await
    }

    /// Opens a stream to a trusted peer's service.
    pub async fn connect(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
    ) -> Result<RawStream, ApiError> {
        self.upgrade(&connect_path(peer, service, timeout)).await
    }

    /// Opens a stream that the daemon will connect to the caller's socket.
    pub async fn connect_socket(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
    ) -> Result<SocketStream, ApiError> {
        self.upgrade_socket(&connect_path(peer, service, timeout)).await
    }

    /// Accepts an incoming stream.
    pub async fn take_stream(&self, id: u64) -> Result<RawStream, ApiError> {
        self.upgrade(&target(op::STREAM_TAKE, &json!({"id": id}))).await
    }

    /// Accepts an incoming stream that the daemon will connect to the caller's socket.
    ///
    /// # Errors
    /// `not_found` if the stream is no longer waiting.
    pub async fn take_stream_socket(&self, id: u64) -> Result<SocketStream, ApiError> {
        self.upgrade_socket(&target(op::STREAM_TAKE, &json!({"id": id}))).await
    }

    /// Sends a message whose JSON body keeps its numbers exact.
    pub async fn send_exact(&self, request: &WithExactJson<SendRequest>) -> Result<Sent, ApiError> {
        self.post(op::MESSAGES, request).await
    }

    /// Lists unacknowledged messages.
    pub async fn inbox(&self, from: Option<&str>) -> Result<InboxList, ApiError> {
        self.exact_inbox(from).await.map(Into::into)
    }

    /// Lists unacknowledged messages without rounding the numbers in their JSON bodies.
    pub async fn exact_inbox(&self, from: Option<&str>) -> Result<ExactInboxList, ApiError> {
        self.ask(Method::GET, op::INBOX, json!({"from": from})).await
    }

    /// Traces a DHT lookup, or fails with `dht_disabled`.
    pub async fn dht_lookup(&self, key: &str, timeout: Duration) -> Result<DhtLookup, ApiError> {
        let timeout_ms = millis(timeout);
        self.post(op::DHT_LOOKUP, &DhtLookupRequest { key: key.into(), timeout_ms }).await
    }

    /// Returns metrics in the Prometheus text format.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let response = self.send(Method::GET, op::METRICS, None).await?;
        if !response.status().is_success() {
            return Err(read_error(response).await);
        }
        String::from_utf8(read_body(response).await?).map_err(|e| internal("the metrics", &e))
    }
}

fn connect_path(peer: &str, service: &str, timeout: Duration) -> String {
    target(op::CONNECT, &json!({"peer": peer, "service": service, "timeout_ms": millis(timeout)}))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
