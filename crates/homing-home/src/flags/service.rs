//! The options of a service, as `expose`, `mcp expose`, `a2a expose` and declarations spell them.

use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::documents::{ExposeRequest, ServiceOptions};
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use homing_base::{Service, ServiceProtocol};

use super::RequireArgs;

#[allow(missing_docs, reason = "a doc comment would replace the command's summary")]
#[derive(Debug, Args)]
pub struct ServiceArgs {
    /// Accept only HTTP and add identity headers [default: detect the protocol]
    #[arg(long, conflicts_with = "tcp")]
    http: bool,
    /// Forward raw bytes without detecting HTTP
    #[arg(long)]
    tcp: bool,
    /// Leave Host and Origin as the peer sent them
    #[arg(long)]
    keep_host: bool,
    /// Add this file's `Name: value` lines to each request, so that callers need no API key
    #[arg(long, value_name = "FILE")]
    pub header_file: Option<PathBuf>,
    /// Run the command in this directory [default: the current one]
    #[arg(long, value_name = "DIR")]
    cwd: Option<PathBuf>,
    /// Let callers' MCP roots choose which folders of this host the server uses
    #[arg(long)]
    allow_roots: bool,
    /// Keep each caller with one replica, and report lost MCP sessions
    #[arg(long)]
    sticky: bool,
    /// Let `homing find --protocol` find the service: mcp or a2a
    #[arg(long, value_name = "PROTOCOL")]
    protocol: Option<ServiceProtocol>,
    /// Do not list the service to peers or in the agent record
    #[arg(long)]
    unlisted: bool,
    #[command(flatten)]
    require: RequireArgs,
}

impl ServiceArgs {
    /// Builds the request for a target. Relative paths start at `base`, and so does a command.
    pub fn request(
        &self,
        mut target: Target,
        name: Option<Service>,
        base: &Path,
    ) -> Result<ExposeRequest, ApiError> {
        if let Target::Command { cwd, .. } = &mut target {
            *cwd = Some(absolute(base, self.cwd.as_deref().unwrap_or(Path::new(""))));
        } else if self.cwd.is_some() {
            return Err(ApiError::new(Code::Usage, "--cwd needs a command").hint("omit --cwd"));
        }
        let options = ServiceOptions {
            mode: self.mode(),
            keep_host: self.keep_host,
            unlisted: self.unlisted,
            allow_roots: self.allow_roots,
            sticky: self.sticky,
            header_file: self.header_file.as_deref().map(|file| absolute(base, file)),
        };
        let require = self.require.for_request()?;
        Ok(ExposeRequest { target, name, options, protocol: self.protocol, require })
    }

    fn mode(&self) -> Mode {
        match (self.http, self.tcp) {
            (true, _) => Mode::Http,
            (_, true) => Mode::Tcp,
            _ => Mode::Auto,
        }
    }
}

/// Makes a path absolute. Links stay, because secret stores rotate a key by replacing one.
pub(crate) fn absolute(base: &Path, path: &Path) -> PathBuf {
    base.join(path).components().collect()
}
