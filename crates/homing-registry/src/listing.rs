//! The searchable description derived from an agent's record and card.
//!
//! A listing is not signed itself, but all its inputs are. A registry that derives it differently
//! can change the description but not the identity.

mod derive;
pub(crate) mod services;

use homing_types::fleet::FleetId;
use serde::{Deserialize, Serialize};

/// The prefix of every [`fleet_tag`].
pub(crate) const FLEET_TAG_PREFIX: &str = "fleet-id:";

/// The hidden tag of a member's listing, and the prefix of each [`service_tag`]. No agent can claim
/// it, because listings drop control characters.
pub(crate) const PRIVATE_TAG: &str = "\u{1}";

/// Returns the hidden tag used to index records that offer a service.
pub(crate) fn service_tag(service: &str) -> String {
    format!("{PRIVATE_TAG}{service}")
}

/// Returns whether a tag exists only for the index.
pub(crate) fn is_hidden(tag: &str) -> bool {
    tag.starts_with(FLEET_TAG_PREFIX) || tag.starts_with(PRIVATE_TAG)
}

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

impl Listing {
    /// Marks the listing as that of a member of the registry's fleets.
    pub(crate) fn make_private(&mut self) {
        self.add_tag(PRIVATE_TAG.to_owned());
    }

    pub(crate) fn claims_fleet(&self) -> bool {
        self.tags.iter().any(|tag| tag.starts_with(FLEET_TAG_PREFIX))
    }

    pub(crate) fn is_private(&self) -> bool {
        self.tags.iter().any(|tag| tag == PRIVATE_TAG)
    }

    pub(crate) fn add_tag(&mut self, tag: String) {
        if !self.tags.contains(&tag) {
            self.tags.push(tag);
        }
    }
}
