//! Controls units that are jobs of launchd, with the subcommands in launchctl(1).
//!
//! A job is enabled as long as its file exists. It is stopped by unloading it, so that launchd does
//! not start it again before the next login or boot, and so that every start reads the file.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use homing_api::{ApiError, Code};
use tokio::time::{sleep, timeout};

use super::plist::EXIT_SECONDS_MAX;
use super::systemctl::{Scope, Unit};
use crate::commands::launch::POLL_INTERVAL;
use crate::commands::process::Process;
use crate::session::Session;

/// The end of a job's file name. The rest is its label.
pub(super) const SUFFIX: &str = ".plist";
/// The file in the home directory that receives the daemon's standard error.
pub(super) const ERROR_FILE: &str = "launchd.log";
/// launchd refuses a label for some seconds after it has been unloaded.
const BOOTSTRAP_RETRIES: u32 = 30;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// By then, launchd has killed a job that did not exit.
const UNLOAD_TIMEOUT: Duration = Duration::from_secs(EXIT_SECONDS_MAX + 10);

/// Returns whether launchd is this system's service manager.
pub(super) fn is_used() -> bool {
    cfg!(target_os = "macos") || stand_in().is_some()
}

/// Returns the program that replaces `launchctl` in tests, which lets Linux run this module.
fn stand_in() -> Option<PathBuf> {
    let program = std::env::var_os("HOMING_TEST_LAUNCHCTL");
    program.filter(|_| cfg!(debug_assertions)).map(PathBuf::from)
}

/// Returns the directory whose jobs are loaded at boot or at login.
pub(super) fn dir(scope: Scope) -> PathBuf {
    match scope {
        Scope::System => "/Library/LaunchDaemons".into(),
        Scope::User => std::env::home_dir().unwrap_or_default().join("Library/LaunchAgents"),
    }
}

fn domain(scope: Scope) -> String {
    // `sudo` keeps HOME on a Mac, so the jobs there need not be the caller's.
    let owner = || std::env::home_dir()?.metadata().ok().map(|home| home.uid());
    match scope {
        Scope::System => "system".into(),
        Scope::User => format!("gui/{}", owner().unwrap_or(nix::unistd::geteuid().as_raw())),
    }
}

/// Returns whether jobs can be loaded. A user's can only while that user is logged in at the Mac.
pub(super) fn is_running(scope: Scope) -> bool {
    launchctl(&["print", &domain(scope)]).output().is_ok_and(|output| output.status.success())
}

pub(super) fn label(unit: &Unit) -> &str {
    unit.name.trim_suffix(SUFFIX)
}

/// Returns the name by which `launchctl` knows a loaded job.
pub(super) fn target(unit: &Unit) -> String {
    format!("{}/{}", domain(unit.scope), label(unit))
}

/// Returns the job's state under systemd's names. Apple does not promise the format that it is read
/// from, so starting and stopping do not depend on it.
pub(super) async fn properties(unit: &Unit) -> BTreeMap<String, String> {
    let text = run(&["print", &target(unit)]).await.unwrap_or_default();
    let value = |key| text.lines().find_map(|line| line.trim().strip_prefix(key));
    let state = match (value("pid = "), value("state = ")) {
        (Some(_), _) => "active",
        (None, Some("spawn scheduled")) => "activating",
        (None, _) => "inactive",
    };
    let pairs = [("ActiveState", state), ("MainPID", value("pid = ").unwrap_or("0"))];
    pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}

/// Unloads the job if it is loaded, and waits until it is gone.
pub(super) async fn stop(unit: &Unit) -> Result<(), ApiError> {
    let target = target(unit);
    let is_loaded = async || run(&["print", &target]).await.is_ok();
    if !is_loaded().await {
        return Ok(());
    }
    // This can return, also with an error, while the job is still exiting.
    let unloaded = run(&["bootout", &target]).await;
    if unit.scope == Scope::System && !nix::unistd::geteuid().is_root() {
        return unloaded.map(drop);
    }
    let gone = async {
        while is_loaded().await {
            sleep(RETRY_DELAY).await;
        }
    };
    let stuck = || ApiError::new(Code::Timeout, format!("launchd has not unloaded {target}"));
    timeout(UNLOAD_TIMEOUT, gone).await.map_err(|_| unloaded.err().unwrap_or_else(stuck))
}

/// Loads the job afresh and starts it. Returns its process ID, if `launchctl` has printed one.
pub(super) async fn start(unit: &Unit) -> Result<Option<u32>, ApiError> {
    stop(unit).await?;
    let (domain, file) = (domain(unit.scope), unit.path().display().to_string());
    let mut retries = 0..BOOTSTRAP_RETRIES;
    while let Err(error) = run(&["bootstrap", &domain, &file]).await {
        if run(&["print", &target(unit)]).await.is_ok() {
            break;
        }
        retries.next().ok_or(error)?;
        sleep(RETRY_DELAY).await;
    }
    let printed = run(&["kickstart", "-p", &target(unit)]).await?;
    Ok(printed.split_whitespace().next_back().and_then(|pid| pid.parse().ok()))
}

/// Starts the job and waits until its daemon answers, which launchd cannot report.
pub(super) async fn start_and_wait(session: &Session, unit: &Unit) -> Result<(), ApiError> {
    let errors = session.home.dir().join(ERROR_FILE);
    stop(unit).await?;
    let _ = std::fs::remove_file(&errors);
    let pid = start(unit).await?;
    let client = session.client()?;
    while !client.info().await.is_ok_and(|info| pid.is_none_or(|pid| pid == info.pid)) {
        if pid.is_some_and(|pid| matches!(Process::find(pid), Ok(None))) {
            let exited = ApiError::new(Code::DaemonNotRunning, "the daemon exited");
            return Err(exited.why(last_error(&errors).unwrap_or("the daemon exited".into())));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the last error that the daemon has printed, on one line.
fn last_error(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    let first = lines.iter().rposition(|line| line.starts_with("error"))?;
    Some(lines[first..].join("; "))
}

fn launchctl(args: &[&str]) -> Command {
    let mut command = Command::new(stand_in().unwrap_or_else(|| "/bin/launchctl".into()));
    command.args(args);
    command
}

/// Runs `launchctl` and returns its output.
async fn run(args: &[&str]) -> Result<String, ApiError> {
    super::systemctl::output("launchctl", args, launchctl(args).into()).await
}
