//! How an agent's fleets bear on its trust with a peer.

use homing_types::{Name, NodeId};
use serde::{Deserialize, Serialize};

/// How this agent's fleets bear on trust with a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetStanding {
    /// The fleets in which both the peer and this agent are members.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub member_of: Vec<Name>,
    /// How our request or grant relates to the policy; `null` without one, or until a
    /// policy applies.
    pub ours: Option<GrantEffect>,
    /// How the peer's request or grant relates to the policy; `null` without one, or until a
    /// policy applies.
    pub theirs: Option<GrantEffect>,
    /// Whether our request or grant allows this member something that the policy does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ours_exceeds_policy: bool,
    /// Whether its grant allows this agent something that the policy does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub theirs_exceeds_policy: bool,
    /// The member whose name the peer claims; `null` unless that is another identity.
    pub name_holder: Option<NameHolder>,
    /// What to tell the user before trusting the peer.
    pub warnings: Vec<String>,
}

/// How a request or grant relates to a fleet's policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GrantEffect {
    /// The policy must allow a service too, and a removal ends all access.
    WithinPolicy,
    /// The grant replaces the policy and outlives a removal.
    BeyondPolicy,
    /// Earlier statements are cancelled, so the policy alone decides.
    Reset,
}

/// The member that holds a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NameHolder {
    /// The fleet in which it holds the name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The member's node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
}

impl NameHolder {
    /// Describes a member.
    #[must_use]
    pub fn new(fleet: Name, node_id: NodeId) -> Self {
        Self { fleet, node_id }
    }
}
