//! Spawns the daemon in the background and waits for it.
//!
//! The daemon writes one line to stdout: [`Ready`] or a structured error. It keeps starting if the
//! command that spawned it times out or is interrupted.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use homing_api::agent::Info;
use homing_api::{ApiError, Code, HOMING};
use homing_home::config::variables::{OWNER_SECRET, ROOT_PASSPHRASE};
use homing_home::home::HomeError;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::start::StartArgs;
use crate::output;
use crate::session::{Session, api_error};

/// A start normally takes under a second, but a large registry or a slow disk can take minutes.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// A start that takes longer than this is reported as slow.
pub(super) const SLOW_START: Duration = Duration::from_secs(5);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The line with which a background daemon reports a successful start.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ready {
    pub(super) ready: bool,
    /// Messages for the user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) notes: Vec<String>,
}

/// Describes the daemon, or returns `None` if none is running. Waits while one starts or stops.
pub(super) async fn running(session: &Session) -> Result<Option<Info>, ApiError> {
    let settled = async || match session.client()?.info().await {
        Ok(info) => Ok(Some(Some(info))),
        Err(error) if error.code != Code::DaemonNotRunning => Err(error),
        Err(_) => Ok(session.home.holder().is_none().then_some(None)),
    };
    // The first attempt is exempt from the timeout, however short that is.
    if let Some(state) = settled().await? {
        return Ok(state);
    }
    let poll = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(state) = settled().await? {
                return Ok(state);
            }
        }
    };
    wait_for_start(session, poll).await?
}

/// Awaits `ready` until the timeout, and tells the user if it is slow.
pub(super) async fn wait_for_start<T>(
    session: &Session,
    ready: impl Future<Output = T>,
) -> Result<T, ApiError> {
    let mut ready = std::pin::pin!(timeout(session.timeout.unwrap_or(START_TIMEOUT), ready));
    let result = match timeout(SLOW_START, &mut ready).await {
        Ok(result) => result,
        Err(_) => {
            session
                .out
                .advise("waiting for the daemon; after Ctrl-C it continues in the background");
            ready.await
        }
    };
    result.map_err(|_| {
        ApiError::new(Code::Timeout, "the daemon is not ready yet")
            .why("it is still starting in the background")
            .hint(format!("{HOMING} wait online"))
    })
}

/// Starts the daemon with additional environment `variables` and waits until it is ready.
pub(super) async fn spawn(
    session: &Session,
    args: &StartArgs,
    variables: &[(String, String)],
) -> Result<(), ApiError> {
    args.join.stage(session)?;
    let mut child =
        command(session, args)?.envs(variables.iter().cloned()).spawn().map_err(cannot_run)?;

    let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
    let line = match wait_for_start(session, lines.next_line()).await {
        Ok(line) => line.ok().flatten().unwrap_or_default(),
        Err(timed_out) => {
            // Other commands cannot detect a starting daemon until it holds the lock.
            let locked = async {
                while session.home.holder().is_none() && matches!(child.try_wait(), Ok(None)) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            let _ = timeout(SLOW_START, locked).await;
            return Err(timed_out);
        }
    };

    if let Ok(Ready { notes, .. }) = serde_json::from_str(&line) {
        notes.iter().for_each(|note| output::inform(note));
        return Ok(());
    }
    Err(match serde_json::from_str(&line) {
        Ok(error) => error,
        Err(_) => early_exit(session, &mut child).await,
    })
}

fn command(session: &Session, args: &StartArgs) -> Result<Command, ApiError> {
    session.home.ensure().map_err(api_error)?;
    let path = session.home.log();
    let log = OpenOptions::new().create(true).append(true).mode(0o600).open(&path);
    let log = log.map_err(|source| api_error(HomeError::Directory { path, source }))?;
    let mut command = own_command(session)?;
    command
        .args(["daemon", "run", "--detached", "--save"])
        .args(args.without_services().to_flags())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log);
    Ok(command)
}

/// Prepares to run this program for the session's agent.
pub(super) fn own_command(session: &Session) -> Result<Command, ApiError> {
    let mut command = Command::new(program()?);
    // Neither the daemon nor the programs that it runs may get at a root.
    command.env_remove(OWNER_SECRET).env_remove(ROOT_PASSPHRASE);
    command.arg("--home").arg(session.home.dir());
    if session.identity_given {
        command.arg("--identity").arg(session.home.identity());
    }
    Ok(command)
}

/// Returns this program's path as it was at the first call, since it cannot be looked up once an
/// upgrade has replaced the file. If the file is gone, the running version stands in for it.
pub(super) fn program() -> Result<PathBuf, ApiError> {
    static PATH: OnceLock<Option<PathBuf>> = OnceLock::new();
    let path = PATH.get_or_init(|| super::program_path::current().ok()).clone();
    let path = path.filter(|path| path.exists()).or_else(super::process::own_image);
    path.ok_or_else(|| cannot_run(std::io::ErrorKind::NotFound.into()))
}

pub(super) fn cannot_run(error: std::io::Error) -> ApiError {
    ApiError::new(Code::Internal, "cannot start the daemon process")
        .why(error.to_string())
        .hint(format!("run it in the foreground: {HOMING} daemon run"))
}

async fn early_exit(session: &Session, child: &mut Child) -> ApiError {
    let status = child.wait().await.map_or_else(|e| e.to_string(), |s| s.to_string());
    let log = std::fs::read_to_string(session.home.log()).unwrap_or_default();
    ApiError::new(Code::Internal, format!("the daemon exited during start-up ({status})"))
        .why(log.lines().last().unwrap_or("its log is empty"))
        .hint(format!("run it in the foreground: {HOMING} daemon run"))
}
