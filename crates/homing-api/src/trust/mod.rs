//! Trust: `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke|reset`.

pub mod exceptions;
mod fleet;
mod limits;
mod terms;

use homing_types::Service;
use serde::{Deserialize, Serialize};

pub use self::fleet::{FleetStanding, GrantEffect, NameHolder};
pub use self::limits::{RequestLimits, ServiceLimits};
pub use self::terms::RequestTerms;
use crate::plan::Apply;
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

/// The request body of `POST /v1/reject`, `POST /v1/trust/revoke` and `POST /v1/trust/reset`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PeerRequest {
    /// The name, address or node ID of the peer.
    pub peer: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl PeerRequest {
    /// Creates a request that is carried out at once.
    #[must_use]
    pub fn of(peer: impl Into<String>) -> Self {
        Self { peer: peer.into(), apply: Apply::default() }
    }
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
