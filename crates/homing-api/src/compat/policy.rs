//! The twins of a fleet's policy and of its tests.

use homing_base::Service;
use serde::{Deserialize, Serialize};

use crate::fleets::{FleetPolicy, PolicyRule, PolicyVerdict, TestPolicy};
use crate::schema::described;
use crate::trust::RequestLimits;

/// A [`FleetPolicy`] with the limits of each rule, as the daemon sends it.
pub type FullFleetPolicy = FleetPolicy<FullPolicyRule>;

impl From<FullFleetPolicy> for FleetPolicy {
    fn from(FleetPolicy { schema, fleet, version, default, rules, text }: FullFleetPolicy) -> Self {
        let rules = rules.into_iter().map(|full| full.rule).collect();
        Self { schema, fleet, version, default, rules, text }
    }
}

/// A rule of a fleet's policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PolicyRule"))]
#[non_exhaustive]
pub struct FullPolicyRule {
    /// The callers, targets, services and action.
    #[serde(flatten)]
    pub rule: PolicyRule,
    /// The requests that it applies to, and their rate.
    #[serde(flatten)]
    pub limits: RequestLimits,
    /// The services that it names besides `*`, where `services` is `null`. A rule allows `tun` and
    /// the consoles only if it names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub also_services: Vec<Service>,
}

impl FullPolicyRule {
    /// Adds its limits to a rule.
    #[must_use]
    pub fn new(rule: PolicyRule, limits: RequestLimits) -> Self {
        Self { rule, limits, also_services: Vec::new() }
    }
}

impl std::ops::Deref for FullPolicyRule {
    type Target = PolicyRule;

    fn deref(&self) -> &PolicyRule {
        &self.rule
    }
}

/// The request body of `POST /v1/fleets/policy/test`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TestPolicy"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullTestPolicy {
    /// The caller, target and service.
    #[serde(flatten)]
    pub test: TestPolicy,
    /// The MCP tool to test a call of, in place of the whole service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The method of the HTTP request to test; `GET` if only a path is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The path of the HTTP request to test; `/` if only a method is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

impl From<TestPolicy> for FullTestPolicy {
    fn from(test: TestPolicy) -> Self {
        Self { test, tool: None, method: None, path: None }
    }
}

/// Whether one member may use a service of another, and why.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PolicyVerdict"))]
#[non_exhaustive]
pub struct ExplainedVerdict {
    /// The verdict.
    #[serde(flatten)]
    pub verdict: PolicyVerdict,
    /// What decided: `rule`, `default`, `sensitive`, `built_in`, `not_usable`, `not_offered`,
    /// `unknown_requirement`, `second_requirement`, `bypasses_limits`, or `trust` between the two
    /// members. Older daemons omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_by: Option<String>,
}

impl ExplainedVerdict {
    /// Adds what decided to a verdict.
    #[must_use]
    pub fn new(verdict: PolicyVerdict, decided_by: &str) -> Self {
        Self { verdict, decided_by: Some(decided_by.to_owned()) }
    }
}

described! {
    FullFleetPolicy => "homing.fleet_policy/v1",
    ExplainedVerdict => "homing.fleet_verdict/v1",
}
