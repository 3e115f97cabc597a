//! What a change to a fleet would do, worked out without signing it.

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/fleets/preview`, which needs exactly one change.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PreviewFleetChange {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// A new policy, as TOML. It is an error if the policy is invalid or one of its tests fails.
    pub policy: Option<String>,
    /// The name, address or node ID of a member to remove.
    pub remove: Option<String>,
    /// The ID or token of an invitation to revoke, or a delegate's name.
    pub revoke: Option<String>,
    /// Stands for the removal of every member that has not been seen for this long.
    pub away_s: Option<u64>,
    /// With `revoke`, declares a trusted relay's key stolen.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stolen: bool,
}

impl std::fmt::Debug for PreviewFleetChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PreviewFleetChange").field("fleet", &self.fleet).finish_non_exhaustive()
    }
}

/// What a change to a fleet would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetPreview {
    /// The schema tag, `homing.fleet_preview/v1`.
    pub schema: Schema<FleetPreview>,
    /// The number of the new policy's tests that passed. `warnings` names any others.
    pub tests: u64,
    /// The known members that would lose their membership.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub removed: Vec<NodeId>,
    /// The removed member's invitation, if it could still admit new keys afterwards.
    pub invitation: Option<String>,
    /// Likely mistakes and side effects, one sentence each.
    pub warnings: Vec<String>,
    /// Limits of the change's effect.
    pub notes: Vec<String>,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

described! {
    FleetPreview => "homing.fleet_preview/v1",
}
