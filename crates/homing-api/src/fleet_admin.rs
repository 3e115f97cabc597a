//! Administering a fleet over the years: join windows, closures, readmissions and compaction.
//!
//! A `Full…` type adds fields to the type of the same name in [`crate::fleets`], and is published
//! under that name.

use std::collections::BTreeMap;
use std::ops::Not;

use homing_base::{Name, NodeId, PublicKey, RelayRef};
use serde::{Deserialize, Serialize};

use crate::fleets::{
    FleetChange, FleetDelegate, FleetDetails, FleetMember, FleetMembers, FleetRemoval, Invitation,
    InvitationStatus, InviteRequest, Invited,
};
use crate::schema::{Schema, described};

/// The request body of `POST /v1/fleets/invite`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "InviteRequest"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullInviteRequest {
    /// The invitation's limits.
    #[serde(flatten)]
    pub limits: InviteRequest,
    /// How long agents can join, after which they stay until they are removed; defaults to 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window_s: Option<u64>,
    /// Whether the token admits agents until it is closed or revoked.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub never_expires: bool,
}

impl From<InviteRequest> for FullInviteRequest {
    fn from(limits: InviteRequest) -> Self {
        Self { limits, ..Self::default() }
    }
}

/// A new invitation and its token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Invited"))]
pub struct FullInvited {
    /// The token and the invitation's limits.
    #[serde(flatten)]
    pub invited: Invited,
    /// Whether `expires` only ends joining, and confirmed members stay until they are removed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lasting: bool,
    /// The relays that this invitation has added to the fleet's list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub added_relays: Vec<RelayRef>,
}

/// The request body of `POST /v1/fleets/extend`, which needs exactly one of the three periods.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExtendInvitation {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The invitation's ID or token.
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
    /// The invitation's ID or token.
    pub invitation: String,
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
    /// Whether to accept what `forget_before_s` ends. Without it, the error says what that is.
    pub force: bool,
}

/// The request body of `POST /v1/fleets/apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ApplyUpdate"))]
#[serde(deny_unknown_fields)]
pub struct FullApplyUpdate {
    /// Changes that were signed elsewhere.
    pub update: String,
    /// Whether to apply them even if that undoes something; see `POST /v1/fleets/check`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub force: bool,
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

/// The response to `GET /v1/fleets/members`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FleetMembers"))]
pub struct FullFleetMembers {
    /// The schema tag, `homing.fleet_members/v1`.
    pub schema: Schema<FleetMembers>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The members that this agent knows, including those that are away, ordered by name.
    pub members: Vec<FullFleetMember>,
    /// Whether a relay or another member contributed to the list, and none of it was cut off.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub complete: bool,
}

impl From<FullFleetMembers> for FleetMembers {
    fn from(FullFleetMembers { schema, fleet, members, .. }: FullFleetMembers) -> Self {
        Self { schema, fleet, members: members.into_iter().map(|full| full.member).collect() }
    }
}

impl From<FleetMembers> for FullFleetMembers {
    fn from(FleetMembers { schema, fleet, members }: FleetMembers) -> Self {
        let full = |member| FullFleetMember {
            member,
            confirmed: None,
            confirmation: None,
            confirmer: None,
            inviter: None,
            draining: false,
        };
        Self { schema, fleet, members: members.into_iter().map(full).collect(), complete: false }
    }
}

/// A member of a fleet, from this agent's view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FleetMember"))]
pub struct FullFleetMember {
    /// The member and its membership.
    #[serde(flatten)]
    pub member: FleetMember,
    /// Whether it stays after its invitation's join window; absent if it ends with its invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<bool>,
    /// The ID of its confirmation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<String>,
    /// The key that signed that confirmation; absent until the member has received it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub confirmer: Option<PublicKey>,
    /// The key that signed its invitation, if known. Revoking that delegate ends the membership.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub inviter: Option<PublicKey>,
    /// Whether it is online but takes no new calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
}

impl std::ops::Deref for FullFleetMember {
    type Target = FleetMember;

    fn deref(&self) -> &FleetMember {
        &self.member
    }
}

/// The response to `GET /v1/fleets/details`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FleetDetails"))]
pub struct FullFleetDetails {
    /// The schema tag, `homing.fleet_details/v1`.
    pub schema: Schema<FleetDetails>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// The fleet's permanent ID.
    pub id: String,
    /// The current fleet key, which differs from the ID after a rotation.
    #[cfg_attr(test, schemars(with = "String"))]
    pub key: PublicKey,
    /// The signed list of relays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub relays: Vec<RelayRef>,
    /// The other keys that can sign.
    pub delegates: Vec<FullFleetDelegate>,
    /// The known invitations.
    pub invitations: Vec<FullInvitationStatus>,
    /// The number of known members of each invitation that compaction has dropped, by its ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_invitations: BTreeMap<String, u32>,
    /// The removed members, except those that compaction has folded.
    pub removals: Vec<FleetRemoval>,
    /// How full the fleet's ledger is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<LedgerUsage>,
}

impl From<FullFleetDetails> for FleetDetails {
    fn from(full: FullFleetDetails) -> Self {
        Self {
            schema: full.schema,
            name: full.name,
            id: full.id,
            key: full.key,
            delegates: full.delegates.into_iter().map(|full| full.delegate).collect(),
            invitations: full.invitations.into_iter().map(|full| full.status).collect(),
            removals: full.removals,
        }
    }
}

/// A key that can invite and remove members and set the policy, or only confirm members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FleetDelegate"))]
pub struct FullFleetDelegate {
    /// Its name and key.
    #[serde(flatten)]
    pub delegate: FleetDelegate,
    /// Whether it can only confirm members.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub confirm_only: bool,
    /// The tags that the members it confirms may have, if it can only confirm.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

/// An invitation and its current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "InvitationStatus"))]
pub struct FullInvitationStatus {
    /// The invitation's limits and uses.
    #[serde(flatten)]
    pub status: InvitationStatus,
    /// Whether `expires` only ends joining, and confirmed members stay until they are removed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lasting: bool,
    /// Whether it was closed to new members.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub closed: bool,
    /// The number of its known members; absent unless a running daemon follows the fleet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u32>,
    /// How many of them drop out at `expires` unless they are confirmed first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<u32>,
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
    FullInvited => "homing.fleet_invitation/v1",
    ExtendedInvitation => "homing.fleet_extension/v1",
    FleetLosses => "homing.fleet_losses/v1",
    FullFleetMembers => "homing.fleet_members/v1",
    FullFleetDetails => "homing.fleet_details/v1",
}
