//! The twins that add a peer's presence, evidence and certificate.

use homing_base::Certificate;
use serde::{Deserialize, Serialize};

use crate::directory::AgentDetails;
use crate::keys::KeyCertificate;
use crate::network::{Netcheck, PeerDiagnosis};
use crate::peers::{PeerStatus, Presence, Resolution, Status};
use crate::schema::described;

/// A description of a peer, including its `presence` field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "{T}", description = ""))]
#[non_exhaustive]
pub struct WithPresence<T> {
    /// The other fields.
    #[serde(flatten)]
    pub rest: T,
    /// Whether the peer is there, which `path` cannot tell without a link. Older daemons omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presence: Option<Presence>,
}

impl<T> WithPresence<T> {
    /// Adds the presence to a description.
    pub fn new(rest: T, presence: Presence) -> Self {
        Self { rest, presence: Some(presence) }
    }

    /// Converts the description, and keeps the presence.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> WithPresence<U> {
        WithPresence { rest: convert(self.rest), presence: self.presence }
    }
}

impl<T> std::ops::Deref for WithPresence<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.rest
    }
}

/// A [`Status`] with each peer's presence, as the daemon sends it.
pub type FullStatus = Status<WithPresence<PeerStatus>>;

/// A [`Netcheck`] with the peer's presence, as the daemon sends it.
pub type FullNetcheck = Netcheck<WithPresence<PeerDiagnosis>>;

/// [`AgentDetails`] with the agent's presence, as the daemon sends them.
pub type FullAgentDetails = AgentDetails<WithPresence<PeerStatus>>;

/// The response to `POST /v1/resolve`, including its attestation field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Resolution"))]
pub struct AttestedResolution {
    /// The record and how it was found.
    #[serde(flatten)]
    pub resolution: Resolution,
    /// The digest of the evidence that the agent publishes. It has not been verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attestation: Option<String>,
}

/// The response to `POST /v1/resolve`, including its attestation and certificate fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Resolution"))]
#[non_exhaustive]
pub struct FullResolution {
    /// The other fields.
    #[serde(flatten)]
    pub rest: AttestedResolution,
    /// The certificate of the working key that signed the record; absent if the root did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<KeyCertificate>,
}

impl FullResolution {
    /// Adds the record's certificate to a resolution.
    #[must_use]
    pub fn new(rest: AttestedResolution, certificate: Option<&Certificate>) -> Self {
        Self { rest, certificate: certificate.map(Into::into) }
    }
}

described! {
    FullStatus => "homing.status/v1",
    FullNetcheck => "homing.netcheck/v1",
    FullAgentDetails => "homing.agent/v1",
    AttestedResolution => "homing.resolution/v1",
    FullResolution => "homing.resolution/v1",
}
