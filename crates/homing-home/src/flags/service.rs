//! The options of a service, as `expose`, `mcp expose`, `a2a expose` and declarations spell them.

use std::path::{Component, Path, PathBuf};

use clap::Args;
use homing_api::documents::{ExposeRequest, ServiceOptions};
use homing_api::exposures::{Mode, Target};
use homing_api::shown::HIDDEN;
use homing_api::{ApiError, Code};
use homing_os::{env_file, text_file};
use homing_types::time::parse_duration;
use homing_types::{Service, ServiceProtocol};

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
    /// Let those headers go unencrypted to another host of the local network
    #[arg(long, requires = "header_file")]
    allow_plain_http: bool,
    /// Give the command a variable, and few others; NAME alone takes this shell's value
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Give the command this file's NAME=VALUE lines, read whenever it starts
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Run the command in this directory [default: the current one]
    #[arg(long, value_name = "DIR")]
    cwd: Option<PathBuf>,
    /// Hide this name, path or pattern in a directory, such as '*.log'; repeatable
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Let callers' MCP roots choose which folders of this host the server uses
    #[arg(long)]
    allow_roots: bool,
    /// Keep each caller with one replica, and report lost MCP sessions
    #[arg(long)]
    sticky: bool,
    /// Offer this MCP server and its replicas as one, because they work on the same data
    #[arg(long)]
    interchangeable: bool,
    /// Let callers list and use each other's A2A and MCP tasks
    #[arg(long)]
    shared_tasks: bool,
    /// Trust the server to list only each caller's own tasks, so that lists outlast a move
    #[arg(long, conflicts_with = "shared_tasks")]
    scoped_task_lists: bool,
    /// Answer /.well-known/agent-card.json with the A2A card at this path of the server
    #[arg(long, value_name = "PATH")]
    card_path: Option<String>,
    /// Count the service as down unless GET succeeds at this path of the server
    #[arg(long, value_name = "PATH")]
    health_path: Option<String>,
    /// Close a connection once the other host has been silent for this long, 2s to 2m [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    peer_timeout: Option<u32>,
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
            *cwd = Some(resolved(base, self.cwd.as_deref().unwrap_or(Path::new(""))));
        } else if self.cwd.is_some() {
            return Err(ApiError::new(Code::Usage, "--cwd needs a command").hint("omit --cwd"));
        }

        let options = ServiceOptions {
            mode: self.mode(),
            keep_host: self.keep_host,
            unlisted: self.unlisted,
            allow_roots: self.allow_roots,
            sticky: self.sticky,
            interchangeable: self.interchangeable,
            shared_tasks: self.shared_tasks,
            scoped_task_lists: self.scoped_task_lists,
            card_path: self.card_path.clone(),
            health_path: self.health_path.clone(),
            peer_timeout_s: self.peer_timeout,
            header_file: self.header_file.as_deref().map(|file| absolute(base, file)),
            env: self.env.iter().map(|it| variable(it)).collect::<Result<_, _>>()?,
            env_files: self
                .env_file
                .iter()
                .map(|it| env_file(base, it))
                .collect::<Result<_, _>>()?,
            search_path: self.search_path(),
            allow_plain_http: self.allow_plain_http,
            imported_from: None,
            added_to_import: Vec::new(),
            exclude: self.exclude.clone(),
        };

        let require = self.require.for_request()?;
        let plain = ExposeRequest::new(target, name);
        Ok(ExposeRequest { options, protocol: self.protocol, require, ..plain })
    }

    fn search_path(&self) -> Option<String> {
        let has_variables = !self.env.is_empty() || !self.env_file.is_empty();
        std::env::var("PATH").ok().filter(|_| has_variables)
    }

    fn mode(&self) -> Mode {
        match (self.http, self.tcp) {
            (true, _) => Mode::Http,
            (_, true) => Mode::Tcp,
            _ => Mode::Auto,
        }
    }
}

fn seconds(text: &str) -> Result<u32, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    Ok(duration.as_secs().try_into().unwrap_or(u32::MAX))
}

/// Reads `NAME=VALUE`, or takes the value of `NAME` from this process.
fn variable(text: &str) -> Result<(String, String), ApiError> {
    let of_shell = || Some((text, std::env::var(text).ok().filter(|it| !it.is_empty())?));
    let given = text.split_once('=').map(|(name, value)| (name, value.to_owned()));
    // After `--env $KEY`, the text is the secret itself.
    let is_usual_name = env_file::is_name(text) && !text.contains(char::is_lowercase);
    match given.or_else(of_shell) {
        Some((name, value)) if env_file::is_name(name) => Ok((name.to_owned(), value)),
        // The check of the service refuses this. An error here would make all settings invalid.
        None if is_usual_name => Ok((text.to_owned(), HIDDEN.to_owned())),
        _ => Err(ApiError::new(
            Code::Usage,
            "--env needs NAME=VALUE, or the name of an exported variable",
        )
        .hint("for example: --env API_KEY, or --env-file FILE")),
    }
}

/// Refuses a path that the daemon could not read variables from.
fn env_file(base: &Path, given: &Path) -> Result<PathBuf, ApiError> {
    let path = resolved(base, given);
    let why = if given.as_os_str() == "-" || text_file::is_descriptor(&path) {
        "the daemon reads it whenever the command starts, so it cannot be a pipe"
    } else if given.is_relative() && given.to_string_lossy().contains('=') && !path.exists() {
        // An error about a missing file would repeat the secret.
        "this looks like a variable"
    } else if path.to_str().is_none() {
        "its path is not UTF-8"
    } else {
        return Ok(path);
    };
    Err(ApiError::new(Code::Usage, "--env-file needs the path of a file")
        .why(why)
        .hint("save the variables in a file, or use --env NAME"))
}

/// Makes a path absolute and resolves its `..`, so that it outlasts the directory it was typed in.
pub fn resolved(base: &Path, path: &Path) -> PathBuf {
    let mut found = PathBuf::new();
    for part in base.join(path).components() {
        let is_parent = part == Component::ParentDir && found.is_absolute();
        // The parent of a link is that of its target.
        if is_parent && found.is_symlink() {
            found = found.canonicalize().unwrap_or(found);
        }
        if is_parent {
            found.pop();
        } else {
            found.push(part);
        }
    }
    found
}

/// Makes a path absolute. Links stay, because secret stores rotate a key by replacing one.
pub(crate) fn absolute(base: &Path, path: &Path) -> PathBuf {
    base.join(path).components().collect()
}
