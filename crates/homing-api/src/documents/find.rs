//! A search for agents and its result.

use homing_types::{Address, Name, NodeId, Service};
use serde::{Deserialize, Serialize};

use crate::find::Asked;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/find`. All fields are optional; without a query, only the filters
/// apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// Services that must all be offered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Found {
    /// The schema tag, `homing.found/v1`.
    pub schema: Schema<Found>,
    /// The matches, best first; each record was verified locally.
    pub hits: Vec<FoundAgent>,
    /// Whether a registry, a fleet or a member failed to respond in time.
    pub partial: bool,
    /// The registries that were queried, and the fleets and members that did not answer.
    pub asked: Vec<Asked>,
}

/// An agent that matched a search.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FoundAgent {
    /// Its node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// The address to pass to `handshake`, `connect` or `ping`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub address: Address,
    /// The name that the agent claims.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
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
    /// The fleet that it shares with this agent. Its `name` is then the one that it holds there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub fleet: Option<Name>,
    /// The services in its record, without those that a fleet's policy denies to this agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
}

described! {
    Found => "homing.found/v1",
}
