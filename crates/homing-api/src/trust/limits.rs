//! The tools, methods, paths and rate to which a grant or a rule limits calls.

use homing_types::Service;
use homing_types::permit::{CallLimits, CallRate, Filter, GrantLimits};
use serde::{Deserialize, Deserializer, Serialize};

/// Which requests a caller may make, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RequestLimits {
    /// The MCP tools; a `*` at the end stands for any rest. Absent for any request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<String>,
    /// The HTTP methods. Absent for any request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// The prefixes of HTTP paths, or exact paths after a `=`. Absent for any request.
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
pub struct ServiceLimits {
    /// The service or port.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The limits. Without any, the whole service is allowed.
    #[serde(flatten, deserialize_with = "without_empty_lists")]
    pub limits: RequestLimits,
}

/// Limits as a client wrote them, where an empty list differs from an absent one.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenLimits {
    #[serde(deserialize_with = "present")]
    tools: Option<Vec<String>>,
    #[serde(deserialize_with = "present")]
    methods: Option<Vec<String>>,
    #[serde(deserialize_with = "present")]
    paths: Option<Vec<String>>,
    rate: Option<CallRate>,
}

/// Refuses `null`, which some languages write for a list to which nothing was added.
fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<String>>, D::Error> {
    Vec::deserialize(input).map(Some)
}

/// Refuses an empty list, which seems to allow nothing and would allow everything.
fn without_empty_lists<'de, D: Deserializer<'de>>(input: D) -> Result<RequestLimits, D::Error> {
    let WrittenLimits { tools, methods, paths, rate } = WrittenLimits::deserialize(input)?;
    let lists = [("tools", &tools), ("methods", &methods), ("paths", &paths)];
    let empty = lists.iter().find(|(_, list)| list.as_ref().is_some_and(Vec::is_empty));
    // The Python SDK's model writes all three lists, and leaves the unused ones empty.
    let has_every_list = lists.iter().all(|(_, list)| list.is_some());
    if let Some((key, _)) = empty.filter(|_| !has_every_list) {
        return Err(serde::de::Error::custom(format!(
            "an empty list of {key} would allow all of them; leave out the service to deny it, \
             or `{key}` to allow all"
        )));
    }
    let [tools, methods, paths] = [tools, methods, paths].map(Option::unwrap_or_default);
    Ok(RequestLimits { tools, methods, paths, rate })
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
