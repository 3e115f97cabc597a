//! Why a call does or does not work, step by step.

use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};

/// The body of `POST /v1/explain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    /// The caller's name, address or node ID.
    pub from: String,
    /// The agent that is called, or `tag:NAME`.
    pub to: String,
    /// The service's name or port.
    pub service: String,
    /// The MCP tool that is called.
    pub tool: Option<String>,
    /// The HTTP method.
    pub method: Option<String>,
    /// The HTTP path.
    pub path: Option<String>,
    /// The fleet in which names are looked up.
    pub fleet: Option<String>,
}

impl ExplainRequest {
    /// Asks about a service as a whole.
    #[must_use]
    pub fn new(from: &str, to: &str, service: &str) -> Self {
        let (from, to, service) = (from.to_owned(), to.to_owned(), service.to_owned());
        Self { from, to, service, ..Self::default() }
    }
}

/// The response to `POST /v1/explain`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Explanation {
    /// The schema tag, `homing.explanation/v1`.
    pub schema: Schema<Explanation>,
    /// Whether no step failed. Some may be unknown.
    pub works: bool,
    /// The steps, in the order in which a call takes them.
    pub steps: Vec<ExplainedStep>,
}

/// One thing that a call needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainedStep {
    /// `name`, `membership`, `rule`, `evidence`, `path`, `service` or `target`.
    pub step: String,
    /// Whether it holds.
    pub state: StepState,
    /// What was found.
    pub detail: String,
    /// What to do next.
    pub hint: Option<String>,
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    /// It was checked and holds.
    Ok,
    /// It was checked and does not hold.
    Failed,
    /// This agent cannot check it.
    Unknown,
}

described! {
    Explanation => "homing.explanation/v1",
}
