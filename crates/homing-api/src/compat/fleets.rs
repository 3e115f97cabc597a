//! The released views of `documents/fleets.rs`.

use std::collections::BTreeMap;
use std::ops::Not;

use homing_base::{Address, Name, NodeId, PublicKey, RelayRef, Service};
use serde::{Deserialize, Serialize};

use crate::fleet_admin::LedgerUsage;
use crate::fleets::{FleetRemoval, Invitation, Membership};
use crate::peers::Path;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/fleets/join`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinFleet {
    /// The invitation token, which is a secret.
    /// The ID of the invitation that the daemon joined with at its start only awaits that join.
    pub token: String,
    /// Whether this agent should disappear from lists soon after it stops.
    #[serde(default)]
    pub ephemeral: bool,
}

impl std::fmt::Debug for JoinFleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinFleet").field("ephemeral", &self.ephemeral).finish_non_exhaustive()
    }
}

/// The request body of `POST /v1/fleets/invite`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct InviteRequest {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// The tags that new members get.
    pub tags: Vec<String>,
    /// Ends the invitation and its memberships after this time; by default members stay.
    pub lifetime_s: Option<u64>,
    /// How many agents can join; `null` means any number.
    pub uses: Option<u32>,
    /// Whether all new members are ephemeral.
    pub ephemeral: bool,
    /// The name, or a pattern such as `db-*`, that is reserved for new members.
    pub name: Option<String>,
    /// The only services that new members may use; `null` leaves that to the policy.
    pub may_use: Option<Vec<Service>>,
    /// The only services that new members may offer; `null` leaves that to the policy.
    pub may_offer: Option<Vec<Service>>,
    /// How long a membership lasts between renewals.
    pub membership_lifetime_s: Option<u64>,
    /// The public key of the member that counts the uses; defaults to this agent.
    pub counter: Option<PublicKey>,
    /// The relays for new members; defaults to this agent's.
    pub relays: Vec<RelayRef>,
    /// Tickets of agents to join through; defaults to this agent's if there is no relay.
    pub peers: Vec<String>,
}

/// A new invitation and its token.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Invited {
    /// The schema tag, `homing.fleet_invitation/v1`.
    pub schema: Schema<Invited>,
    /// The secret to pass to `homing up --join`. It is not stored.
    pub token: String,
    /// The invitation's limits.
    #[serde(flatten)]
    pub invitation: Invitation,
}

impl std::fmt::Debug for Invited {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Invited").field("invitation", &self.invitation).finish_non_exhaustive()
    }
}

/// The request body of `POST /v1/fleets/apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApplyUpdate {
    /// Changes that were signed elsewhere.
    pub update: String,
}

/// The response to `GET /v1/fleets/members`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FleetMembers {
    /// The schema tag, `homing.fleet_members/v1`.
    pub schema: Schema<FleetMembers>,
    /// The fleet's name.
    pub fleet: Name,
    /// The members that this agent knows, ordered by name.
    pub members: Vec<FleetMember>,
}

/// A member of a fleet, from this agent's view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FleetMember {
    /// Its node ID.
    pub node_id: NodeId,
    /// Its address.
    pub address: Address,
    /// Its membership.
    #[serde(flatten)]
    pub membership: Membership,
    /// Whether it is this agent.
    pub is_self: bool,
    /// Whether it is connected to this agent or to one of its neighbours.
    pub online: bool,
    /// When it was last connected, if known.
    pub last_seen: Option<Stamp>,
    /// The current path; `null` without a link, because members connect only on demand.
    pub path: Option<Path>,
    /// The locations in its record, each as `ip:port` or `relay host:port`.
    pub locations: Vec<String>,
    /// Its program version, if known.
    pub software: Option<String>,
    /// When it last started or changed its location, if known.
    pub moved: Option<Stamp>,
}

