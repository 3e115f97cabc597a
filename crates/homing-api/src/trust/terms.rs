//! The terms of a pending request.

use homing_types::Service;
use serde::{Deserialize, Serialize};

use super::ServiceLimits;

/// What an approval without options would grant to a peer that has asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RequestTerms {
    /// Identifies the requester, these terms and the expiry. An approval passes it as `terms`.
    pub id: String,
    /// The services that the peer would gain; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The limits on its calls to them; absent without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<ServiceLimits>,
    /// How long it would last at most, like the grant that it renews; absent if that had no end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_s: Option<u64>,
    /// The evidence that the peer would have to present; absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// The evidence that the peer requires of this agent; absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required_by_peer: Option<String>,
}
