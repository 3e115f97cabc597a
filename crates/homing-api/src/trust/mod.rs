//! Trust: `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke|reset`.

#[doc(hidden)]
pub mod exceptions;
mod fleet;
mod limits;
mod terms;

use homing_base::Service;
use serde::{Deserialize, Serialize};

pub use self::fleet::{FleetStanding, GrantEffect, NameHolder};
pub use self::limits::{RequestLimits, ServiceLimits};
pub use self::terms::RequestTerms;
pub use crate::compat::trust::{
    FullApproval, FullHandshake, FullPending, FullTrustChange, FullTrustList, FullTrustShow,
    WithFleet,
};
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The state of trust between this agent and a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TrustState {
    /// Neither side has made a request.
    None,
    /// Our request is awaiting the peer's decision.
    Requested,
    /// The peer's request is awaiting the user's decision.
    Pending,
    /// Both sides have granted trust.
    Mutual,
    /// One of the two grants has expired.
    Expired,
    /// We rejected the peer's request.
    RejectedByUs,
    /// The peer rejected our request.
    RejectedByPeer,
    /// We revoked our grant.
    RevokedByUs,
    /// The peer revoked its grant.
    RevokedByPeer,
}

/// A summary of trust with one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrustFacts {
    /// The state of trust between this agent and a peer.
    pub state: TrustState,
    /// The local services that the peer may use; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub allowed: Option<Vec<Service>>,
    /// The peer's services that we may use; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub allowed_by_peer: Option<Vec<Service>>,
    /// When the earlier of the two grants expires; `null` if neither does.
    pub expires: Option<Stamp>,
}

impl TrustFacts {
    /// Returns whether the peer is trusted as a fellow fleet member, without any pairwise grant.
    #[must_use]
    pub fn is_by_fleet(&self) -> bool {
        let is_empty = |scope: &Option<Vec<Service>>| scope.as_ref().is_some_and(Vec::is_empty);
        self.state == TrustState::Mutual
            && is_empty(&self.allowed)
            && is_empty(&self.allowed_by_peer)
    }
}

/// The request body of `POST /v1/handshake`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HandshakeRequest {
    /// The name, address, node ID, ticket or code of the peer.
    pub peer: String,
    /// The reason for the request, shown to the peer's owner.
    #[serde(default)]
    pub reason: Option<String>,
    /// The services covered; `null` means all.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The lifetime of the grant; `null` means until revoked.
    #[serde(default)]
    pub lifetime_s: Option<u64>,
}

impl HandshakeRequest {
    /// Creates a request for all services, with no expiry and no reason.
    #[must_use]
    pub fn to(peer: impl Into<String>) -> Self {
        Self { peer: peer.into(), reason: None, services: None, lifetime_s: None }
    }
}

/// The request body of `POST /v1/approve`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The name, address or node ID of the peer.
    pub peer: String,
    /// The services to allow; `null` means those requested.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The lifetime of the grant; `null` means as requested.
    #[serde(default)]
    pub lifetime_s: Option<u64>,
}

impl ApproveRequest {
    /// Creates an approval with the requested services and lifetime.
    #[must_use]
    pub fn of(peer: impl Into<String>) -> Self {
        Self { peer: peer.into(), services: None, lifetime_s: None }
    }
}

/// The request body of `POST /v1/reject`, `POST /v1/trust/revoke` and `POST /v1/trust/reset`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PeerRequest {
    /// The name, address or node ID of the peer.
    pub peer: String,
}

/// The result of a trust operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrustChange {
    /// The schema tag, `homing.trust_change/v1`.
    pub schema: Schema<TrustChange>,
    /// The identity of the peer.
    pub peer: PeerSummary,
    /// The resulting trust state.
    pub state: TrustState,
    /// Whether this request changed anything.
    pub changed: bool,
    /// Whether the peer has received the statement. If not, it is sent when both are online.
    pub delivered: bool,
}

/// The response to `GET /v1/pending`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Pending"))]
pub struct Pending<R = PendingRequest> {
    /// The schema tag, `homing.pending/v1`.
    pub schema: Schema<Pending>,
    /// The requests, oldest first.
    pub requests: Vec<R>,
}

/// A peer's request for trust.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingRequest {
    /// The requesting peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The services covered; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The requested expiry; `null` means until revoked.
    pub expires: Option<Stamp>,
    /// The reason that the requester gave.
    pub reason: Option<String>,
    /// When the request was made, by the peer's clock.
    pub asked: Stamp,
    /// Whether there was an earlier request or trust relationship.
    pub seen_before: bool,
}

/// The response to `GET /v1/trust`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TrustList"))]
pub struct TrustList<E = TrustEntry> {
    /// The schema tag, `homing.trust/v1`.
    pub schema: Schema<TrustList>,
    /// Every peer for which either side has issued a statement.
    pub entries: Vec<E>,
}

/// The response to `GET /v1/trust/{peer}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrustShow {
    /// The schema tag, `homing.trust_entry/v1`.
    pub schema: Schema<TrustShow>,
    /// The entry of the requested peer.
    #[serde(flatten)]
    pub entry: TrustEntry,
}

/// Everything known about trust with one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrustEntry {
    /// The identity of the peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The state of trust between this agent and a peer.
    pub trust: TrustFacts,
    /// Our newest statement.
    pub ours: Option<StatementFacts>,
    /// The peer's newest statement.
    pub theirs: Option<StatementFacts>,
}

/// The user-visible fields of a signed statement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatementFacts {
    /// `request`, `grant`, `reject` or `revoke`.
    pub kind: String,
    /// The sequence number; the highest one takes precedence.
    pub sequence: u64,
    /// When it was signed, by the signer's clock.
    pub issued: Stamp,
    /// When the statement expires.
    pub expires: Option<Stamp>,
    /// The services covered; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The reason that the requester gave.
    pub reason: Option<String>,
}

described! {
    TrustChange => "homing.trust_change/v1",
    Pending => "homing.pending/v1",
    TrustList => "homing.trust/v1",
    TrustShow => "homing.trust_entry/v1",
}
