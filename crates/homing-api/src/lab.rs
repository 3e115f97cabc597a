//! Types for running `homing lab plan` in the background.

use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/lab/plan`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// The number of concurrent agents, from 2 to 10,000,000.
    pub agents: u64,
    /// The median lifetime of an agent, at least a minute.
    pub lifetime_s: u64,
    /// The lifetime distribution; `null` means `exponential`.
    #[serde(default)]
    pub model: Option<String>,
    /// Whether a verifiable audit trail is required.
    #[serde(default)]
    pub audit: bool,
    /// Whether the agents share content.
    #[serde(default)]
    pub content: bool,
    /// Whether to avoid external services.
    #[serde(default)]
    pub self_contained: bool,
    /// The time after which no new trial starts, from 1 to 600 seconds; `null` means 90.
    #[serde(default)]
    pub budget_s: Option<u64>,
}

impl PlanRequest {
    /// Returns the equivalent arguments of `homing lab plan`.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments =
            vec![format!("--agents={}", self.agents), format!("--lifetime={}s", self.lifetime_s)];
        arguments.extend(self.model.iter().map(|model| format!("--model={model}")));
        arguments.extend(self.budget_s.map(|budget| format!("--budget={budget}s")));
        arguments.extend(self.audit.then(|| "--audit".to_owned()));
        arguments.extend(self.content.then(|| "--content".to_owned()));
        arguments.extend(self.self_contained.then(|| "--self-contained".to_owned()));
        arguments
    }
}

/// The latest plan. It is still running if it has neither a `report` nor an `error`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlanRun {
    /// The schema tag, `homing.lab_run/v1`.
    pub schema: Schema<PlanRun>,
    /// The fleet that is being planned.
    pub request: PlanRequest,
    /// When the simulations started.
    pub started: Stamp,
    /// The output of `homing lab plan --json`.
    pub report: Option<serde_json::Value>,
    /// Why the plan failed.
    pub error: Option<ApiError>,
}

described!(PlanRun => "homing.lab_run/v1");
