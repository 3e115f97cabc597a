//! Looking after a fleet's members: their names and tags, and who has signed what.

use homing_types::{Name, PublicKey};
use serde::{Deserialize, Serialize};

use crate::Stamp;
use crate::plan::Apply;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/fleets/assign`, which needs a name, tags or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AssignMember {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The member's name, address or node ID.
    pub member: String,
    /// Its new name.
    #[serde(default)]
    pub name: Option<String>,
    /// The tags that replace its present ones.
    #[serde(default)]
    pub tags: Option<Vec<String>>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The response to `GET /v1/fleets/memberships`: what a signer needs to confirm the members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetMemberships {
    /// The schema tag, `homing.fleet_memberships/v1`.
    pub schema: Schema<FleetMemberships>,
    /// Each member's signed membership, in unpadded base64url.
    pub memberships: Vec<String>,
    /// The signed confirmations that members do not use yet, in the same form.
    pub confirmations: Vec<String>,
    /// Whether a relay or another member contributed to the list, and none of it was cut off.
    pub complete: bool,
}

/// The response to `GET /v1/fleets/history`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetHistory {
    /// The schema tag, `homing.fleet_history/v1`.
    pub schema: Schema<FleetHistory>,
    /// The changes that the fleet still lists, and the policies that this key has seen; oldest first.
    pub changes: Vec<SignedChange>,
}

/// One change to a fleet, and the key that signed it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignedChange {
    /// When it was signed, by the signer's clock.
    pub at: Stamp,
    /// The key that signed it.
    #[cfg_attr(test, schemars(with = "String"))]
    pub key: PublicKey,
    /// The delegate that has or had this key; `null` for a fleet key, or if the name is not known.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub delegate: Option<Name>,
    /// Who signed it, for display: `fleet key`, `earlier fleet key` or a delegate.
    pub signer: String,
    /// What it did, such as `invited tag:worker (3a91c277e0)`.
    pub summary: String,
    /// The version, if it is a policy.
    pub policy_version: Option<u32>,
    /// That policy as TOML, which `POST /v1/fleets/policy` takes.
    pub policy: Option<String>,
}

impl SignedChange {
    /// Describes a change that is not a policy.
    #[must_use]
    pub fn new(at: Stamp, key: PublicKey, signer: String, summary: String) -> Self {
        Self { at, key, delegate: None, signer, summary, policy_version: None, policy: None }
    }
}

described! {
    FleetMemberships => "homing.fleet_memberships/v1",
    FleetHistory => "homing.fleet_history/v1",
}
