//! Requests for trust, and its state with each peer.

use std::time::Duration;

use homing_types::{Service, Wall};
use serde::{Deserialize, Serialize};

use super::Opening;
use crate::keys::KeyCertificate;
use crate::peers::PeerSummary;
use crate::plan::{Apply, Plan};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::trust::{
    FleetStanding, GrantEffect, RequestTerms, ServiceLimits, StatementFacts, TrustFacts, TrustState,
};

/// The request body of `POST /v1/handshake`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HandshakeRequest {
    /// The name, address, node ID, ticket or code of the peer.
    pub peer: String,
    /// The reason for the request, shown to the peer's owner.
    #[serde(default)]
    pub reason: Option<String>,
    /// The services to ask for; `null` means those of the last grant, or all.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The services of this agent that the peer may use, `all` or `none`. An empty list offers
    /// none; `null` means no more than before, and at first the same as `services`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub offer: Option<Vec<Service>>,
    /// The lifetime of the grant; `null` means as long as the last one, or until revoked.
    #[serde(default)]
    pub lifetime_s: Option<u64>,
    /// Whether a fellow member may use the services even if the fleet's policy denies them, and
    /// after its removal. Otherwise the grant only narrows the policy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub beyond_policy: bool,
    /// Services to allow within limits. With any, only these and `services` are allowed. Other
    /// services keep their earlier limits; an empty list removes them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Vec<ServiceLimits>>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl HandshakeRequest {
    /// Creates a request for all services, with no expiry and no reason.
    #[must_use]
    pub fn to(peer: impl Into<String>) -> Self {
        Self { peer: peer.into(), ..Self::default() }
    }
}

/// The request body of `POST /v1/approve`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The name, address or node ID of the peer.
    pub peer: String,
    /// The services to allow, `all` or `none`; `null` means those in the request's `terms`.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The lifetime of the grant; `null` means as requested, and no longer than the last one.
    #[serde(default)]
    pub lifetime_s: Option<u64>,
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
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl ApproveRequest {
    /// Creates an approval with the requested services and lifetime.
    #[must_use]
    pub fn of(peer: impl Into<String>) -> Self {
        Self { peer: peer.into(), ..Self::default() }
    }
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
    /// What the peer can reach here while it consents too; absent after a refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens: Option<Vec<Opening>>,
    /// What fleets, limits and keys add to that.
    #[serde(flatten)]
    pub standing: Standing,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

/// The response to `GET /v1/pending`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Pending {
    /// The schema tag, `homing.pending/v1`.
    pub schema: Schema<Pending>,
    /// The requests, oldest first.
    pub requests: Vec<PendingRequest>,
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
    /// Whether this agent has rejected it, or revoked trust in it, before.
    #[serde(default)]
    pub was_refused: bool,
    /// What an approval without options would let the peer reach here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens: Option<Vec<Opening>>,
    /// What fleets, limits and keys add to that.
    #[serde(flatten)]
    pub standing: Standing,
}

/// The response to `GET /v1/trust`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrustList {
    /// The schema tag, `homing.trust/v1`.
    pub schema: Schema<TrustList>,
    /// Every peer for which either side has issued a statement.
    pub entries: Vec<TrustEntry>,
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
    /// What fleets, limits and keys add to that.
    #[serde(flatten)]
    pub standing: Standing,
}

/// The fields that every description of trust with a peer has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Standing {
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
    /// Identifies what both sides have signed. A change that names it fails if that has moved on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<String>,
}

impl Standing {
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

impl TrustEntry {
    /// Returns whether a fleet's policy decides in the direction whose consent has this `effect`.
    #[must_use]
    pub fn is_left_to_policy(&self, effect: Option<GrantEffect>) -> bool {
        // A request that is still open does not suspend the policy.
        let is_open = match self.trust.state {
            TrustState::Mutual => effect != Some(GrantEffect::BeyondPolicy),
            TrustState::Requested => {
                self.theirs.is_none() || self.standing.their_effect().is_some()
            }
            TrustState::Pending => self.ours.is_none() || self.standing.our_effect().is_some(),
            _ => false,
        };
        is_open && self.standing.is_member()
    }

    /// Returns whether our consent holds at `now` whether or not the peer is in a fleet. An open
    /// request counts, because the peer can approve it at any time.
    #[must_use]
    pub fn outlives_membership(&self, now: Wall) -> bool {
        let consents = self.ours.as_ref().is_some_and(|ours| {
            matches!(ours.kind.as_str(), "request" | "grant")
                && ours.expires.is_none_or(|end| end.0 > now)
        });
        consents && matches!(self.standing.our_effect(), None | Some(GrantEffect::BeyondPolicy))
    }
}

impl PendingRequest {
    /// Returns the limits that an approval would place on the peer's calls.
    #[must_use]
    pub fn requested_limits(&self) -> &[ServiceLimits] {
        self.standing.terms.as_ref().map_or(&self.standing.limits_by_peer, |terms| &terms.limits)
    }

    /// Returns when the grant would end if the request were approved now.
    #[must_use]
    pub fn end(&self) -> Option<Stamp> {
        let length = self.standing.terms.as_ref().and_then(|terms| terms.lifetime_s);
        let renewed = length.map(|length| Stamp(Stamp::now().0.after(Duration::from_secs(length))));
        renewed.into_iter().chain(self.expires).min()
    }

    /// Describes the terms beyond the requested services, their limits and the expiry.
    #[must_use]
    pub fn further_terms(&self) -> Vec<String> {
        let Some(terms) = &self.standing.terms else { return Vec::new() };
        let mut lines = Vec::new();
        if self.services != terms.services {
            let services = crate::words::scope(terms.services.as_deref());
            lines.push(format!("an approval allows: {services}"));
        }
        let exposing = self.opens.iter().flatten().filter(|opening| !opening.services.is_empty());
        lines.extend(exposing.map(|opening| format!("an approval {opening}")));
        if let Some(evidence) = &terms.require {
            lines.push(format!("it must present evidence: {evidence}"));
        }
        if let Some(evidence) = &terms.required_by_peer {
            lines.push(format!("it requires evidence of this agent: {evidence}"));
        }
        lines
    }
}

described! {
    TrustChange => "homing.trust_change/v1",
    Pending => "homing.pending/v1",
    TrustList => "homing.trust/v1",
    TrustShow => "homing.trust_entry/v1",
}
