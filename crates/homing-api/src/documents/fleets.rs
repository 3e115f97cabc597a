//! A fleet's invitations, members and details.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use homing_types::fleet::ADMIN_TAG;
use homing_types::fleet::limits::CREATOR_LIFETIME;
use homing_types::{Address, Name, NodeId, PublicKey, RelayRef, Service};
use serde::{Deserialize, Serialize};

use crate::fleet_admin::LedgerUsage;
use crate::fleets::{FleetRemoval, Invitation, Membership};
use crate::peers::Path;
use crate::plan::{Apply, Plan};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/fleets/invite`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub may_use: Option<Vec<Service>>,
    /// The only services that new members may offer; `null` leaves that to the policy.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub may_offer: Option<Vec<Service>>,
    /// How long a membership lasts between renewals.
    pub membership_lifetime_s: Option<u64>,
    /// The public key of the member that counts the uses; defaults to this agent.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub counter: Option<PublicKey>,
    /// The relays for new members; defaults to this agent's.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub relays: Vec<RelayRef>,
    /// Tickets of agents to join through; defaults to this agent's if there is no relay.
    pub peers: Vec<String>,
    /// How long agents can join, after which they stay until they are removed; defaults to 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window_s: Option<u64>,
    /// Whether the token admits agents until it is closed or revoked.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub never_expires: bool,
    /// A name for the invitation. A request with the same label and terms returns the same token;
    /// with other terms, it closes the earlier invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub label: Option<Name>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// A new invitation and its token.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Invited {
    /// The schema tag, `homing.fleet_invitation/v1`.
    pub schema: Schema<Invited>,
    /// The secret to pass to `homing up --join`. It is not stored. It is empty in a dry run, unless
    /// the invitation exists.
    pub token: String,
    /// Whether this request changed anything.
    #[serde(default)]
    pub changed: bool,
    /// The invitation's limits.
    #[serde(flatten)]
    pub invitation: Invitation,
    /// Whether `expires` only ends joining, and confirmed members stay until they are removed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lasting: bool,
    /// The relays that this invitation has added to the fleet's list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub added_relays: Vec<RelayRef>,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

impl std::fmt::Debug for Invited {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Invited").field("invitation", &self.invitation).finish_non_exhaustive()
    }
}

/// The request body of `POST /v1/fleets/apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyUpdate {
    /// Changes that were signed elsewhere.
    pub update: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The response to `GET /v1/fleets/members`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetMembers {
    /// The schema tag, `homing.fleet_members/v1`.
    pub schema: Schema<FleetMembers>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The members that this agent knows, including those that are away or have dropped out, ordered by name.
    pub members: Vec<FleetMember>,
    /// Whether a node that knows all members contributed to the list, and none of it was cut off.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub complete: bool,
}

/// A member of a fleet, from this agent's view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetMember {
    /// Its node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// Its address.
    #[cfg_attr(test, schemars(with = "String"))]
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
    /// Whether its address has been retired, so that it cannot return.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub retired: bool,
}

impl FleetMember {
    /// Returns whether it was not confirmed within its join window. An extension brings it back.
    #[must_use]
    pub fn has_dropped_out(&self) -> bool {
        self.confirmed == Some(false) && self.membership.renewable_until <= crate::Stamp::now()
    }
}

/// The response to `GET /v1/fleets/details`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetDetails {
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
    pub delegates: Vec<FleetDelegate>,
    /// The known invitations.
    pub invitations: Vec<InvitationStatus>,
    /// The number of known members of each invitation that compaction has dropped, by its ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_invitations: BTreeMap<String, u32>,
    /// The removed members, except those that compaction has folded.
    pub removals: Vec<FleetRemoval>,
    /// How full the fleet's ledger is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<LedgerUsage>,
}

/// The request body of `POST /v1/fleets/revoke`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RevokeInvitation {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The invitation's ID, label or token, or the name of a delegate or a trusted relay.
    pub invitation: String,
    /// Declares a trusted relay's key stolen, so that of the members which it confirmed only the
    /// listed ones stay. Anything else is always revoked as if it were stolen.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub stolen: bool,
    /// Keeps the members that a delegate has invited. Its tokens admit nobody else.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub keep_members: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// A key that can invite and remove members and set the policy, or only confirm or invite members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetDelegate {
    /// The name by which it can be revoked.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// Its public key.
    #[cfg_attr(test, schemars(with = "String"))]
    pub key: PublicKey,
    /// Whether it can only confirm members.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub confirm_only: bool,
    /// The tags that its members may have, if it is limited; `*` stands for all. A key with tags
    /// but without `confirm_only` can only invite.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

impl FleetDelegate {
    /// Returns whether it is the key of a trusted relay.
    #[must_use]
    pub fn is_relay(&self) -> bool {
        self.confirm_only && self.tags == ["*"]
    }
}

/// An invitation and its current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InvitationStatus {
    /// The invitation's limits.
    #[serde(flatten)]
    pub invitation: Invitation,
    /// Whether it was revoked.
    pub revoked: bool,
    /// How many agents have used it; `null` unless this agent has counted any.
    pub used: Option<u32>,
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

impl InvitationStatus {
    /// Returns the fleet's creator if this is the invitation that it joined with. The ledger does
    /// not mark that one, so it is known by its terms and by having admitted only the first member.
    #[must_use]
    pub fn creator<'m>(&self, members: &'m [FleetMember]) -> Option<&'m FleetMember> {
        const DAY: Duration = Duration::from_secs(86_400);
        let invitation = &self.invitation;
        let first = members.iter().min_by_key(|member| member.membership.since)?;
        let left = invitation.expires.0.since(first.membership.since.0);
        let is_own = first.membership.invitation.as_ref() == Some(&invitation.id)
            && self.members == Some(1)
            && invitation.tags == [ADMIN_TAG]
            && (CREATOR_LIFETIME.saturating_sub(DAY * 30)..CREATOR_LIFETIME + DAY).contains(&left);
        is_own.then_some(first)
    }
}

described! {
    Invited => "homing.fleet_invitation/v1",
    FleetMembers => "homing.fleet_members/v1",
    FleetDetails => "homing.fleet_details/v1",
}
