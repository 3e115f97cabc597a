//! The terms of a pending request.

use homing_base::Service;
use serde::{Deserialize, Serialize};

use super::{PendingRequest, ServiceLimits, WithFleet};

/// What an approval without options would grant to a peer that has asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RequestTerms {
    /// Identifies the requester, these terms and the expiry. An approval passes it as `terms`.
    pub id: String,
    /// The services that the peer would gain; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The limits on its calls to them; absent without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<ServiceLimits>,
    /// The evidence that the peer would have to present; absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// The evidence that the peer requires of this agent; absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required_by_peer: Option<String>,
}

impl WithFleet<PendingRequest> {
    /// Returns the limits that an approval would place on the peer's calls.
    #[must_use]
    #[doc(hidden)]
    pub fn requested_limits(&self) -> &[ServiceLimits] {
        // An older daemon sends no terms.
        self.terms.as_ref().map_or(&self.limits_by_peer, |terms| &terms.limits)
    }

    /// Describes the terms beyond the requested services, their limits and the expiry.
    #[must_use]
    #[doc(hidden)]
    pub fn further_terms(&self) -> Vec<String> {
        let Some(terms) = &self.terms else { return Vec::new() };
        let mut lines = Vec::new();
        if self.services.is_none() != terms.services.is_none() {
            let services = crate::words::scope(terms.services.as_deref());
            lines.push(format!("an approval allows: {services}"));
        }
        if let Some(evidence) = &terms.require {
            lines.push(format!("it must present evidence: {evidence}"));
        }
        if let Some(evidence) = &terms.required_by_peer {
            lines.push(format!("it requires evidence of this agent: {evidence}"));
        }
        lines
    }
}
