//! The twins that add evidence, fleets and limits to the types about trust.

use homing_base::Wall;
use serde::{Deserialize, Serialize};

use crate::keys::KeyCertificate;
use crate::schema::described;
use crate::trust::{
    ApproveRequest, FleetStanding, GrantEffect, HandshakeRequest, Pending, PendingRequest,
    RequestTerms, ServiceLimits, TrustChange, TrustEntry, TrustList, TrustShow, TrustState,
};

/// The request body of `POST /v1/handshake`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "HandshakeRequest"))]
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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ApproveRequest"))]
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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "{T}", description = ""))]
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
    /// Returns whether a fleet's policy decides in the direction whose consent has this `effect`.
    #[must_use]
    #[doc(hidden)]
    pub fn is_left_to_policy(&self, effect: Option<GrantEffect>) -> bool {
        // A request that is still open does not suspend the policy.
        let is_open = match self.trust.state {
            TrustState::Mutual => effect != Some(GrantEffect::BeyondPolicy),
            TrustState::Requested => self.theirs.is_none() || self.their_effect().is_some(),
            TrustState::Pending => self.ours.is_none() || self.our_effect().is_some(),
            _ => false,
        };
        is_open && self.is_member()
    }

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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ApproveRequest"))]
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
    FullTrustChange => "homing.trust_change/v1",
    FullPending => "homing.pending/v1",
    FullTrustList => "homing.trust/v1",
    FullTrustShow => "homing.trust_entry/v1",
}
