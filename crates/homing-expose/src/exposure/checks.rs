//! Checks that a target and its options can be exposed.

use homing_api::documents::ExposeRequest;
use homing_api::exposures::{Mode, Target};
use homing_api::shown::{self, HIDDEN};
use homing_api::{ApiError, Code, HOMING};
use homing_home::config::declaration::reason;
use homing_types::Service;
use hyper::http::uri::PathAndQuery;

use super::environment::Environment;
use super::limits::{PEER_TIMEOUT_S, SERVICES_MAX};
use super::proxy::Proxy;
use super::{secret, withheld};

pub(super) fn check(request: &ExposeRequest) -> Result<(), ApiError> {
    check_options(request)?;
    let header_file = request.options.header_file.as_deref();
    request.target.check()?;
    check_whole(&request.target)?;
    // Only this finds a host name that a request could not carry.
    if matches!(request.target, Target::Tcp { .. }) {
        Proxy::new(&request.target, request.options.keep_host, None)?;
    }
    header_file.map_or(Ok(()), |path| secret::checks::check(request, path).map(drop))?;
    check_directory(&request.target)?;
    withheld::check_target(&request.target, &request.options)?;
    Environment::new(&request.target, &request.options).check_program()
}

/// Refuses options that the target cannot honour, whatever the state of this host.
pub(super) fn check_options(request: &ExposeRequest) -> Result<(), ApiError> {
    check_mcp_option(request, "--allow-roots", request.options.allow_roots)?;
    check_mcp_option(request, "--interchangeable", request.options.interchangeable)?;
    check_interchangeable(request)?;
    check_shared_tasks(request)?;
    check_web_option(request, "--scoped-task-lists", request.options.scoped_task_lists)?;
    check_web_option(request, "--card-path", request.options.card_path.is_some())?;
    check_path("--card-path", request.options.card_path.as_deref(), "/agents/billing/card.json")?;
    check_web_option(request, "--health-path", request.options.health_path.is_some())?;
    check_path("--health-path", request.options.health_path.as_deref(), "/healthz")?;
    check_peer_timeout(request.options.peer_timeout_s)?;
    check_protocol(request)?;
    check_keep_host(request)?;
    Environment::new(&request.target, &request.options).check()?;
    fits(&request.target, request.options.mode)
}

/// Checks that every one of these services could be exposed, and describes the first fault.
pub fn check_services(all: &[ExposeRequest]) -> Result<(), String> {
    if all.len() > SERVICES_MAX {
        return Err(format!("at most {SERVICES_MAX} services can be exposed"));
    }
    for request in all {
        let name = request.service().map_err(reason)?;
        check(request).map_err(|error| format!("{name}: {}", reason(error)))?;
    }
    let all = all.iter().map(|it| (&it.target, &it.options));
    withheld::check_unserved(&all.collect::<Vec<_>>()).map_err(reason)
}

/// Checks that the directory exists that a target serves or runs in.
pub(super) fn check_directory(target: &Target) -> Result<(), ApiError> {
    match target {
        Target::Directory { path } if !path.is_dir() => {
            let message = format!("{} is not a directory", path.display());
            Err(ApiError::new(Code::Usage, message)
                .hint("use PORT, HOST:PORT, a URL, unix:/PATH, a directory, or -- CMD ARGS"))
        }
        Target::Command { cwd: Some(cwd), .. } if !cwd.is_dir() => {
            Err(ApiError::new(Code::Usage, format!("{} is not a directory", cwd.display())))
        }
        _ => Ok(()),
    }
}

/// Refuses a target that was copied from a list, which leaves out its secrets.
fn check_whole(target: &Target) -> Result<(), ApiError> {
    if shown::is_whole(target) {
        return Ok(());
    }
    Err(ApiError::new(Code::Usage, format!("the target has {HIDDEN} in place of a value"))
        .why("lists leave out whatever could be a secret")
        .hint("give the whole command or URL"))
}

/// Refuses `keep_host` for a service that does not look at `Host`.
fn check_keep_host(request: &ExposeRequest) -> Result<(), ApiError> {
    let other = match (&request.target, request.options.mode) {
        _ if !request.options.keep_host => return Ok(()),
        (Target::Command { .. }, _) => "a command",
        (_, Mode::Tcp) => "--tcp",
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("--keep-host cannot be used with {other}"))
        .why("it only applies to a web server or a directory")
        .hint("omit --keep-host"))
}

