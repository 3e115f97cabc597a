//! Draining: the agent takes no new streams and lets running requests finish.

use std::time::Duration;

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};

/// The longest grace period, which is as long as a model may think.
pub const GRACE_MAX: Duration = Duration::from_secs(600);

/// The body of `POST /v1/drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DrainRequest {
    /// How long to wait for running requests, at most 600,000 ms; defaults to `drain.grace`.
    pub grace_ms: Option<u64>,
    /// Whether to take new streams again instead of draining.
    pub cancel: bool,
    /// Whether to stop the daemon afterwards, which cuts the requests that are still running.
    pub stop: bool,
}

impl DrainRequest {
    /// Builds a request to drain and stay up.
    #[must_use]
    pub fn new(grace: Option<Duration>) -> Self {
        let grace_ms = grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        Self { grace_ms, ..Self::default() }
    }

    /// Builds a request to drain and then stop.
    #[must_use]
    pub fn and_stop(grace: Option<Duration>) -> Self {
        Self { stop: true, ..Self::new(grace) }
    }

    /// Builds a request to take new streams again.
    #[must_use]
    pub fn cancellation() -> Self {
        Self { cancel: true, ..Self::default() }
    }
}

/// The response to `GET /v1/drain` and `POST /v1/drain`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainStatus {
    /// The schema tag, `homing.drain/v1`.
    pub schema: Schema<DrainStatus>,
    /// Whether the agent refuses new streams to its services.
    pub draining: bool,
    /// Whether the request changed anything.
    pub changed: bool,
    /// The requests, questions and tasks that a drain is still waiting for.
    pub running: u64,
    /// The unfinished tasks and questions that it does not wait for, because their callers are idle.
    #[serde(default)]
    pub unattended: u64,
    /// The requests, questions and tasks that were cut when the daemon stopped.
    pub cut: u64,
    /// The configured grace period, `drain.grace`.
    pub grace_ms: u64,
    /// Up to 100 pieces of the work that is unfinished or was cut.
    #[serde(default)]
    pub work: Vec<Work>,
    /// The open connections without a running request that a stop closes, such as a database's.
    #[serde(default)]
    pub idle: u64,
    /// Up to 100 of them.
    #[serde(default)]
    pub idle_connections: Vec<Work>,
    /// The messages that were left in the outbox when the daemon stopped.
    #[serde(default)]
    pub undelivered: u64,
    /// Up to 100 of their recipients.
    #[serde(default)]
    pub undelivered_to: Vec<PeerSummary>,
}

/// A request, question or task that a stop cuts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Work {
    /// What it is: `request`, `question`, `task`, `stream` if its bytes are not read, or an idle
    /// `connection`.
    pub kind: String,
    /// Whether this agent is the caller.
    pub outgoing: bool,
    /// The other side's node ID, if it is known.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub peer: Option<NodeId>,
    /// The other side's alias or name.
    pub peer_name: Option<String>,
    /// The service that was called, if it is known.
    pub service: Option<String>,
    /// The MCP or A2A method that began it.
    pub method: Option<String>,
    /// The tool that was called.
    pub tool: Option<String>,
    /// The task's ID.
    pub task: Option<String>,
    /// Whether its caller has stopped polling or answering, so that a drain does not wait for it.
    pub unattended: bool,
}

described! {
    DrainStatus => "homing.drain/v1",
}
