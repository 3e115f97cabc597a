//! `mcp expose`: exposes an MCP server as a persistent service ([`homing_api::exposures`]).
//!
//! A command runs once per client. For a URL, requests, sessions and event streams are proxied.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::exposures::{ExposeRequest, Exposed, FullExposeRequest, Mode, Target};
use homing_api::{ApiError, Code};
use homing_base::{Service, ServiceProtocol};

use super::limits::PROBE_TIMEOUT;
use crate::commands::expose::{
    expose_speaking, own_name, warn_of_missing_script, warn_of_other_names,
};
use crate::commands::header_file::{HeaderFileArgs, WithHeaderFile};
use crate::commands::{OK, Outcome};
use crate::output;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ExposeArgs {
    /// The service name that peers use
    #[arg(long, value_name = "SERVICE", default_value = super::SERVICE)]
    name: Service,
    /// The URL of a Streamable HTTP or HTTP+SSE server, including its path
    #[arg(
        long,
        value_name = "URL",
        conflicts_with = "command",
        required_unless_present = "command"
    )]
    url: Option<String>,
    #[command(flatten)]
    headers: HeaderFileArgs,
    /// Let callers' MCP roots choose which folders of this host the server uses
    #[arg(long)]
    allow_roots: bool,
    /// Keep each caller with one replica, and report lost MCP sessions
    #[arg(long)]
    sticky: bool,
    /// The command of a stdio server; it runs once per client
    #[arg(last = true, value_name = "CMD")]
    command: Vec<String>,
}

pub(super) async fn run(session: &Session, args: &ExposeArgs) -> Outcome {
    let request = match &args.url {
        Some(url) => {
            let target = Target::Url { url: url.clone() };
            ExposeRequest { mode: Mode::Http, ..ExposeRequest::new(target) }
        }
        None => ExposeRequest::new(command(&args.command)?),
    };
    let request = request.named(args.name.clone());
    request.target.check()?;
    let mut request = FullExposeRequest::new(request, args.allow_roots);
    request.sticky = args.sticky;
    request.header_file = args.headers.path(session).await?;
    let exposed = expose_speaking(session, &request, ServiceProtocol::Mcp).await?;
    report(session, &own_name(session).await?, &exposed).await;
    if args.sticky {
        session
            .out
            .advise("sticky: each caller stays with one replica, and its sessions do not move");
    }
    warn_of_missing_script(session, &exposed.service);
    warn_of_other_names(session, &exposed.service).await;
    // With a header file, the daemon may go through a proxy that this process does not know.
    if let Some(url) = &args.url
        && !(request.header_file.is_some() && url.starts_with("https:"))
        && let Some(error) = connection_error(url).await
    {
        output::inform(&format!(
            "warning: cannot connect to {url}: {error}; is the server running?"
        ));
    }
    Ok(OK)
}

/// Returns the error if a TCP connection to the server fails promptly.
async fn connection_error(url: &str) -> Option<std::io::Error> {
    let url = url::Url::parse(url).ok()?;
    let connecting = homing_http::dial::tcp(url.host_str()?, url.port_or_known_default()?);
    tokio::time::timeout(PROBE_TIMEOUT, connecting).await.ok()?.err()
}

async fn report(session: &Session, own: &str, exposed: &Exposed) {
    let service = &exposed.service;
    let name = &service.name;
    let verb = if exposed.changed { ":" } else { " already points to" };
    let full = WithHeaderFile::fetch(session, exposed).await;
    let mark = session.out.mark(exposed.changed);
    let text = || format!("{mark} {name}{verb} {}\n{}", service.target, full.text());
    session.out.result(&full, || vec![name.to_string()], text);
    let server = if name.as_str() == super::SERVICE { String::new() } else { format!("/{name}") };
    session.out.advise(&format!("trusted peers can run: homing mcp connect {own}{server}"));
    session.out.advise(&format!("  or, for an HTTP client: homing url {own} {name}"));
    full.warn(session);
}

/// Resolves the program and working directory, because the daemon has its own `PATH` and directory.
fn command(argv: &[String]) -> Result<Target, ApiError> {
    let (program, arguments) = argv.split_first().expect("clap requires a URL or a command");
    let cwd = std::env::current_dir().map_err(|e| {
        ApiError::new(Code::NotFound, "cannot access the working directory").why(e.to_string())
    })?;
    let found = find(program, &cwd).ok_or_else(|| {
        ApiError::new(Code::NotFound, format!("cannot find an executable named {program}"))
            .hint("check that the program is executable and on PATH, or pass its full path")
    })?;
    let mut argv = vec![found.display().to_string()];
    argv.extend_from_slice(arguments);
    Ok(Target::Command { argv, cwd: Some(cwd) })
}

fn find(program: &str, cwd: &Path) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(cwd.join(program)).filter(|p| is_executable(p));
    }
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| cwd.join(dir).join(program)).find(|p| is_executable(p))
}

fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
}
