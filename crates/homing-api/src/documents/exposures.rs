//! Exposed services and their options.

use std::collections::BTreeMap;
use std::ops::Not;
use std::path::PathBuf;

use homing_types::{Service, ServiceProtocol};
use serde::{Deserialize, Serialize};

use super::Share;
use crate::attestation::{ServiceRequirement, parse_requirement};
use crate::error::{ApiError, Code};
use crate::exposures::{HeaderFileView, Mode, Spender, Target};
use crate::plan::{Apply, Plan};
use crate::schema::{Schema, described};
use crate::shown::{self, HIDDEN, Reader};
use crate::stamp::Stamp;
use crate::streams::Protocol;

/// How a service is served, as its request, its row and `services.json` state it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ServiceOptions {
    /// How traffic to the target is handled.
    pub mode: Mode,
    /// Whether `Host` and `Origin` are forwarded unchanged.
    pub keep_host: bool,
    /// Whether to omit the service from the agent record.
    #[serde(skip_serializing_if = "Not::not")]
    pub unlisted: bool,
    /// Whether an MCP server receives its callers' roots, which it takes for folders of this host.
    #[serde(skip_serializing_if = "Not::not")]
    pub allow_roots: bool,
    /// Whether each caller stays with one member of a tag, and is told when its session is lost.
    #[serde(skip_serializing_if = "Not::not")]
    pub sticky: bool,
    /// Whether any member of a tag can answer for this MCP server, so that callers list them as one.
    #[serde(skip_serializing_if = "Not::not")]
    pub interchangeable: bool,
    /// Whether callers can list and use each other's MCP and A2A tasks and contexts.
    #[serde(skip_serializing_if = "Not::not")]
    pub shared_tasks: bool,
    /// Whether the server lists only the asking caller's tasks, so that a list may also show tasks
    /// from before a move.
    #[serde(skip_serializing_if = "Not::not")]
    pub scoped_task_lists: bool,
    /// The path and query of the server's A2A card, with which the well-known path is answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub card_path: Option<String>,
    /// A path of the server, such as `/healthz`. The service is down unless `GET` succeeds there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_path: Option<String>,
    /// The seconds after which either end closes a stream whose other host is silent, 2 to 120.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_timeout_s: Option<u32>,
    /// The absolute path of a file with `Name: value` lines, which are added to each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header_file: Option<PathBuf>,
    /// Whether those headers may go unencrypted to another host of the local network.
    #[serde(skip_serializing_if = "Not::not")]
    pub allow_plain_http: bool,
    /// A command's variables. It gets only a few of the daemon's. A row hides the values.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// The absolute paths of files with `NAME=VALUE` lines. Later files and `env` take precedence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env_files: Vec<PathBuf>,
    /// A command's `PATH`, in place of the daemon's. It counts as a variable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search_path: Option<String>,
    /// The names, paths or patterns that a directory hides, such as `drafts` or `*.log`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// The entry from which `homing mcp import` made the service, as `FILE#NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The variables and files that the owner has added to that entry's, which the next import keeps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub added_to_import: Vec<String>,
}

impl ServiceOptions {
    /// Returns whether a command has variables of its own.
    pub fn has_variables(&self) -> bool {
        !self.env.is_empty() || !self.env_files.is_empty() || self.search_path.is_some()
    }

    /// Returns the options without the values of the variables, or a key in a path.
    #[must_use]
    pub fn shown(&self) -> Self {
        let env = self.env.keys().map(|name| (name.clone(), HIDDEN.to_owned())).collect();
        let shown = |path: &String| {
            shown::url(&format!("http://host{path}"), Reader::Owner).replacen("http://host", "", 1)
        };
        let [card_path, health_path] =
            [&self.card_path, &self.health_path].map(|path| path.as_ref().map(shown));
        Self { env, card_path, health_path, ..self.clone() }
    }

    /// Describes the options that a list of services has no column for.
    pub fn notes(&self) -> Vec<String> {
        let notes = [
            self.allow_roots.then_some("receives its callers' MCP roots"),
            self.allow_plain_http.then_some("may send its headers unencrypted"),
            self.sticky.then_some("sticky: each caller stays with one replica"),
            self.interchangeable.then_some("interchangeable with its replicas"),
            self.shared_tasks.then_some("callers see each other's tasks"),
            self.scoped_task_lists.then_some("trusted to list only each caller's tasks"),
        ];
        let variables = self.variable_sources().map(|sources| format!("variables: {sources}"));
        let hidden =
            (!self.exclude.is_empty()).then(|| format!("excludes {}", self.exclude.join(", ")));
        let health = self.health_path.as_ref().map(|path| format!("health is checked at {path}"));
        let timeout = self.peer_timeout_s.map(|it| format!("awaits a silent peer for {it}s"));
        let valued = [variables, hidden, health, timeout].into_iter().flatten();
        notes.into_iter().flatten().map(str::to_owned).chain(valued).collect()
    }

    /// Names the variables and the env files, if there are any.
    pub fn variable_sources(&self) -> Option<String> {
        let files = self.env_files.iter().map(|file| format!("from {}", file.display()));
        let sources: Vec<_> = self.env.keys().cloned().chain(files).collect();
        (!sources.is_empty()).then(|| sources.join(", "))
    }
}

