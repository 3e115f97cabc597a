//! The server behind an exposed service: its trial, its restart and its output.

use homing_types::{Service, ServiceProtocol};
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::exposures::{Mode, Target};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

impl Target {
    /// Returns whether a daemon tries this target as an MCP server without being asked to.
    #[must_use]
    pub fn is_tried(&self, name: &Service, mode: Mode, speaks: Option<ServiceProtocol>) -> bool {
        // A name alone does not say that a port or socket speaks HTTP.
        let is_named = name.as_str() == ServiceProtocol::Mcp.as_str()
            && matches!(self, Self::Command { .. } | Self::Url { .. });
        mode != Mode::Tcp && speaks.map_or(is_named, |it| it == ServiceProtocol::Mcp)
    }
}

/// The request body of `POST /v1/services/try`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// The service, which is taken for an MCP server.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Service,
    /// Whether the latest trial will do, such as the one that exposing or restarting has begun.
    #[serde(default)]
    pub reuse: bool,
}

/// What an MCP server did when it was asked for its tools.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceTrial {
    /// The schema tag, `homing.service_trial/v1`.
    pub schema: Schema<ServiceTrial>,
    /// The service.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Service,
    /// The names of its tools, if it has listed them.
    pub tools: Option<Vec<String>>,
    /// Why it has not. The code is `target_down` unless callers may fare better.
    pub error: Option<ApiError>,
    /// The last lines that it wrote, if it has failed.
    pub output: Vec<OutputLine>,
}

/// The request body of `POST /v1/services/restart`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestartServiceRequest {
    /// The service to restart.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Service,
}

/// The query of `GET /v1/services/output`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutputQuery {
    /// The service.
    pub service: Service,
    /// Only the lines with a higher number.
    pub after_line: Option<u64>,
}

/// The latest output of a service's processes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceOutput {
    /// The schema tag, `homing.service_output/v1`.
    pub schema: Schema<ServiceOutput>,
    /// The service.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Service,
    /// Up to 1,000 lines, oldest first.
    pub lines: Vec<OutputLine>,
}

/// One line of a server's output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutputLine {
    /// Grows with each line while the daemon runs, and may have gaps.
    pub number: u64,
    /// When it was recorded.
    pub at: Stamp,
    /// Where it comes from.
    pub source: OutputSource,
    /// Its first 1,024 bytes, without the service's secrets.
    pub text: String,
}

/// Where a line of output comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OutputSource {
    /// The server's standard error.
    Stderr,
    /// An MCP server's standard output, apart from its messages.
    Stdout,
    /// The daemon, which notes exits, trials and restarts.
    Homing,
}

impl std::fmt::Display for OutputSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Stderr => "stderr",
            Self::Stdout => "stdout",
            Self::Homing => "homing",
        })
    }
}

described! {
    ServiceTrial => "homing.service_trial/v1",
    ServiceOutput => "homing.service_output/v1",
}
