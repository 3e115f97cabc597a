//! Attestation: this agent's evidence, its verdicts on peers, and what services require.
//!
//! Requirements are strings such as `tdx,mrtd=91eb…`; see [`Requirement`].

use homing_types::attestation::{Claims, EvidenceKind, Requirement};
use homing_types::{InstanceId, NodeId, Service};
use serde::{Deserialize, Serialize};

use crate::HOMING;
use crate::error::{ApiError, Code};
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The value of an approval's `require` that removes a requirement.
pub const NO_REQUIREMENT: &str = "none";

/// Returns the measurements to show: in numeric order, and without the registers that are unused.
#[must_use]
pub fn used_measurements(claims: &Claims) -> Vec<(&str, &str)> {
    let is_used = |value: &str| ['0', 'f'].iter().all(|c| !value.trim_matches(*c).is_empty());
    let all = claims.measurements.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let mut used: Vec<_> = all.filter(|(_, value)| is_used(value)).collect();
    used.sort_by_key(|(name, _)| (name.trim_end_matches(|c: char| c.is_ascii_digit()), name.len()));
    used
}

/// The response to `GET /v1/attestation`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AttestationStatus {
    /// The schema tag, `homing.attestation/v1`.
    pub schema: Schema<AttestationStatus>,
    /// This agent's published evidence; `null` if there is none.
    pub own: Option<OwnEvidence>,
    /// The peers that must present evidence or have been asked for it.
    pub peers: Vec<PeerAttestation>,
    /// The local services that require evidence.
    pub services: Vec<ServiceRequirement>,
}

impl AttestationStatus {
    /// Returns the verdict on one peer.
    #[must_use]
    pub fn verdict_on(&self, peer: NodeId) -> Option<&PeerAttestation> {
        self.peers.iter().find(|verdict| verdict.peer.node_id == peer)
    }

    /// Returns what a local service requires.
    #[must_use]
    pub fn requirement_of(&self, service: &Service) -> Option<&Requirement> {
        self.services.iter().find(|entry| entry.service == *service)?.require.as_ref()
    }
}

/// The evidence whose digest is in this agent's record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnEvidence {
    /// The kinds of evidence.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub kinds: Vec<EvidenceKind>,
    /// The digest in the record, 64 hexadecimal digits.
    pub digest: String,
    /// When the evidence was produced.
    pub issued: Stamp,
    /// When it expires unless it is renewed.
    pub expires: Stamp,
    /// The number of witnesses that cosigned the checkpoint to which the evidence is bound.
    pub witnesses: usize,
    /// The measurements, for the kinds that this agent can verify itself.
    #[cfg_attr(test, schemars(with = "Vec<crate::openapi::Claims>"))]
    pub claims: Vec<Claims>,
}

/// The outcome of checking a peer's evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum VerdictState {
    /// The peer's current instance has not been checked.
    Unchecked,
    /// The evidence is valid and meets the requirements.
    Verified,
    /// The evidence is missing, is invalid or does not meet the requirements.
    Rejected,
    /// The evidence is too old and has not been renewed.
    Expired,
}

impl VerdictState {
    /// Returns the name used in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unchecked => "unchecked",
            Self::Verified => "verified",
            Self::Rejected => "rejected",
            Self::Expired => "expired",
        }
    }
}

/// This agent's verdict on one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerAttestation {
    /// The identity of the peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The outcome of the last check.
    pub state: VerdictState,
    /// The reason for the state. It may quote the peer.
    pub reason: String,
    /// The requirements that the evidence was compared with.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub required: Vec<Requirement>,
    /// The instance that the verdict applies to.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub instance: Option<InstanceId>,
    /// When the evidence was requested.
    pub checked: Option<Stamp>,
    /// When the verdict expires unless it is renewed.
    pub expires: Option<Stamp>,
    /// The facts that the evidence establishes.
    #[cfg_attr(test, schemars(with = "Vec<crate::openapi::Claims>"))]
    pub claims: Vec<Claims>,
}

/// The request body of `POST /v1/attestation/services`, and an entry of [`AttestationStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ServiceRequirement {
    /// The service, which does not have to be exposed yet.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The evidence that callers must present; `null` removes the requirement.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub require: Option<Requirement>,
}

/// The request body of `POST /v1/attestation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PublishEvidenceRequest {
    /// Withdraws the published evidence and the software statement.
    pub off: bool,
    /// A signed software statement to present from now on, in base64.
    pub software: Option<String>,
}

/// The response to `POST /v1/attestation`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PublishedEvidence {
    /// The schema tag, `homing.evidence_published/v1`.
    pub schema: Schema<PublishedEvidence>,
    /// The evidence; `null` after it was withdrawn.
    pub own: Option<OwnEvidence>,
    /// The bundle for `homing verify`, as the text of a file.
    pub bundle: Option<String>,
}

/// The request body of `POST /v1/attestation/check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AttestPeerRequest {
    /// The name, address or node ID of a trusted peer.
    pub peer: String,
    /// What to compare the evidence with; `null` means the requirement of our grant.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub require: Option<Requirement>,
    /// Fetches the evidence referenced by the peer's record instead of sending a challenge.
    #[serde(default)]
    pub published: bool,
}

/// The response to `POST /v1/attestation/check`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AttestedPeer {
    /// The schema tag, `homing.attestation_verdict/v1`.
    pub schema: Schema<AttestedPeer>,
    /// The verdict.
    #[serde(flatten)]
    pub verdict: PeerAttestation,
    /// The bundle for `homing verify`, as the text of a file; `null` if the peer sent none.
    pub bundle: Option<String>,
}

impl ServiceRequirement {
    /// Refuses a name that cannot have a requirement.
    pub fn check(&self) -> Result<(), ApiError> {
        let Self { service, require } = self;
        if require.is_none() || ![Service::ATTEST, "all"].contains(&service.as_str()) {
            return Ok(());
        }
        Err(ApiError::new(Code::Usage, format!("{service} cannot require evidence"))
            .hint(format!("to cover all traffic with a peer: {HOMING} approve PEER --require tpm")))
    }
}

/// Parses the `require` field of a request, in which [`NO_REQUIREMENT`] stands for `None`.
pub fn parse_requirement(text: &str) -> Result<Option<Requirement>, ApiError> {
    let parsed = (text != NO_REQUIREMENT).then(|| text.parse::<Requirement>());
    parsed.transpose().map_err(|e| ApiError::new(Code::Usage, e.to_string()))
}

described! {
    AttestationStatus => "homing.attestation/v1",
    PublishedEvidence => "homing.evidence_published/v1",
    AttestedPeer => "homing.attestation_verdict/v1",
}