/// The request body of `POST /v1/services`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExposeRequest {
    /// The local resource behind a service.
    pub target: Target,
    /// The service name; defaults to the target's port or file name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub name: Option<Service>,
    /// How it is served.
    #[serde(flatten)]
    pub options: ServiceOptions,
    /// What the service speaks, `mcp` or `a2a`, so that a search by protocol finds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub protocol: Option<ServiceProtocol>,
    /// The evidence that callers must present. `null` keeps the requirement; `none` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// Whether it changes the service of that name, whose streams are closed. The options that it
    /// does not set stay as they are.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub replace: bool,
    /// The options to take away, such as `sticky`, or one item of a list, such as `env=API_KEY`. It
    /// implies `replace`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drop: Vec<String>,
    /// Whether it comes from `homing up --expose`, which states the whole service.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub from_flag: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl ExposeRequest {
    /// Creates a request with the default options.
    #[must_use]
    pub fn new(target: Target, name: Option<Service>) -> Self {
        Self {
            target,
            name,
            options: ServiceOptions::default(),
            protocol: None,
            require: None,
            replace: false,
            drop: Vec::new(),
            from_flag: false,
            apply: Apply::default(),
        }
    }

    /// Returns the given name, or else the target's.
    pub fn service(&self) -> Result<Service, ApiError> {
        self.name.clone().or_else(|| self.target.default_name()).ok_or_else(|| {
            ApiError::new(Code::Usage, format!("cannot derive a service name from {}", self.target))
                .hint("add --name SERVICE")
        })
    }

    /// Returns the requirement that replaces the service's present one, if any does.
    pub fn requirement(&self) -> Result<Option<ServiceRequirement>, ApiError> {
        let Some(text) = &self.require else { return Ok(None) };
        let wanted =
            ServiceRequirement { service: self.service()?, require: parse_requirement(text)? };
        wanted.check().map(|()| Some(wanted))
    }
}

/// How a service got into the list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ServiceSource {
    /// By `homing expose` or the local API.
    #[default]
    Saved,
    /// By the flag `--expose`.
    Flag,
    /// By `HOMING_EXPOSE`.
    Env,
    /// By `config.toml`.
    File,
    /// By a program, for as long as that runs.
    Held,
}

impl ServiceSource {
    /// Returns its name in JSON and in tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Saved => "saved",
            Self::Flag => "flag",
            Self::Env => "env",
            Self::File => "file",
            Self::Held => "held",
        }
    }

    /// Names the place of a setting with this source.
    pub fn place(self) -> &'static str {
        match self {
            Self::Env => "HOMING_EXPOSE",
            Self::File => "config.toml",
            Self::Saved | Self::Flag | Self::Held => "the daemon's command line",
        }
    }
}

/// One exposed service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceView {
    /// The name that peers and `--allow` use.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Service,
    /// The local resource behind a service, with `…` in place of whatever could be a secret.
    pub target: Target,
    /// How it is served.
    #[serde(flatten)]
    pub options: ServiceOptions,
    /// The protocol announced to connecting peers.
    pub protocol: Protocol,
    /// Whether the agent record lists the service; it lists at most 16.
    pub listed: bool,
    /// Whether the service persists across restarts.
    pub kept: bool,
    /// How it got into the list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<ServiceSource>,
    /// When the service was exposed.
    pub since: Stamp,
    /// Streams open now.
    pub streams: usize,
    /// Why the service is currently unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// The `protocol` that it was exposed with, `mcp` or `a2a`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub speaks: Option<ServiceProtocol>,
    /// The evidence that callers must present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// Its shares that are in force, and its unused lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<Share>,
}

/// The result of exposing a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Exposed {
    /// The schema tag, `homing.exposed/v1`.
    pub schema: Schema<Exposed>,
    /// Whether anything changed.
    pub changed: bool,
    /// What differs from the service that was replaced, such as `the target` or `--sticky`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<String>,
    /// Remarks for people on the secrets that a directory hides. It may hide more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<String>,
    /// The service.
    pub service: ServiceView,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

/// What exposing a service would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServicePreview {
    /// The schema tag, `homing.service_preview/v1`.
    pub schema: Schema<ServicePreview>,
    /// Whether the service is new, or has another target or other options than at present.
    pub changes: bool,
    /// Who could use it.
    pub callers: Vec<Spender>,
}

/// The response to `GET /v1/services`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Services {
    /// The schema tag, `homing.services/v1`.
    pub schema: Schema<Services>,
    /// The services, sorted by name.
    pub services: Vec<ServiceView>,
    /// The services that receive their callers' MCP roots; absent if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub allow_roots: Vec<Service>,
    /// The services whose callers stay with one member; absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub sticky: Vec<Service>,
    /// The services that add secret headers; absent in what an assistant is shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header_files: Option<Vec<HeaderFileView>>,
    /// The services that every start takes from a setting, each with the source of that setting.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, ServiceSource>"))]
    pub declared: BTreeMap<Service, ServiceSource>,
}

described! {
    Exposed => "homing.exposed/v1",
    ServicePreview => "homing.service_preview/v1",
    Services => "homing.services/v1",
}