/// Refuses `interchangeable` for a service that no list of tools would show.
fn check_interchangeable(request: &ExposeRequest) -> Result<(), ApiError> {
    let other = match (request.protocol, request.options.mode) {
        _ if !request.options.interchangeable => return Ok(()),
        (Some(homing_types::ServiceProtocol::A2a), _) => "an A2A agent",
        (_, Mode::Tcp) => "--tcp",
        _ if request.options.unlisted => "--unlisted",
        (None, _) if request.service()?.as_str() != "mcp" => "a service without --protocol mcp",
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("--interchangeable cannot be used with {other}"))
        .why("it lists MCP servers as one; any service can be called by its tag without it")
        .hint("omit --interchangeable"))
}

/// Refuses `shared_tasks` for a service at which it would change nothing.
fn check_shared_tasks(request: &ExposeRequest) -> Result<(), ApiError> {
    let (other, why) = match (&request.target, request.options.mode) {
        _ if !request.options.shared_tasks => return Ok(()),
        (Target::Command { .. }, _) => ("a command", "each caller has its own process"),
        (Target::Directory { .. }, _) => ("a directory", "it has no tasks"),
        (_, Mode::Tcp) => ("--tcp", "raw bytes are not read, so their tasks are always shared"),
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("--shared-tasks cannot be used with {other}"))
        .why(why)
        .hint("omit --shared-tasks"))
}

/// Refuses an option for a service that is not behind the HTTP proxy.
fn check_web_option(request: &ExposeRequest, flag: &str, is_set: bool) -> Result<(), ApiError> {
    let other = match (&request.target, request.options.mode) {
        _ if !is_set => return Ok(()),
        (Target::Command { .. }, _) => "a command",
        (Target::Directory { .. }, _) => "a directory",
        (_, Mode::Tcp) => "--tcp",
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("{flag} cannot be used with {other}"))
        .why("it only applies to a web server")
        .hint(format!("omit {flag}")))
}

fn check_path(flag: &str, path: Option<&str>, example: &str) -> Result<(), ApiError> {
    let Some(path) = path else { return Ok(()) };
    if path.starts_with('/') && path.parse::<PathAndQuery>().is_ok_and(|parsed| parsed == path) {
        return Ok(());
    }
    Err(ApiError::new(Code::Usage, format!("{flag} needs a path, which may have a query"))
        .hint(format!("for example: {flag} {example}")))
}

fn check_peer_timeout(seconds: Option<u32>) -> Result<(), ApiError> {
    if seconds.is_none_or(|seconds| PEER_TIMEOUT_S.contains(&seconds)) {
        return Ok(());
    }
    Err(ApiError::new(Code::Usage, "--peer-timeout must be between 2s and 2m")
        .hint("for example: --peer-timeout 10s"))
}

/// Refuses an option for a service whose MCP messages are never read.
fn check_mcp_option(request: &ExposeRequest, flag: &str, is_set: bool) -> Result<(), ApiError> {
    let other = match (&request.target, request.options.mode) {
        _ if !is_set => return Ok(()),
        (Target::Directory { .. }, _) => "a directory",
        (Target::Tcp { .. } | Target::Unix { .. }, Mode::Tcp) => "--tcp",
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("{flag} cannot be used with {other}"))
        .why("it only applies to an MCP server on stdio or HTTP")
        .hint(format!("omit {flag}")))
}

/// Refuses a protocol that the record cannot or should not state.
fn check_protocol(request: &ExposeRequest) -> Result<(), ApiError> {
    let other = match request.target {
        _ if request.protocol.is_none() => return Ok(()),
        _ if request.options.unlisted => "--unlisted",
        Target::Directory { .. } => "a directory",
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("--protocol cannot be used with {other}"))
        .why("it lists an MCP or A2A server in the agent record")
        .hint("omit --protocol"))
}

fn fits(target: &Target, mode: Mode) -> Result<(), ApiError> {
    let wrong = |what| Err(ApiError::new(Code::Usage, what));
    match (target, mode) {
        (Target::Command { .. }, Mode::Http) => wrong("--http cannot be used with a command"),
        (Target::Url { .. }, Mode::Tcp) => wrong("--tcp requires HOST:PORT, not a URL"),
        (Target::Directory { .. }, Mode::Tcp) => wrong("--tcp cannot be used with a directory"),
        _ => Ok(()),
    }
}

pub(super) fn taken(name: &Service) -> ApiError {
    ApiError::new(Code::AlreadyExists, format!("{name} is already exposed"))
        .hint(format!("choose another --name, or remove it first: {HOMING} expose rm {name}"))
}

pub(super) fn not_exposed(name: &Service) -> ApiError {
    ApiError::new(Code::NotFound, format!("nothing is exposed as {name}"))
        .hint(format!("{HOMING} expose list"))
}
