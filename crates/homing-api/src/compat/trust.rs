//! The released views of `documents/trust.rs`.

use homing_base::{Service, Wall};
use serde::{Deserialize, Serialize};

use crate::keys::KeyCertificate;
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::trust::{
    FleetStanding, GrantEffect, RequestTerms, ServiceLimits, StatementFacts, TrustFacts, TrustState,
};

/// The request body of `POST /v1/handshake`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HandshakeRequest {
    /// The name, address, node ID, ticket or code of the peer.
    pub peer: String,
    /// The reason for the request, shown to the peer's owner.
    #[serde(default)]
    pub reason: Option<String>,
    /// The services covered; `null` means all.
    #[serde(default)]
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
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The name, address or node ID of the peer.
    pub peer: String,
    /// The services to allow; `null` means those requested.
    #[serde(default)]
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

/// The result of a trust operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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
pub struct Pending<R = PendingRequest> {
    /// The schema tag, `homing.pending/v1`.
    pub schema: Schema<Pending>,
    /// The requests, oldest first.
    pub requests: Vec<R>,
}

/// A peer's request for trust.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingRequest {
    /// The requesting peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The services covered; `null` means all.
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
pub struct TrustList<E = TrustEntry> {
    /// The schema tag, `homing.trust/v1`.
    pub schema: Schema<TrustList>,
    /// Every peer for which either side has issued a statement.
    pub entries: Vec<E>,
}

/// The response to `GET /v1/trust/{peer}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrustShow {
    /// The schema tag, `homing.trust_entry/v1`.
    pub schema: Schema<TrustShow>,
    /// The entry of the requested peer.
    #[serde(flatten)]
    pub entry: TrustEntry,
}

/// Everything known about trust with one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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

/// The request body of `POST /v1/handshake`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullHandshake {
    /// The peer, reason, services and lifetime.
    #[serde(flatten)]
    pub handshake: HandshakeRequest,
    /// Whether a fellow member may use the services even if the fleet's policy denies them, and
    /// after its removal. Otherwise the grant only narrows the policy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub beyond_policy: bool,
    /// Services to allow within limits. With any, only these and `services` are allowed. Other
    /// services keep their earlier limits; an empty list removes them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Vec<ServiceLimits>>,
}

impl FullHandshake {
    /// Adds the choice whether to go beyond a fleet's policy.
    #[must_use]
    pub fn new(handshake: HandshakeRequest, beyond_policy: bool) -> Self {
        Self { handshake, beyond_policy, limits: None }
    }
}

/// The request body of `POST /v1/approve`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullApproval {
    /// The peer, services and lifetime.
    #[serde(flatten)]
    pub approval: ApproveRequest,
    /// The evidence that the peer must present. `null` keeps the requirement; `none` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// Whether a fellow member may use the services even if the fleet's policy denies them, and
    /// after its removal. Otherwise a new grant only narrows the policy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub beyond_policy: bool,
    /// Services to allow within limits. With any, only these and `services` are allowed. Other
    /// services keep their earlier limits; an empty list removes them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Vec<ServiceLimits>>,
    /// The `terms.id` of the request that was reviewed. If another is pending, the approval fails
    /// with `stale_sequence`. Without it, whatever is pending is approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<String>,
}

impl FullApproval {
    /// Adds the choice whether to go beyond a fleet's policy.
    #[must_use]
    pub fn new(request: ConditionalApproval, beyond_policy: bool) -> Self {
        Self {
            approval: request.approval,
            require: request.require,
            beyond_policy,
            limits: None,
            terms: None,
        }
    }
}

