//! A fleet's access policy, and the tests of it.

use homing_types::{Name, Service};
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};
use crate::trust::RequestLimits;

/// The response to `GET /v1/fleets/policy`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetPolicy {
    /// The schema tag, `homing.fleet_policy/v1`.
    pub schema: Schema<FleetPolicy>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The policy's version, which rises with each change.
    pub version: u64,
    /// What happens if no rule matches: `allow` or `deny`.
    pub default: String,
    /// The rules, in order.
    pub rules: Vec<PolicyRule>,
    /// The policy as TOML.
    pub text: String,
    /// Identifies this policy. A request that names it replaces no other.
    #[serde(default)]
    pub basis: String,
}

/// A rule of a fleet's policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyRule {
    /// Its position, counted from 1.
    pub number: u32,
    /// `allow` or `deny`.
    pub action: String,
    /// The callers: `*`, `tag:TAG`, names, patterns or node IDs. Groups are spelled out.
    pub from: Vec<String>,
    /// The members being called, in the same form.
    pub to: Vec<String>,
    /// The services, ports and port ranges covered; `null` means all.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// The attestation that callers must present, if any.
    pub require: Option<String>,
    /// The requests that it applies to, and their rate.
    #[serde(flatten)]
    pub limits: RequestLimits,
    /// The services that it names besides `*`, where `services` is `null`. A rule allows `tun` and
    /// the consoles only if it names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub also_services: Vec<Service>,
}

/// The request body of `POST /v1/fleets/policy/test`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TestPolicy {
    /// The fleet's name or ID.
    #[serde(default)]
    pub fleet: Option<String>,
    /// The caller: a member's name, address or node ID, or `tag:TAG`.
    pub from: String,
    /// The member being called, in the same form.
    pub to: String,
    /// The service or port.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// A draft policy to test instead of the fleet's, as TOML.
    #[serde(default)]
    pub policy: Option<String>,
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

/// Whether one member may use a service of another, and why.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyVerdict {
    /// The schema tag, `homing.fleet_verdict/v1`.
    pub schema: Schema<PolicyVerdict>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// The caller, as given.
    pub from: String,
    /// The member being called, as given.
    pub to: String,
    /// The service or port.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// Whether access is allowed.
    pub allowed: bool,
    /// The deciding rule; `null` if the default or a limit outside the policy decided.
    pub rule: Option<PolicyRule>,
    /// A one-line explanation.
    pub reason: String,
    /// What decided: `rule`, `default`, `sensitive`, `built_in`, `not_usable`, `not_offered`,
    /// `unknown_requirement`, `second_requirement`, `bypasses_limits`, or `trust` between the two
    /// members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_by: Option<String>,
}

described! {
    FleetPolicy => "homing.fleet_policy/v1",
    PolicyVerdict => "homing.fleet_verdict/v1",
}
