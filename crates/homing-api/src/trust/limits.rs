//! The tools, methods, paths and rate to which a grant or a rule limits calls.

use homing_base::Service;
use homing_base::permit::{CallLimits, CallRate, Filter, GrantLimits};
use serde::{Deserialize, Serialize};

/// Which requests a caller may make, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RequestLimits {
    /// The MCP tools; a `*` at the end stands for any rest. Absent for any request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<String>,
    /// The HTTP methods. Absent for any request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// The prefixes of HTTP paths. Absent for any request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The most calls in a second, minute or hour, such as `10/s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub rate: Option<CallRate>,
}

/// A grant's limits on the calls to one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ServiceLimits {
    /// The service or port.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The limits. Without any, the whole service is allowed.
    #[serde(flatten)]
    pub limits: RequestLimits,
}

impl ServiceLimits {
    /// Limits the calls to a service.
    #[must_use]
    pub fn new(service: Service, limits: CallLimits) -> Self {
        Self { service, limits: limits.into() }
    }

    /// Lists the limits of a grant.
    #[must_use]
    pub fn list(limits: &GrantLimits) -> Vec<Self> {
        limits.clone().into_iter().map(|(service, limits)| Self::new(service, limits)).collect()
    }

    /// Turns a list into the limits of a grant. The last entry for a service counts.
    #[must_use]
    pub fn by_service(list: &[Self]) -> GrantLimits {
        list.iter().map(|entry| (entry.service.clone(), entry.limits.clone().into())).collect()
    }
}

impl From<CallLimits> for RequestLimits {
    fn from(limits: CallLimits) -> Self {
        let Filter { tools, methods, paths, .. } = limits.filter;
        Self { tools, methods, paths, rate: limits.rate }
    }
}

impl From<RequestLimits> for CallLimits {
    fn from(RequestLimits { tools, methods, paths, rate }: RequestLimits) -> Self {
        Self::new(Filter::new(tools, methods, paths), rate)
    }
}
