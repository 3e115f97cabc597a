//! Every agent that this node knows: its peers, fleet members and the records it has received.

use homing_types::{Name, Service};
use serde::{Deserialize, Serialize};

use crate::events::Event;
use crate::peers::{Path, PeerSummary};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::trust::TrustState;

/// The query of `GET /v1/agents`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct AgentQuery {
    /// Part of a name, service, tag or fleet, or the beginning of an address or node ID.
    pub q: String,
    /// One of the fields of [`AgentCounts`], or `online` for trusted agents that are not away; the
    /// default is `all`.
    pub filter: Option<String>,
    /// Selects the members of the fleet with this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fleet: Option<String>,
    /// Selects the agents with this tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// `name`, `rtt` (slowest first) or `seen` (latest first); by default peers come first.
    pub sort: Option<String>,
    /// The number of matches to skip.
    pub offset: usize,
    /// The maximum number of agents, from 1 to 10,000; the default is 100.
    pub limit: Option<usize>,
}

/// The response to `GET /v1/agents`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AgentList {
    /// The schema tag, `homing.agents/v1`.
    pub schema: Schema<AgentList>,
    /// The number of agents that match the search and the filter.
    pub total: usize,
    /// The number of agents that match the search, for each filter.
    pub counts: AgentCounts,
    /// The requested page.
    pub agents: Vec<KnownAgent>,
}

/// The number of agents that each filter selects.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AgentCounts {
    /// All agents.
    pub all: usize,
    /// Agents with a direct path.
    pub direct: usize,
    /// Agents reached through a relay.
    pub relayed: usize,
    /// Trusted peers and fleet members that are not online.
    pub away: usize,
    /// Agents without mutual trust.
    pub untrusted: usize,
    /// Agents that run an older version than this one.
    pub outdated: usize,
}

/// One agent in the list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KnownAgent {
    /// The identity of the agent.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// How packets reach it; `null` if this agent does not keep a link to it.
    pub path: Option<Path>,
    /// Whether it is connected to this agent or, for a fleet member, reported to be online.
    pub online: bool,
    /// The measured round-trip time.
    pub rtt_ms: Option<f64>,
    /// The state of trust, which is mutual between members of a fleet.
    pub trust: TrustState,
    /// The fleets that it shares with this agent.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub fleets: Vec<Name>,
    /// The services in its record.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
    /// The tags in its record and its memberships.
    pub tags: Vec<String>,
    /// The program version that it reported.
    pub software: Option<String>,
    /// Whether that version is older than this agent's.
    pub outdated: bool,
    /// When it was last heard from or, failing that, when it signed its record.
    pub last_seen: Option<Stamp>,
}

/// Returns whether an agent counts as trusted. An open request does not end a member's trust.
#[must_use]
pub fn is_trusted(trust: TrustState, is_member: bool) -> bool {
    let is_open = matches!(trust, TrustState::None | TrustState::Requested | TrustState::Pending);
    trust == TrustState::Mutual || (is_member && is_open)
}

/// The response to `GET /v1/history`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct History {
    /// The schema tag, `homing.history/v1`.
    pub schema: Schema<History>,
    /// Up to 1,024 changes of paths, locations and trust since the daemon started, oldest first.
    pub events: Vec<Event>,
}

described! {
    AgentList => "homing.agents/v1",
    History => "homing.history/v1",
}
