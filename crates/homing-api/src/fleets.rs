//! Fleets: membership, invitations, removal and policy.
//!
//! In requests, `fleet` is a fleet's name or ID and can be omitted if the agent knows only one.
//! Operations that sign need the fleet key or a delegate key in the daemon's home directory.

use std::collections::BTreeMap;

use homing_types::{Name, NodeId, Service};
use serde::{Deserialize, Serialize};

use crate::plan::{Apply, Plan};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The response to `GET /v1/fleets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetList {
    /// The schema tag, `homing.fleets/v1`.
    pub schema: Schema<FleetList>,
    /// The fleets that this agent has joined or can sign for.
    #[cfg_attr(test, schemars(with = "Vec<crate::documents::JoinedFleet>"))]
    pub fleets: Vec<Fleet>,
}

/// The query of `GET /v1/fleets`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FleetQuery {
    /// Whether to leave the members uncounted, so that no relay is asked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub brief: bool,
}

impl FleetQuery {
    /// Asks only for what the agent knows itself.
    pub const BRIEF: Self = Self { brief: true };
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
    /// Whether this agent's membership will end with its token, unless a member that has the fleet's
    /// key or a delegate key comes online before then.
    pub needs_signer: bool,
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
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/fleets/leave`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LeaveFleet {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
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
    /// The name that its signer has given it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub label: Option<Name>,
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
    /// Whether its invitation stays open, so that its token can still admit new keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_invitation: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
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
    /// The invitation used by a removed member, if that can still admit new keys.
    pub invitation: Option<String>,
    /// Whether a running member has the change and is passing it on.
    pub published: bool,
    /// The number of other nodes that have confirmed the change so far.
    pub confirmed_by: u64,
    /// Everything that the fleet has signed; `POST /v1/fleets/apply` accepts it on any member.
    pub update: String,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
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

/// The request body of `POST /v1/fleets/policy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetPolicy {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The new policy, as TOML.
    pub policy: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

described! {
    FleetList => "homing.fleets/v1",
    Fleet => "homing.fleet/v1",
    FleetChange => "homing.fleet_change/v1",
    FleetLedgers => "homing.fleet_ledgers/v1",
}
