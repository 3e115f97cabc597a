//! The searchable description derived from an agent's record and card.
//!
//! A listing is not signed itself, but all its inputs are. A registry that derives it differently
//! can change the description but not the identity.

mod derive;

use homing_base::fleet::FleetId;
use serde::{Deserialize, Serialize};

/// The prefix of every [`fleet_tag`].
pub(crate) const FLEET_TAG_PREFIX: &str = "fleet-id:";

/// Returns the hidden tag used to index records that claim membership of a fleet.
#[must_use]
pub fn fleet_tag(fleet: FleetId) -> String {
    format!("{FLEET_TAG_PREFIX}{:.20}", fleet.to_string())
}

/// Agent or service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = KindView))]
#[serde(rename_all = "snake_case")]
pub enum EntityKind {
    /// An agent.
    #[default]
    Agent,
    /// A non-autonomous service.
    Service,
}

/// A skill from an agent card.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SkillView))]
pub struct Skill {
    /// The skill's ID.
    pub id: String,
    /// The human-readable name.
    pub name: String,
    /// A short description.
    pub description: String,
    /// Keywords for search.
    pub tags: Vec<String>,
}

/// The searchable description of an entity. Every field is bounded by [`crate::limits`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Listing {
    /// The display name, from the card or else the record.
    pub title: String,
    /// The beginning of the card's description.
    pub summary: String,
    /// A one-word category, or empty.
    pub category: String,
    /// Agent or service.
    pub kind: EntityKind,
    /// Unique lower-case tags from the record, then from the card.
    pub tags: Vec<String>,
    /// The skills from the card.
    pub skills: Vec<Skill>,
    /// Lower-case protocol names such as `a2a`, `mcp` or `grpc`.
    pub protocols: Vec<String>,
    /// The endpoint for clients that do not run a daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_url: Option<String>,
    /// The URL of its OpenAPI document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub openapi_url: Option<String>,
    /// Pricing, copied from the card.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pricing: Option<serde_json::Value>,
    /// The node ID of the verified owner, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}
