//! The twins that have a service's later options.

use std::path::PathBuf;

use homing_base::{Service, ServiceProtocol};
use serde::{Deserialize, Serialize};

use crate::exposures::{ExposeRequest, HeaderFileView, Services};
use crate::schema::described;

/// The request body of `POST /v1/services`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ExposeRequest"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullExposeRequest {
    /// The target, the name and the other options.
    #[serde(flatten)]
    pub exposure: ExposeRequest,
    /// Whether an MCP server receives its callers' roots, which it takes for folders of this host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_roots: bool,
    /// Whether each caller stays with one member of a tag, and is told when its session is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sticky: bool,
    /// What the service speaks, `mcp` or `a2a`, so that a search by protocol finds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub protocol: Option<ServiceProtocol>,
    /// The absolute path of a file with `Name: value` lines, which are added to each request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header_file: Option<PathBuf>,
}

impl FullExposeRequest {
    /// Adds the choice whether callers' roots reach the server.
    #[must_use]
    pub fn new(exposure: ExposeRequest, allow_roots: bool) -> Self {
        Self { exposure, allow_roots, sticky: false, protocol: None, header_file: None }
    }
}

impl From<ExposeRequest> for FullExposeRequest {
    fn from(exposure: ExposeRequest) -> Self {
        Self::new(exposure, false)
    }
}

/// The response to `GET /v1/services`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Services"))]
#[non_exhaustive]
pub struct FullServices {
    /// The services.
    #[serde(flatten)]
    pub list: Services,
    /// The services that receive their callers' MCP roots; absent if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub allow_roots: Vec<Service>,
    /// The services whose callers stay with one member; absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub sticky: Vec<Service>,
    /// The services that add secret headers; absent if the daemon is too old for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header_files: Option<Vec<HeaderFileView>>,
}

impl FullServices {
    /// Adds the names of the services that receive roots.
    #[must_use]
    pub fn new(list: Services, allow_roots: Vec<Service>) -> Self {
        Self { list, allow_roots, sticky: Vec::new(), header_files: None }
    }
}

described! {
    FullServices => "homing.services/v1",
}