/// A description of trust with a peer, including its `fleet` field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithFleet<T> {
    /// The other fields.
    #[serde(flatten)]
    pub rest: T,
    /// How fleets bear on trust with the peer; absent if they do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<FleetStanding>,
    /// The limits that our request or grant places on the peer's calls; absent without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<ServiceLimits>,
    /// The limits that the peer's request or grant places on our calls; absent without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits_by_peer: Vec<ServiceLimits>,
    /// The peer's latest key certificate; absent if its identity is unprotected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<KeyCertificate>,
    /// Whether our statement is from an earlier key and waits for a confirmation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// Whether the peer's statement waits for its owner's confirmation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed_by_peer: bool,
    /// What approving the peer's request would grant; absent unless one is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<RequestTerms>,
}

impl<T> WithFleet<T> {
    /// Adds a peer's standing to a description.
    pub fn new(rest: T, fleet: Option<FleetStanding>) -> Self {
        Self {
            rest,
            fleet,
            limits: Vec::new(),
            limits_by_peer: Vec::new(),
            certificate: None,
            unconfirmed: false,
            unconfirmed_by_peer: false,
            terms: None,
        }
    }

    /// Gives another description the same standing and limits.
    pub fn around<U>(&self, rest: U) -> WithFleet<U> {
        WithFleet {
            rest,
            fleet: self.fleet.clone(),
            limits: self.limits.clone(),
            limits_by_peer: self.limits_by_peer.clone(),
            certificate: self.certificate.clone(),
            unconfirmed: self.unconfirmed,
            unconfirmed_by_peer: self.unconfirmed_by_peer,
            terms: self.terms.clone(),
        }
    }

    /// Returns the warnings about the peer.
    pub fn warnings(&self) -> &[String] {
        self.fleet.as_ref().map_or(&[], |fleet| &fleet.warnings)
    }

    /// Returns whether the peer is a fellow member.
    pub fn is_member(&self) -> bool {
        self.fleet.as_ref().is_some_and(|fleet| !fleet.member_of.is_empty())
    }

    /// Returns how our consent relates to the policy.
    pub fn our_effect(&self) -> Option<GrantEffect> {
        self.fleet.as_ref()?.ours
    }

    /// Returns how the peer's consent relates to the policy.
    pub fn their_effect(&self) -> Option<GrantEffect> {
        self.fleet.as_ref()?.theirs
    }
}

impl WithFleet<TrustEntry> {
    /// Returns whether our consent holds at `now` whether or not the peer is in a fleet. An open
    /// request counts, because the peer can approve it at any time.
    #[must_use]
    pub fn outlives_membership(&self, now: Wall) -> bool {
        let consents = self.ours.as_ref().is_some_and(|ours| {
            matches!(ours.kind.as_str(), "request" | "grant")
                && ours.expires.is_none_or(|end| end.0 > now)
        });
        consents && matches!(self.our_effect(), None | Some(GrantEffect::BeyondPolicy))
    }
}

impl<T> std::ops::Deref for WithFleet<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.rest
    }
}

/// A [`TrustChange`] with the peer's standing in the fleets, as the daemon sends it.
pub type FullTrustChange = WithFleet<TrustChange>;

/// [`Pending`] with each peer's standing in the fleets, as the daemon sends it.
pub type FullPending = Pending<WithFleet<PendingRequest>>;

/// A [`TrustList`] with each peer's standing in the fleets, as the daemon sends it.
pub type FullTrustList = TrustList<WithFleet<TrustEntry>>;

/// A [`TrustShow`] with the peer's standing in the fleets, as the daemon sends it.
pub type FullTrustShow = WithFleet<TrustShow>;

/// The request body of `POST /v1/approve`, including its attestation field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConditionalApproval {
    /// The peer, services and lifetime.
    #[serde(flatten)]
    pub approval: ApproveRequest,
    /// The evidence that the peer must present. `null` keeps the requirement; `none` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
}

described! {
    TrustChange => "homing.trust_change/v1",
    Pending => "homing.pending/v1",
    TrustList => "homing.trust/v1",
    TrustShow => "homing.trust_entry/v1",
    FullTrustChange => "homing.trust_change/v1",
    FullPending => "homing.pending/v1",
    FullTrustList => "homing.trust/v1",
    FullTrustShow => "homing.trust_entry/v1",
}
