//! Replaces a background daemon, in a process of its own.
//!
//! A stop cannot be taken back, so the start must not depend on the command that asked for it.
//! Ctrl-C, `--timeout` or a closed terminal can end that command, and so can the stop itself if the
//! user has logged in through the daemon.
//!
//! ```text
//! homing restart ── Plan on stdin ──► homing restart --detached ── stop, start, or roll back
//!                ◄── result on stdout, notes on stderr ──┘
//! ```

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING};
use homing_fleet::startup::{JOIN_FILE_VARIABLE, JOIN_VARIABLE};
use homing_home::config::variables::ROLLBACK;
use homing_home::home::HomeError;
use homing_http::{VARIABLES, Variables};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

use super::{Backup, ROLLED_BACK, queue};
use crate::commands::daemon::SIGNAL_TIMEOUT;
use crate::commands::drain::{self, Grace};
use crate::commands::join_flags::JoinFlags;
use crate::commands::last_start::LastStart;
use crate::commands::process::{self, Process};
use crate::commands::service::lifecycle;
use crate::commands::start::StartArgs;
use crate::commands::{OK, Outcome, launch};
use crate::output;
use crate::session::{Session, api_error};

/// How long the previous settings wait for a port that another process holds for the moment.
const PORT_WAIT: Duration = Duration::from_secs(30);
const PORT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// What the replacement needs besides the flags.
#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) grace: Grace,
    /// The old daemon's variables that the new one inherits.
    pub(super) variables: Vec<(String, String)>,
    pub(super) previous: Option<Previous>,
}

/// The settings to return to if the new ones fail.
#[derive(Serialize, Deserialize)]
pub(super) struct Previous {
    pub(super) start: LastStart,
    pub(super) files: Backup,
    pub(super) outbound: Variables,
}

/// Has another process carry out the plan, and waits for its result.
pub(super) async fn delegate(
    session: &Session,
    args: &StartArgs,
    plan: &Plan,
) -> Result<(), ApiError> {
    let plan = serde_json::to_vec(plan).map_err(|error| launch::cannot_run(error.into()))?;
    let mut command = launch::own_command(session)?;
    command.args(["restart", "--detached", "--json"]).args(args.without_services().to_flags());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    args.join.stage(session)?;
    let mut child = command.spawn().map_err(launch::cannot_run)?;
    // A process that has not read its plan has no result either, which is reported below.
    let _ = child.stdin.take().expect("stdin is piped").write_all(&plan).await;
    let ended = drain::with_progress(session.client()?, child.wait_with_output()).await;
    let ended = ended.map_err(launch::cannot_run)?;
    for note in String::from_utf8_lossy(&ended.stderr).lines() {
        output::inform(note);
    }
    serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| {
        Err(ApiError::new(Code::Internal, format!("the restart ended early ({})", ended.status))
            .hint(format!("{HOMING} up")))
    })
}

/// Runs as the process that [`delegate`] has started.
pub(super) async fn run(session: &Session, args: StartArgs) -> Outcome {
    // This fails only for a process group leader, which `delegate` does not start.
    let _ = nix::unistd::setsid();
    // A client of its own leaves the note about differing versions to the user's command.
    let session = session.with_home(session.home.clone());
    let join = JoinFlags::staged(args.join.ephemeral);
    let result = replace(&session, StartArgs { join, ..args }).await;
    let line = serde_json::to_string(&result).expect("errors serialise");
    if writeln!(std::io::stdout(), "{line}").is_err()
        && let Err(error) = result
        && let Ok(mut log) = File::options().append(true).open(session.home.log())
    {
        // Nobody is waiting any more.
        let _ = writeln!(log, "{}", serde_json::json!(error));
    }
    Ok(OK)
}

async fn replace(session: &Session, mut args: StartArgs) -> Result<(), ApiError> {
    let plan = serde_json::from_reader(std::io::stdin());
    let Plan { grace, variables, previous } = plan.map_err(|e| launch::cannot_run(e.into()))?;
    // An upgrade during the drain would hide the program's path.
    launch::program()?;

    let _kept_home = args.owner.inherit(&session.home, None)?;
    let turn = take_turn(session)?;
    stop(session, grace).await?;

    // `homing down` cancels the restart by deleting the file of this turn.
    if turn.metadata().is_ok_and(|file| file.nlink() == 0) {
        if let Some(previous) = previous {
            previous.files.restore(&session.home);
        }
        return Err(queue::cancelled());
    }

    let Err(error) = lifecycle::start(session, &args, &variables).await else { return Ok(()) };
    // The new daemon is still starting, or another command has started one first.
    let has_daemon = matches!(error.code, Code::Timeout | Code::AlreadyExists)
        && session.home.holder().is_some();
    if has_daemon {
        return Err(error);
    }
    let Some(previous) = previous else { return Err(error) };

    let args =
        StartArgs { owner: args.owner, join: JoinFlags::staged(false), ..StartArgs::default() };
    Err(match roll_back(session, &args, variables, &previous).await {
        Ok(()) => error.and_why(ROLLED_BACK),
        Err(second) => {
            error.and_why(&format!("the previous settings failed too: {}", second.message))
        }
    })
}

