//! The released views of `documents/exposures.rs`.

use std::path::PathBuf;

use homing_base::{Service, ServiceProtocol};
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::exposures::{HeaderFileView, Mode, Target};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::streams::Protocol;

/// The request body of `POST /v1/services`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExposeRequest {
    /// The local resource behind a service.
    pub target: Target,
    /// The service name; defaults to the target's port or file name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Service>,
    /// How traffic to the target is handled.
    #[serde(default)]
    pub mode: Mode,
    /// Whether `Host` and `Origin` are forwarded unchanged.
    #[serde(default)]
    pub keep_host: bool,
    /// Whether to omit the service from the agent record.
    #[serde(default)]
    pub unlisted: bool,
}

impl ExposeRequest {
    /// Creates a request with the default name and options.
    #[must_use]
    pub fn new(target: Target) -> Self {
        Self { target, name: None, mode: Mode::Auto, keep_host: false, unlisted: false }
    }

    /// Sets the service name.
    #[must_use]
    pub fn named(self, name: Service) -> Self {
        Self { name: Some(name), ..self }
    }
}

/// One exposed service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceView {
    /// The name that peers and `--allow` use.
    pub name: Service,
    /// The local resource behind a service.
    pub target: Target,
    /// How traffic to the target is handled.
    pub mode: Mode,
    /// The protocol announced to connecting peers.
    pub protocol: Protocol,
    /// Whether `Host` and `Origin` are forwarded unchanged.
    pub keep_host: bool,
    /// Whether the agent record lists the service; it lists at most 16.
    pub listed: bool,
    /// Whether the service persists across restarts.
    pub kept: bool,
    /// When the service was exposed.
    pub since: Stamp,
    /// Streams open now.
    pub streams: usize,
    /// Why the service is currently unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
}

/// The result of exposing a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Exposed {
    /// The schema tag, `homing.exposed/v1`.
    pub schema: Schema<Exposed>,
    /// Whether anything changed.
    pub changed: bool,
    /// The service.
    pub service: ServiceView,
}

/// The response to `GET /v1/services`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Services {
    /// The schema tag, `homing.services/v1`.
    pub schema: Schema<Services>,
    /// The services, sorted by name.
    pub services: Vec<ServiceView>,
}

/// The request body of `POST /v1/services`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[non_exhaustive]
pub struct FullServices {
    /// The services.
    #[serde(flatten)]
    pub list: Services,
    /// The services that receive their callers' MCP roots; absent if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_roots: Vec<Service>,
    /// The services whose callers stay with one member; absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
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
    Exposed => "homing.exposed/v1",
    Services => "homing.services/v1",
    FullServices => "homing.services/v1",
}
