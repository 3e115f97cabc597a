//! The terms of a request for trust.

use homing_base::permit::GrantLimits;
use homing_base::{Scope, Wall};

/// What an approval without options would grant to a peer that has asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestView {
    /// A digest of the requester and of all the terms.
    pub id: String,
    /// The services that the peer would gain.
    pub scope: Scope,
    /// The limits on its calls to them.
    pub limits: GrantLimits,
    /// When the grant would end.
    pub expires: Option<Wall>,
    /// The evidence that the peer would have to present.
    pub require: Option<String>,
    /// The evidence that the peer requires of this agent.
    pub required_by_peer: Option<String>,
}
