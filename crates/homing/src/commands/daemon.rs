//! `homing daemon start|stop|status|run|logs` and `homing down`.

use std::time::Duration;

use clap::Subcommand;
use homing_api::drain::{DrainStatus, Work};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, HOMING};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use tokio::time::Instant;

use super::audit::Unsent;
use super::daemon_run::{self, RunArgs};
use super::drain::{self, Grace};
use super::service::lifecycle;
use super::start::DaemonState;
use super::up::{self, UpArgs};
use super::{OK, Outcome, info, logs, restart, role};
use crate::session::Session;

/// Gives a daemon that has drained time to notify its peers.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a daemon that got a signal, and so may still use its default grace period.
pub(super) const SIGNAL_TIMEOUT: Duration = Duration::from_secs(40);

/// Manage this agent's daemon
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("daemon"))]
pub(crate) enum DaemonCommand {
    /// Start the daemon and save its flags; same as `homing up`
    #[command(after_help = help_text!("daemon-start"))]
    Start(UpArgs),
    /// Stop the daemon; same as `homing down`
    #[command(after_help = help_text!("daemon-stop"))]
    Stop {
        #[command(flatten)]
        grace: Grace,
    },
    /// Show whether the daemon is running
    #[command(after_help = help_text!("daemon-status"))]
    Status {
        /// Print nothing; exit 0 if it is running and 4 if not
        #[arg(long)]
        check: bool,
    },
    /// Run the daemon in the foreground, for systemd and containers; flags are not saved
    #[command(after_help = help_text!("daemon-run"))]
    Run(RunArgs),
    /// Print the daemon's log as it is stored; `homing logs` is easier to read
    #[command(after_help = help_text!("daemon-logs"))]
    Logs {
        /// Keep printing new lines
        #[arg(long, short)]
        follow: bool,
        /// Number of recent lines to show
        #[arg(long, short = 'n', default_value_t = 200, value_name = "N")]
        lines: usize,
    },
}

impl DaemonCommand {
    /// Returns whether this process becomes the daemon.
    pub(crate) fn serves(&self) -> bool {
        matches!(self, DaemonCommand::Run(_))
    }
}

pub(crate) async fn run(session: &Session, command: DaemonCommand) -> Outcome {
    match command {
        DaemonCommand::Start(args) => up::run(session, &args).await,
        DaemonCommand::Stop { grace } => stop(session, grace).await,
        DaemonCommand::Status { check } => status(session, check).await,
        DaemonCommand::Run(args) => daemon_run::run(session, &args).await,
        DaemonCommand::Logs { follow, lines } => logs::raw(session, follow, lines).await,
    }
}

/// The result of a stop.
#[derive(Serialize)]
struct Stopped {
    #[serde(flatten)]
    state: DaemonState,
    /// The requests, questions and tasks that were cut.
    cut: u64,
    /// The first of them.
    work: Vec<Work>,
    /// The messages that are left in the outbox.
    undelivered: u64,
    /// The first of their recipients.
    undelivered_to: Vec<PeerSummary>,
    /// The updates that were not sent to the chain; `null` if that cannot be told.
    unanchored: Option<u64>,
}

pub(crate) async fn stop(session: &Session, grace: Grace) -> Outcome {
    // Pending restarts are cancelled first, or they would bring the daemon back.
    restart::cancel(session);
    let was_waiting = lifecycle::cancel_restart(session).await?;

    // Only the running daemon knows all its flags, so it is asked before it stops.
    let anchors_updates = Unsent::is_possible(session).await;
    let status = drain_and_stop(session, grace).await?;
    let unsent = Unsent::read(session, anchors_updates && status.is_some());

    let changed = was_waiting || status.is_some();
    let status = status.unwrap_or_default();
    let stopped = Stopped {
        state: DaemonState::new(None, Some(changed)),
        cut: status.cut,
        work: status.work.clone(),
        undelivered: status.undelivered,
        undelivered_to: status.undelivered_to.clone(),
        unanchored: unsent.count(),
    };
    let outcome = session.finish(&stopped, Vec::new, || match (changed, status.cut) {
        (false, _) => "unchanged: the daemon is not running\n".to_owned(),
        (true, 0) => "✓ daemon stopped\n".to_owned(),
        (true, _) => format!("daemon stopped; {}\n", drain::describe_cut(&status)),
    });

    drain::warn_if_undelivered(&status);
    unsent.warn();
    if let Some(advice) = role::running_beside(session) {
        session.out.advise(&format!("note: {advice}"));
    }
    outcome
}

/// Stops the daemon, if one is running, so that another can start.
pub(super) async fn shut_down(session: &Session, grace: Grace) -> Result<(), ApiError> {
    drain::warn_if_cut(&drain_and_stop(session, grace).await?.unwrap_or_default());
    Ok(())
}

/// Stops the daemon and waits for it to exit. Returns the requests it cut, if one was running.
async fn drain_and_stop(session: &Session, grace: Grace) -> Result<Option<DrainStatus>, ApiError> {
    let (cut, limit) = match drain::stop(session, grace).await {
        Ok(cut) => (Some(cut), STOP_TIMEOUT),
        Err(error) if matches!(error.code, Code::DaemonNotRunning | Code::VersionIncompatible) => {
            (terminate(session)?.then(DrainStatus::default), SIGNAL_TIMEOUT)
        }
        Err(error) => return Err(error),
    };
    until_gone(session, limit).await?;
    Ok(cut)
}

/// Sends SIGTERM to the daemon that holds the lock, and returns whether there was one.
fn terminate(session: &Session) -> Result<bool, ApiError> {
    match session.home.holder() {
        None => Ok(false),
        Some(None) => Err(ApiError::new(
            Code::Internal,
            "a daemon is using this home directory, but its process ID is unknown",
        )
        .hint("find it with: pgrep -a homing")),
        Some(Some(pid)) => {
            let target = Pid::from_raw(i32::try_from(pid).unwrap_or(0));
            kill(target, Signal::SIGTERM).map(|()| true).map_err(|e| {
                ApiError::new(Code::PermissionDenied, format!("process {pid}: {e}"))
                    .hint("run as the user who started the daemon")
            })
        }
    }
}

async fn until_gone(session: &Session, limit: Duration) -> Result<(), ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(limit);
    while let Some(pid) = session.home.holder() {
        if Instant::now() >= deadline {
            let pid = pid.map_or_else(|| "PID".to_owned(), |p| p.to_string());
            return Err(ApiError::new(Code::Timeout, "the daemon is still stopping").hint(
                format!(
                    "wait longer: {HOMING} down --timeout 5m; or force it to stop: kill -9 {pid}"
                ),
            ));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

async fn status(session: &Session, check: bool) -> Outcome {
    let info = match session.client()?.info().await {
        Ok(info) => Some(info),
        Err(error) if error.code == Code::DaemonNotRunning && !check => None,
        Err(error) if error.code == Code::DaemonNotRunning => return Ok(error.exit),
        Err(error) => return Err(error),
    };
    if check {
        return Ok(OK);
    }
    let text = match &info {
        Some(info) => format!("running (pid {})\n{}", info.pid, info::block(info)),
        None if session.home.holder().is_some() => "starting or stopping\n".to_owned(),
        None => format!("not running; to start it: {HOMING} up\n"),
    };
    let state = DaemonState::new(info, None);
    let names = || state.info.iter().map(|info| info.node_id.to_string()).collect();
    session.finish(&state, names, || text)
}
