//! `mcp expose`: exposes an MCP server as a persistent service ([`homing_api::exposures`]).
//!
//! A command runs once per client. For a URL, requests, sessions and event streams are proxied.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::documents::Exposed;
use homing_api::exposures::Target;
use homing_api::{ApiError, Code};
use homing_types::{Service, ServiceProtocol};

use crate::commands::expose::own_name;
use crate::commands::exposing::{ExposeOutput, ExposingArgs};
use crate::commands::{OK, Outcome};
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
    options: ExposingArgs,
    /// The command of a stdio server; it runs once per client
    #[arg(last = true, value_name = "CMD")]
    command: Vec<String>,
}

pub(super) async fn run(session: &Session, args: &ExposeArgs) -> Outcome {
    let target = match &args.url {
        Some(url) => Target::Url { url: url.clone() },
        None => Target::Command { argv: args.command.clone(), cwd: None },
    };
    let mut request = args.options.request(&target, Some(&args.name))?;
    if let Target::Command { argv, cwd: Some(cwd) } = &mut request.target {
        match program(&argv[0], cwd) {
            Ok(found) if !request.options.env.contains_key("PATH") => argv[0] = found,
            Err(error) if !request.options.has_variables() => return Err(error),
            // Its variables may have another `PATH`, on which the daemon looks.
            _ => {}
        }
    }
    request.target.check()?;
    let exposed = args.options.expose_speaking(session, request, ServiceProtocol::Mcp).await?;
    let Some((exposed, hold)) = exposed else { return Ok(OK) };
    hold.during(show(session, &exposed)).await
}

async fn show(session: &Session, exposed: &Exposed) -> Result<(), ApiError> {
    let options = &exposed.service.options;
    report(session, &own_name(session).await?, exposed).await;
    if options.sticky {
        session
            .out
            .advise("sticky: each caller stays with one replica, and its sessions do not move");
    }
    if options.unlisted && exposed.service.name.as_str() != super::SERVICE {
        session.out.advise("note: it is unlisted, so `mcp tools` and `mcp call` need --assume-mcp");
    }
    Ok(())
}

async fn report(session: &Session, own: &str, exposed: &Exposed) {
    let service = &exposed.service;
    let name = &service.name;
    let verb = if exposed.changed { ":" } else { " already points to" };
    let mut full = ExposeOutput::fetch(session, exposed).await;
    full.add_trial(session).await;
    let mark = full.mark(session);
    let text = || format!("{mark} {name}{verb} {}\n{}", service.target, full.text());
    session.out.result(&full, || vec![name.to_string()], text);
    let server = if name.as_str() == super::SERVICE { String::new() } else { format!("/{name}") };
    session.out.advise(&format!("trusted peers can run: homing mcp connect {own}{server}"));
    session.out.advise(&format!("  or, for an HTTP client: homing url {own}/{name}"));
    full.warn(session);
}

/// Returns the program's full path, because the daemon has its own `PATH`.
fn program(program: &str, cwd: &Path) -> Result<String, ApiError> {
    let found = find(program, cwd).ok_or_else(|| {
        let hint = if program.contains('=') {
            "give variables with --env, before the --"
        } else {
            "check that the program is executable and on PATH, or pass its full path"
        };
        let program = homing_api::shown::program(program);
        ApiError::new(Code::NotFound, format!("cannot find an executable named {program}"))
            .hint(hint)
    })?;
    Ok(found.display().to_string())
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
