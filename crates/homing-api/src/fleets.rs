//! Fleets: membership, invitations, removal and policy.
//!
//! In requests, `fleet` is a fleet's name or ID and can be omitted if the agent knows only one.
//! Operations that sign need the fleet key or a delegate key in the daemon's home directory.

mod policy;

use std::collections::BTreeMap;

use homing_base::{Address, Name, NodeId, PublicKey, RelayRef, Service};
use serde::{Deserialize, Serialize};

pub use crate::compat::policy::{
    ExplainedVerdict, FullFleetPolicy, FullPolicyRule, FullTestPolicy,
};
pub use crate::compat::streams::StreamArrival;
use crate::peers::Path;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
pub use policy::{FleetPolicy, PolicyRule, PolicyVerdict, SetPolicy, TestPolicy};

/// The response to `GET /v1/fleets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetList {
    /// The schema tag, `homing.fleets/v1`.
    pub schema: Schema<FleetList>,
    /// The fleets that this agent has joined or can sign for.
    pub fleets: Vec<Fleet>,
}

/// A fleet and this agent's status in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Fleet {
    /// The schema tag, `homing.fleet/v1`.
    pub schema: Schema<Fleet>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// The fleet's permanent ID: 64 hex digits.
    pub id: String,
    /// `member`, `joining`, `expired`, `removed`, `replaced` or `not_member`.
    pub state: String,
    /// This agent's membership, if it has one.
    pub membership: Option<Membership>,
    /// Whether this home directory holds a key that can sign for the fleet.
    pub can_sign: bool,
    /// The number of known members. Only `GET /v1/fleets` includes the other members.
    pub members: u64,
    /// The version of the policy; `null` if none is known.
    pub policy_version: Option<u64>,
    /// Whether a member, relay or registry that follows the fleet is connected.
    pub connected: bool,
}

/// An agent's verified membership of a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Membership {
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The fleet's ID.
    pub fleet_id: String,
    /// The member's name within the fleet; it is reachable as `NAME.FLEET`.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub name: Option<Name>,
    /// The tags that the policy refers to.
    pub tags: Vec<String>,
    /// The only services that it may use; `null` leaves that to the policy.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub may_use: Option<Vec<Service>>,
    /// The only services that it may offer; `null` leaves that to the policy.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub may_offer: Option<Vec<Service>>,
    /// Whether the member disappears from lists soon after it stops.
    pub ephemeral: bool,
    /// The ID of the invitation that it joined with.
    pub invitation: Option<String>,
    /// When it joined.
    pub since: Stamp,
    /// When the membership expires unless it is renewed.
    pub expires: Stamp,
    /// When its invitation expires, which ends automatic renewal.
    pub renewable_until: Stamp,
}

impl Membership {
    /// Returns `NAME.FLEET` if the member has a name.
    #[must_use]
    pub fn full_name(&self) -> Option<String> {
        self.name.as_ref().map(|name| format!("{name}.{}", self.fleet))
    }

    /// Returns the environment variables that describe a caller's membership to a service's
    /// process. They are empty for a caller from outside the fleet.
    #[must_use]
    pub fn environment(membership: Option<&Self>) -> [(&'static str, String); 3] {
        [
            ("HOMING_PEER_FLEET", membership.map(|m| m.fleet.to_string())),
            ("HOMING_PEER_MEMBER", membership.and_then(Self::full_name)),
            ("HOMING_PEER_TAGS", membership.map(|m| m.tags.join(","))),
        ]
        .map(|(name, value)| (name, value.unwrap_or_default()))
    }
}

/// The request body of `POST /v1/fleets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateFleet {
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// The initial policy, as TOML; by default all members can reach each other.
    #[serde(default)]
    pub policy: Option<String>,
}

/// The request body of `POST /v1/fleets/join`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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

/// The request body of `POST /v1/fleets/leave`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LeaveFleet {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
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
    /// The members that this agent knows, ordered by name.
    pub members: Vec<FleetMember>,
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
}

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
}

/// A new invitation and its token.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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

/// The public part of an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Invitation {
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The ID by which it can be revoked.
    pub id: String,
    /// The tags that new members get.
    pub tags: Vec<String>,
    /// The name or pattern that is reserved for new members.
    pub name: Option<String>,
    /// When it expires.
    pub expires: Stamp,
    /// How many agents can join; `null` means any number.
    pub uses: Option<u32>,
    /// Whether all new members are ephemeral.
    pub ephemeral: bool,
}

/// The request body of `POST /v1/fleets/remove`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveMember {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The member's name, address or node ID.
    pub member: String,
}

/// The request body of `POST /v1/fleets/revoke`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RevokeInvitation {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The invitation's ID or token, or a delegate's name.
    pub invitation: String,
}

/// The result of a change to a fleet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetChange {
    /// The schema tag, `homing.fleet_change/v1`.
    pub schema: Schema<FleetChange>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// Whether this request changed anything.
    pub changed: bool,
    /// The known members that lost their membership.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub removed: Vec<NodeId>,
    /// The invitation used by a removed member; it can still admit new keys.
    pub invitation: Option<String>,
    /// Whether a running member has the change and is passing it on.
    pub published: bool,
    /// The number of other nodes that have confirmed the change so far.
    pub confirmed_by: u64,
    /// Everything that the fleet has signed; `POST /v1/fleets/apply` accepts it on any member.
    pub update: String,
}

/// The response to `GET /v1/fleets/export`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetLedgers {
    /// The schema tag, `homing.fleet_ledgers/v1`.
    pub schema: Schema<FleetLedgers>,
    /// One update per fleet, as `POST /v1/fleets/apply` accepts it.
    pub updates: Vec<String>,
    /// The uses that this agent has counted, by invitation ID.
    pub uses: BTreeMap<String, u32>,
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
    /// The other keys that can sign.
    pub delegates: Vec<FleetDelegate>,
    /// The known invitations.
    pub invitations: Vec<InvitationStatus>,
    /// The removed members.
    pub removals: Vec<FleetRemoval>,
}

/// A key that can invite and remove members and set the policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetDelegate {
    /// The name by which it can be revoked.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// Its public key.
    #[cfg_attr(test, schemars(with = "String"))]
    pub key: PublicKey,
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
}

/// The removal of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetRemoval {
    /// The former member.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// When it was removed.
    pub at: Stamp,
}

/// The request body of `POST /v1/fleets/apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyUpdate {
    /// Changes that were signed elsewhere.
    pub update: String,
}

described! {
    FleetList => "homing.fleets/v1",
    Fleet => "homing.fleet/v1",
    FleetMembers => "homing.fleet_members/v1",
    Invited => "homing.fleet_invitation/v1",
    FleetChange => "homing.fleet_change/v1",
    FleetLedgers => "homing.fleet_ledgers/v1",
    FleetDetails => "homing.fleet_details/v1",
}