/// The response to `GET /v1/fleets/details`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FleetDetails {
    /// The schema tag, `homing.fleet_details/v1`.
    pub schema: Schema<FleetDetails>,
    /// The fleet's name.
    pub name: Name,
    /// The fleet's permanent ID.
    pub id: String,
    /// The current fleet key, which differs from the ID after a rotation.
    pub key: PublicKey,
    /// The other keys that can sign.
    pub delegates: Vec<FleetDelegate>,
    /// The known invitations.
    pub invitations: Vec<InvitationStatus>,
    /// The removed members.
    pub removals: Vec<FleetRemoval>,
}

/// A key that can invite and remove members and set the policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetDelegate {
    /// The name by which it can be revoked.
    pub name: Name,
    /// Its public key.
    pub key: PublicKey,
}

/// An invitation and its current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationStatus {
    /// The invitation's limits.
    #[serde(flatten)]
    pub invitation: Invitation,
    /// Whether it was revoked.
    pub revoked: bool,
    /// How many agents have used it; `null` unless this agent has counted any.
    pub used: Option<u32>,
}

/// The request body of `POST /v1/fleets/invite`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
pub struct FullInvited {
    /// The token and the invitation's limits.
    #[serde(flatten)]
    pub invited: Invited,
    /// Whether `expires` only ends joining, and confirmed members stay until they are removed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lasting: bool,
    /// The relays that this invitation has added to the fleet's list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added_relays: Vec<RelayRef>,
}

/// The request body of `POST /v1/fleets/apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FullApplyUpdate {
    /// Changes that were signed elsewhere.
    pub update: String,
    /// Whether to apply them even if that undoes something; see `POST /v1/fleets/check`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub force: bool,
}

/// The response to `GET /v1/fleets/members`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FullFleetMembers {
    /// The schema tag, `homing.fleet_members/v1`.
    pub schema: Schema<FleetMembers>,
    /// The fleet's name.
    pub fleet: Name,
    /// The members that this agent knows, including those that are away or have dropped out, ordered by name.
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
    pub confirmer: Option<PublicKey>,
    /// The key that signed its invitation, if known. Revoking that delegate ends the membership.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inviter: Option<PublicKey>,
    /// Whether it is online but takes no new calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
}

impl FullFleetMember {
    /// Returns whether it was not confirmed within its join window. An extension brings it back.
    #[must_use]
    pub fn has_dropped_out(&self) -> bool {
        self.confirmed == Some(false) && self.membership.renewable_until <= crate::Stamp::now()
    }
}

impl std::ops::Deref for FullFleetMember {
    type Target = FleetMember;

    fn deref(&self) -> &FleetMember {
        &self.member
    }
}

/// The response to `GET /v1/fleets/details`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FullFleetDetails {
    /// The schema tag, `homing.fleet_details/v1`.
    pub schema: Schema<FleetDetails>,
    /// The fleet's name.
    pub name: Name,
    /// The fleet's permanent ID.
    pub id: String,
    /// The current fleet key, which differs from the ID after a rotation.
    pub key: PublicKey,
    /// The signed list of relays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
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

/// A key that can invite and remove members and set the policy, or only confirm or invite members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullFleetDelegate {
    /// Its name and key.
    #[serde(flatten)]
    pub delegate: FleetDelegate,
    /// Whether it can only confirm members.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub confirm_only: bool,
    /// The tags that its members may have, if it is limited; `*` stands for all. A key with tags
    /// but without `confirm_only` can only invite.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

/// An invitation and its current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

described! {
    Invited => "homing.fleet_invitation/v1",
    FleetMembers => "homing.fleet_members/v1",
    FleetDetails => "homing.fleet_details/v1",
    FullInvited => "homing.fleet_invitation/v1",
    FullFleetMembers => "homing.fleet_members/v1",
    FullFleetDetails => "homing.fleet_details/v1",
}

/// The request body of `POST /v1/fleets/revoke`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeInvitation {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The invitation's ID or token, or a delegate's name.
    pub invitation: String,
}
