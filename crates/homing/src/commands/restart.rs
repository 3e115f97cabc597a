//! `homing restart`: stops the daemon and starts it again without losing a setting.
//!
//! A background daemon is replaced by a new process. A foreground daemon belongs to systemd, a
//! container or a terminal, so it re-executes itself with the same process ID, flags and environment.

use std::path::PathBuf;

use clap::Args;
use homing_api::agent::{Info, Origin};
use homing_api::{ApiError, Code};
use homing_node::config::keys::Key;
use homing_node::home::HomeError;

use super::service::lifecycle;
use super::start::{self, StartArgs};
use super::{Outcome, config, daemon, launch};
use crate::session::{Session, api_error};

/// Settings whose secret parts the daemon does not reveal.
const REDACTED: [&str; 2] = ["registry.database", "audit.anchor.url"];

/// Restart this agent to apply new settings or a new version
#[derive(Debug, Args)]
#[command(
    about = "Restart this agent to apply new settings or a new version",
    after_help = "Takes the same flags as `homing up`. Other settings stay as they are.\n\nExamples:\n  homing restart\n  homing restart --hostname planner\n  homing restart --reset"
)]
pub(crate) struct RestartArgs {
    #[command(flatten)]
    start: StartArgs,
}

pub(crate) async fn run(session: &Session, args: RestartArgs) -> Outcome {
    let mut args = args.start;
    args.prepare(session)?;
    let running = match launch::running(session).await {
        Err(error) if error.code == Code::VersionIncompatible => None,
        running => running?,
    };
    let mut variables = Vec::new();
    let _kept_home = args.owner.inherit(&session.home, running.as_ref())?;
    if let Some(info) = running {
        session.check_identity().await?;
        if lacks_flag(&info, "--detached") {
            return in_place(session, &args, &info).await;
        }
        variables = inherit(session, &mut args, &info).await?;
    }
    daemon::shut_down(session).await?;
    lifecycle::start(session, &args, &variables).await?;
    start::report(session, &args, true).await
}

pub(super) fn lacks_flag(daemon: &Info, flag: &str) -> bool {
    let line = std::fs::read(format!("/proc/{}/cmdline", daemon.pid));
    line.is_ok_and(|line| !line.split(|byte| *byte == 0).any(|word| word == flag.as_bytes()))
}

/// Returns the daemon's variables that this shell lacks. If an earlier version started the daemon
/// without saving its flags, also adds those to `args`.
pub(super) async fn inherit(
    session: &Session,
    args: &mut StartArgs,
    info: &Info,
) -> Result<Vec<(String, String)>, ApiError> {
    let unsaved = lacks_flag(info, "--save");
    let given = args.settings();
    let mut variables = Vec::new();
    for setting in session.client()?.config().await?.values {
        let Some(key) = Key::find(&setting.key) else { continue };
        let is_identity = key.name == "identity";
        let is_given = given.iter().any(|(name, _)| *name == key.name)
            || std::env::var_os(key.variable()).is_some();
        let value =
            if is_identity { info.identity_file.clone() } else { config::plain(&setting.value) };
        match setting.origin {
            _ if is_given || (args.reset && !is_identity) => continue,
            Origin::Env => variables.push((key.variable(), value)),
            Origin::Flag if unsaved => args.set.push((key.name, value)),
            _ => continue,
        }
        if REDACTED.contains(&key.name) {
            return Err(ApiError::new(
                Code::ConfigInvalid,
                format!("a restart would lose {}", key.name),
            )
            .why("its value is not saved, and the daemon does not reveal it")
            .hint(format!("set {} again, then: homing restart", key.variable())));
        }
    }
    if unsaved && std::path::Path::new(&info.identity_file) != session.home.identity() {
        args.set.push(("identity", info.identity_file.clone()));
    }
    Ok(variables)
}

async fn in_place(session: &Session, args: &StartArgs, old: &Info) -> Outcome {
    if !args.settings().is_empty() && overrides_saved_flags(session, args, old).await? {
        return Err(ApiError::new(
            Code::AlreadyExists,
            "cannot change the flags of a foreground daemon",
        )
        .why(format!("process {} was started by a service manager, container or terminal", old.pid))
        .hint("change the flags there, or: homing config set KEY VALUE, then: homing restart"));
    }
    let previous = args.save_ahead(session)?;
    let path = request_file(session);
    std::fs::write(&path, "").map_err(|source| api_error(HomeError::Directory { path, source }))?;
    let client = session.client()?;
    client.stop().await.inspect_err(|_| _ = take_request(session))?;
    let restarted = async {
        while !client.info().await.is_ok_and(|info| info.instance != old.instance) {
            let status = std::fs::read_to_string(format!("/proc/{}/status", old.pid));
            if !status.is_ok_and(|status| !status.contains("(zombie)")) {
                previous.write().map_err(api_error)?;
                return Err(ApiError::new(
                    Code::DaemonNotRunning,
                    "the daemon exited instead of restarting",
                )
                .hint("check its output or its journal; it will use the previous flags at its next start"));
            }
            tokio::time::sleep(launch::POLL_INTERVAL).await;
        }
        Ok(())
    };
    launch::wait_for_start(session, restarted).await??;
    start::report(session, args, true).await
}

/// Returns whether the daemon's own flags or variables could take precedence over `args`.
async fn overrides_saved_flags(
    session: &Session,
    args: &StartArgs,
    daemon: &Info,
) -> Result<bool, ApiError> {
    let line = std::fs::read(format!("/proc/{}/cmdline", daemon.pid)).unwrap_or_default();
    let has_flags = !line.ends_with(b"\0daemon\0run\0") && !line.ends_with(b"\0serve\0");
    let (given, running) = (args.settings(), session.client()?.config().await?.values);
    let mut variables = running.iter().filter(|setting| matches!(setting.origin, Origin::Env));
    Ok(has_flags || variables.any(|setting| given.iter().any(|(key, _)| *key == setting.key)))
}

/// Removes the request to restart in place, and returns whether there was one.
pub(super) fn take_request(session: &Session) -> bool {
    std::fs::remove_file(request_file(session)).is_ok()
}

fn request_file(session: &Session) -> PathBuf {
    session.home.dir().join("daemon.restart")
}
