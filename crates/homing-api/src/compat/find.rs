//! The released views of `documents/find.rs`.

use homing_base::{Address, Name, NodeId, Service};
use serde::{Deserialize, Serialize};

use crate::find::Asked;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/find`. All fields are optional; without a query, only the filters
/// apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FindRequest {
    /// The search terms, at most 512 bytes.
    pub query: String,
    /// Tags that must all be present.
    pub tags: Vec<String>,
    /// Skills that must all be present.
    pub skills: Vec<String>,
    /// Protocols of which at least one must be supported, such as `mcp` or `a2a`.
    pub protocols: Vec<String>,
    /// The maximum number of results, from 1 to 100; defaults to 20.
    pub limit: Option<u32>,
    /// The timeout for registries, from 1 to 10,000 ms; defaults to 2,000.
    pub timeout_ms: Option<u64>,
}

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Found {
    /// The schema tag, `homing.found/v1`.
    pub schema: Schema<Found>,
    /// The matches, best first; each record was verified locally.
    pub hits: Vec<FoundAgent>,
    /// Whether a registry failed to respond in time.
    pub partial: bool,
    /// The registries that were queried.
    pub asked: Vec<Asked>,
}

/// An agent that matched a search.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FoundAgent {
    /// Its node ID.
    pub node_id: NodeId,
    /// The address to pass to `handshake`, `connect` or `ping`.
    pub address: Address,
    /// The name that the agent claims.
    pub name: Option<Name>,
    /// The display name from the agent's card.
    pub title: String,
    /// The beginning of its card's description.
    pub summary: String,
    /// The agent's search tags.
    pub tags: Vec<String>,
    /// Names of its skills.
    pub skills: Vec<String>,
    /// The protocols that the agent supports.
    pub protocols: Vec<String>,
    /// The relevance, from 0 to 1.
    pub score: f64,
    /// The matching terms, each as `word in field`.
    pub matched: Vec<String>,
    /// The source of the result: `local`, a node ID or a URL.
    pub origin: String,
    /// When the record expires.
    pub expires: Stamp,
}

/// The request body of `POST /v1/find`. All fields are optional; without a query, only the filters
/// apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullFindRequest {
    /// The words and the other filters.
    #[serde(flatten)]
    pub search: FindRequest,
    /// Services that must all be offered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Service>,
}

impl From<FindRequest> for FullFindRequest {
    fn from(search: FindRequest) -> Self {
        Self { search, services: Vec::new() }
    }
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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
#[non_exhaustive]
pub struct FullFoundAgent {
    /// The agent and how well it matched.
    #[serde(flatten)]
    pub agent: FoundAgent,
    /// The fleet that it shares with this agent. Its `name` is then the one that it holds there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<Name>,
    /// The services in its record, without those that a fleet's policy denies to this agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Service>,
}

impl From<FoundAgent> for FullFoundAgent {
    fn from(agent: FoundAgent) -> Self {
        Self { agent, fleet: None, services: Vec::new() }
    }
}

described! {
    Found => "homing.found/v1",
    FullFound => "homing.found/v1",
}
