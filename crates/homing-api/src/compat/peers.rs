//! The twins that add a peer's presence, lanes, evidence and certificate, and a network's faults.

use homing_base::Certificate;
use serde::{Deserialize, Serialize};

use crate::agent::HealthItem;
use crate::directory::AgentDetails;
use crate::keys::KeyCertificate;
use crate::network::{Lanes, Netcheck, PeerDiagnosis};
use crate::peers::{PeerStatus, Presence, Resolution, Status};
use crate::schema::described;

/// A description of a peer, including its `presence`, `lanes` and `relay` fields.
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
    /// The TCP lanes with the peer; absent unless it is trusted and has a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lanes: Option<Lanes>,
    /// The `host:port` of the relay, if this is a relay's own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<String>,
}

impl<T> WithPresence<T> {
    /// Adds the presence to a description.
    pub fn new(rest: T, presence: Presence) -> Self {
        Self { rest, presence: Some(presence), lanes: None, relay: None }
    }

    /// Converts the description, and keeps the added fields.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> WithPresence<U> {
        let Self { rest, presence, lanes, relay } = self;
        WithPresence { rest: convert(rest), presence, lanes, relay }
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

/// A [`Netcheck`] with the peer's presence.
pub type FullNetcheck = Netcheck<WithPresence<PeerDiagnosis>>;

/// The response to `GET /v1/netcheck[?peer=]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Netcheck"))]
#[non_exhaustive]
pub struct NetworkReport {
    /// The other fields.
    #[serde(flatten)]
    pub rest: FullNetcheck,
    /// The health conditions that name a fault of DNS, IPv6, UDP or the MTU.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<HealthItem>,
    /// The number of open TCP lanes with all peers; absent if lanes are turned off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lanes_open: Option<usize>,
}

impl NetworkReport {
    /// Adds the faults and the lanes to a network's measurements.
    #[must_use]
    pub fn new(rest: FullNetcheck, faults: Vec<HealthItem>, lanes_open: Option<usize>) -> Self {
        Self { rest, faults, lanes_open }
    }
}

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
    NetworkReport => "homing.netcheck/v1",
    FullAgentDetails => "homing.agent/v1",
    AttestedResolution => "homing.resolution/v1",
    FullResolution => "homing.resolution/v1",
}