/// Waits for any earlier replacement, so that neither stops the daemon that the other awaits.
fn take_turn(session: &Session) -> Result<File, ApiError> {
    let path = turn_file(session);
    let file = File::options().create(true).append(true).mode(0o600).open(&path);
    file.and_then(|file| file.lock().map(|()| file))
        .map_err(|source| api_error(HomeError::Directory { path, source }))
}

/// Keeps the replacements that are under way from starting a daemon.
pub(super) fn cancel(session: &Session) {
    let _ = std::fs::remove_file(turn_file(session));
}

pub(super) fn turn_file(session: &Session) -> PathBuf {
    session.home.dir().join("restart.lock")
}

/// Ends the daemon. A request to stop may take effect even if it fails, so only a daemon that
/// outlasts everything is an error.
async fn stop(session: &Session, grace: Grace) -> Result<(), ApiError> {
    let Some(holder) = session.home.holder() else { return Ok(()) };
    let daemon = holder.and_then(find_daemon);
    // The ports are free only once the process has ended, which is after it has released its lock.
    let is_running = || match &daemon {
        Some(daemon) => Process::find(daemon.pid).is_ok_and(|found| found.as_ref() == Some(daemon)),
        None => session.home.holder() == Some(holder),
    };
    let signal = |signal: Signal| {
        let pid = daemon.as_ref().and_then(|daemon| i32::try_from(daemon.pid).ok());
        is_running() && pid.is_some_and(|pid| kill(Pid::from_raw(pid), signal).is_ok())
    };

    match drain::request_stop(session, grace).await {
        Ok(cut) => drain::warn_if_cut(&cut),
        Err(_) => _ = signal(Signal::SIGTERM),
    }
    if ends_in_time(&is_running).await {
        return Ok(());
    }

    if signal(Signal::SIGKILL) {
        output::inform("warning: the daemon did not stop, so it was killed");
    }
    if ends_in_time(&is_running).await {
        return Ok(());
    }

    Err(ApiError::new(Code::Timeout, "the daemon does not stop")
        .hint(format!("end the process in {}, then: {HOMING} up", session.home.pid().display())))
}

/// Finds the lock's holder. If that runs in a container, its ID means another process here.
fn find_daemon(pid: u32) -> Option<Process> {
    let words = process::arguments(pid)?;
    let serves = words.windows(2).any(|pair| {
        matches!((&*pair[0], &*pair[1]), ("daemon", "run") | ("relay" | "registry", "serve"))
    });
    Process::find(pid).ok()?.filter(|_| serves)
}

async fn ends_in_time(is_running: &dyn Fn() -> bool) -> bool {
    let deadline = Instant::now() + SIGNAL_TIMEOUT;
    while is_running() && Instant::now() < deadline {
        sleep(launch::POLL_INTERVAL).await;
    }
    !is_running()
}

async fn roll_back(
    session: &Session,
    args: &StartArgs,
    mut variables: Vec<(String, String)>,
    previous: &Previous,
) -> Result<(), ApiError> {
    previous.files.restore(&session.home);
    previous.start.write(&session.home);
    previous.start.enter_directory();
    let value = |name| previous.outbound.value(name).unwrap_or_default().to_owned();
    variables.extend(VARIABLES.map(|name| (name.to_owned(), value(name))));
    variables.push((ROLLBACK.into(), "1".into()));
    variables.extend([JOIN_VARIABLE, JOIN_FILE_VARIABLE].map(|name| (name.into(), String::new())));
    let deadline = Instant::now() + PORT_WAIT;
    loop {
        match launch::spawn(session, args, &variables).await {
            Err(error) if error.code == Code::PortInUse && Instant::now() < deadline => {
                sleep(PORT_RETRY_DELAY).await;
            }
            started => return started,
        }
    }
}
