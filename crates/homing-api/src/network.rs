//! Types for the diagnostics of `netcheck` and `doctor`.

use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};

/// Measured properties of a node's network; `null` means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkFacts {
    /// Whether outbound UDP works over IPv4.
    pub udp_v4: Option<bool>,
    /// Whether outbound UDP works over IPv6.
    pub udp_v6: Option<bool>,
    /// Whether the NAT is symmetric, using a different public port for each destination.
    pub mapping_varies: Option<bool>,
}

/// The TCP connections that carry the busy streams with one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Lanes {
    /// The number of lanes that are open now.
    pub open: usize,
    /// Why the latest lane was given up: `unconnected`, `broken` or `slow`.
    pub fault: Option<String>,
    /// The human-readable form of `fault`.
    pub fault_text: Option<String>,
}

impl Lanes {
    /// Returns whether no lane is open and none has failed.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.open == 0 && self.fault.is_none()
    }
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The check passed.
    Ok,
    /// The feature works, with a limitation.
    Warn,
    /// The check failed.
    Fail,
}

/// A diagnostic check and its result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Check {
    /// A stable identifier, such as `identity`, `clock` or `relay`.
    pub name: String,
    /// The result of a check.
    pub outcome: Outcome,
    /// A description of the finding.
    pub detail: String,
    /// A suggested next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Check {
    /// Creates a check result without a hint.
    #[must_use]
    pub fn new(name: &str, outcome: Outcome, detail: impl Into<String>) -> Self {
        Self { name: name.to_owned(), outcome, detail: detail.into(), hint: None }
    }

    /// Adds a suggested next step.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// The response to `GET /v1/doctor`: the daemon's checks, to which the command line adds its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Doctor {
    /// The schema tag, `homing.doctor/v1`.
    pub schema: Schema<Doctor>,
    /// The checks, in dependency order.
    pub checks: Vec<Check>,
}

described! {
    Doctor => "homing.doctor/v1",
}
