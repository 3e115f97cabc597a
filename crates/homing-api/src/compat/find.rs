//! The twins of a search and its result.

use homing_base::{Name, Service};
use serde::{Deserialize, Serialize};

use crate::find::{Asked, FindRequest, Found, FoundAgent};
use crate::schema::{Schema, described};

/// The request body of `POST /v1/find`. All fields are optional; without a query, only the filters
/// apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FindRequest"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullFindRequest {
    /// The words and the other filters.
    #[serde(flatten)]
    pub search: FindRequest,
    /// Services that must all be offered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
}

impl From<FindRequest> for FullFindRequest {
    fn from(search: FindRequest) -> Self {
        Self { search, services: Vec::new() }
    }
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Found"))]
#[non_exhaustive]
pub struct FullFound {
    /// The schema tag, `homing.found/v1`.
    pub schema: Schema<Found>,
    /// The matches, best first; each record was verified locally.
    pub hits: Vec<FullFoundAgent>,
    /// Whether a registry, a fleet or a member failed to respond in time.
    pub partial: bool,
    /// The registries that were queried, and the fleets and members that did not answer.
    pub asked: Vec<Asked>,
}

impl From<FullFound> for Found {
    fn from(FullFound { schema, hits, partial, asked }: FullFound) -> Self {
        Self { schema, hits: hits.into_iter().map(|hit| hit.agent).collect(), partial, asked }
    }
}

/// An agent that matched a search.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FoundAgent"))]
#[non_exhaustive]
pub struct FullFoundAgent {
    /// The agent and how well it matched.
    #[serde(flatten)]
    pub agent: FoundAgent,
    /// The fleet that it shares with this agent. Its `name` is then the one that it holds there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub fleet: Option<Name>,
    /// The services in its record, without those that a fleet's policy denies to this agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
}

impl From<FoundAgent> for FullFoundAgent {
    fn from(agent: FoundAgent) -> Self {
        Self { agent, fleet: None, services: Vec::new() }
    }
}

described!(FullFound => "homing.found/v1");
