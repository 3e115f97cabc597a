//! Administering a fleet over the years: join windows, closures, readmissions and compaction.

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::fleets::{FleetChange, Invitation};
use crate::plan::Apply;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/fleets/extend`, which needs exactly one of the three periods.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExtendInvitation {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The invitation's ID, label or token.
    pub invitation: String,
    /// How long from now the invitation lasts.
    #[serde(default)]
    pub lifetime_s: Option<u64>,
    /// How long from now agents can join; its members then stay until they are removed.
    #[serde(default)]
    pub window_s: Option<u64>,
    /// Whether the invitation lasts until it is closed or revoked.
    #[serde(default)]
    pub never_expires: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl std::fmt::Debug for ExtendInvitation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExtendInvitation").field("fleet", &self.fleet).finish_non_exhaustive()
    }
}

/// The response to `POST /v1/fleets/extend`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExtendedInvitation {
    /// The schema tag, `homing.fleet_extension/v1`.
    pub schema: Schema<ExtendedInvitation>,
    /// The invitation's limits, with the new date.
    #[serde(flatten)]
    pub invitation: Invitation,
    /// Whether `expires` only ends joining, and confirmed members stay until they are removed.
    pub lasting: bool,
    /// The token with the new date, for hosts that have not joined; `null` unless one was given.
    pub token: Option<String>,
    /// Whether anything changed, and how far the change has spread.
    pub change: FleetChange,
}

impl std::fmt::Debug for ExtendedInvitation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("ExtendedInvitation");
        fields.field("invitation", &self.invitation).finish_non_exhaustive()
    }
}

/// The request body of `POST /v1/fleets/close`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CloseInvitation {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The invitation's ID, label or token.
    pub invitation: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/fleets/readmit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReadmitMember {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The removed member's node ID, or a prefix of it.
    pub member: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/fleets/compact`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CompactFleet {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// Forgets the removals and revocations that are older than this, and ends the invitations and
    /// confirmations of that age. It requires `force`.
    pub forget_before_s: Option<u64>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/fleets/check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CheckUpdate {
    /// Changes that were signed elsewhere.
    pub update: String,
}

/// What an update would undo, usually because it ends a key whose latest changes its signer lacked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetLosses {
    /// The schema tag, `homing.fleet_losses/v1`.
    pub schema: Schema<FleetLosses>,
    /// One phrase for each kind of loss; empty if nothing would be lost.
    pub descriptions: Vec<String>,
    /// The number of removals that would be undone.
    pub removals: u64,
    /// The number of revocations that would be undone.
    pub revocations: u64,
    /// The number of closed invitations that would admit agents again.
    pub closures: u64,
    /// Whether the current policy would be lost.
    pub policy: bool,
    /// The known members that would drop out although nobody removed them.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub members: Vec<NodeId>,
    /// The IDs of those members' confirmations that the fleet key can keep valid.
    pub confirmations: Vec<String>,
}

/// The size of everything that a fleet has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LedgerUsage {
    /// The number of signed notices.
    pub notices: u64,
    /// Their total size.
    pub size_bytes: u64,
    /// The number of removals and revocations that compaction has folded into snapshots.
    pub folded: u64,
    /// How much of the nearest limit is used.
    pub percent: u64,
}

described! {
    ExtendedInvitation => "homing.fleet_extension/v1",
    FleetLosses => "homing.fleet_losses/v1",
}
