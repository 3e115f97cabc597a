//! Keeps `homing up` and `homing down` in step with systemd or launchd.
//!
//! `up` starts an enabled unit instead of a background process. A unit that starts replaces any
//! daemon in its home directory. After `down`, the daemon's exit status prevents a restart.

use homing_api::{ApiError, Code, HOMING};
use homing_node::daemon::StopCause;
use homing_os::systemd;

use super::launchd;
use super::systemctl::{Scope, Unit};
use crate::commands::drain::Grace;
use crate::commands::start::StartArgs;
use crate::commands::{OK, daemon, launch};
use crate::output;
use crate::session::{Session, api_error};

/// The exit status of a service after `homing down`. No error uses it.
pub(super) const STOPPED_EXIT: u8 = 99;
/// The exit status that makes launchd restart a job after a signal: `EX_TEMPFAIL` in sysexits(3).
const RESTART_EXIT: u8 = 75;

/// Starts the agent as a service if one is enabled, and otherwise in the background.
pub(crate) async fn start(
    session: &Session,
    args: &StartArgs,
    variables: &[(String, String)],
) -> Result<(), ApiError> {
    let Some(unit) = Unit::enabled_for(session.home.dir()).filter(|unit| unit.scope.is_running())
    else {
        return launch::spawn(session, args, variables).await;
    };

    args.owner.refuse(&format!("this agent runs as the service {}", unit.name))?;
    if unit.scope == Scope::System && !nix::unistd::geteuid().is_root() {
        output::inform(&match launchd::is_used() {
            true => format!(
                "warning: starting the agent outside its service; to hand it back: sudo launchctl \
                 kickstart {}",
                launchd::target(&unit)
            ),
            false => format!(
                "warning: starting the agent outside its service and sandbox; to hand it back: \
                 sudo systemctl start {}",
                unit.name
            ),
        });
        return launch::spawn(session, args, variables).await;
    }

    // A unit takes no flags from this command, so they are saved first, and put back if it does not
    // start.
    args.warn_of_plain_takeover();
    let previous = args.save_ahead(session)?;
    let started = start_unit(session, &unit).await?;
    if started.is_err() {
        previous.write().map_err(api_error)?;
    }
    started
}

/// Starts a unit. The outer error is a timeout, after which the unit continues to start.
pub(super) async fn start_unit(
    session: &Session,
    unit: &Unit,
) -> Result<Result<(), ApiError>, ApiError> {
    let start = async {
        match launchd::is_used() {
            true => launchd::start_and_wait(session, unit).await,
            // Unlike `start`, this also works while the previous process is still exiting.
            false => unit.control("restart").await,
        }
    };
    let Err(error) = launch::wait_for_start(session, start).await? else {
        return Ok(Ok(()));
    };
    let status = unit.properties().await.remove("StatusText").filter(|text| !text.is_empty());
    unit.stop().await?;
    let mut hint = unit.log_command();
    if status.is_none() && !launchd::is_used() {
        hint += &format!(
            "; if this system cannot create the sandbox: {HOMING} service install --no-sandbox"
        );
    }
    let failed = ApiError::new(Code::DaemonNotRunning, format!("{} failed to start", unit.name));
    Ok(Err(failed.why(status.or(error.why).unwrap_or_default()).hint(hint)))
}

/// Stops an enabled unit that has no daemon because it is waiting to restart.
pub(crate) async fn cancel_restart(session: &Session) -> Result<bool, ApiError> {
    let Some(unit) = Unit::enabled_for(session.home.dir()) else { return Ok(false) };
    let is_waiting =
        unit.properties().await.get("ActiveState").is_some_and(|state| state == "activating");
    if is_waiting {
        let hint = match launchd::is_used() {
            true => format!("sudo launchctl bootout {}", launchd::target(&unit)),
            false => format!("sudo systemctl stop {}", unit.name),
        };
        unit.stop().await.map_err(|error| error.hint(hint))?;
    }
    Ok(is_waiting)
}

/// If this process is a service, stops the daemon that `homing up` left in its home directory.
pub(crate) async fn take_over(session: &Session) -> Result<(), ApiError> {
    if systemd::is_service() && launch::running(session).await?.is_some() {
        output::inform("taking over from the daemon that is already running");
        daemon::shut_down(session, Grace::default()).await?;
    }
    Ok(())
}

/// Tells the service manager that the daemon is exiting, and returns the exit status.
pub(crate) fn exit_status(cause: StopCause) -> u8 {
    systemd::notify("STOPPING=1", "stopped");
    match cause == StopCause::Request {
        // launchd can only tell 0 from other statuses.
        true if systemd::is_launchd_job() => OK,
        false if systemd::is_launchd_job() => RESTART_EXIT,
        true if systemd::is_service() => STOPPED_EXIT,
        _ => OK,
    }
}

/// Makes the daemon's fatal error visible in `systemctl status`.
pub(crate) fn report_failure(error: &ApiError) {
    let parts = std::iter::once(&error.message).chain(&error.why).chain(&error.hint);
    systemd::notify(
        &format!("EXIT_STATUS={}", error.exit),
        &parts.cloned().collect::<Vec<_>>().join("; "),
    );
}
