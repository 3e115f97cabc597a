//! `homing restart`: stops the daemon and starts it again without losing a setting.
//!
//! A background daemon is replaced by a new process ([`replacement`]). A foreground daemon belongs
//! to systemd, a container or a terminal, so it re-executes itself with the same process ID, flags
//! and environment.
//! The daemon stops only once the next start has passed [`super::preflight`]. If that start fails
//! all the same, the previous settings are brought back up ([`super::last_start`]).

mod queue;
mod replacement;

use std::path::PathBuf;

use clap::Args;
use homing_api::agent::{Info, Origin};
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::startup;
use homing_home::config::keys::{KEYS, Key};
use homing_home::config::{ConfigError, outbound};
use homing_home::home::{Home, HomeError};
use homing_http::{VARIABLES, Variables};
use serde::{Deserialize, Serialize};

use super::drain::{self, Grace};
use super::expose_flags::{self, ExposeFlags};
use super::last_start::{self, LastStart};
use super::preflight::NextStart;
use super::process::{self, Process, lacks_flag};
use super::start::{self, Flags, StartArgs};
use super::{Outcome, config, launch};
use crate::session::{Session, api_error};
use replacement::{Plan, Previous};

/// Restart this agent to apply new settings or a new version
#[derive(Debug, Args)]
#[command(
    about = "Restart this agent to apply new settings or a new version",
    after_help = help_text!("restart")
)]
pub(crate) struct RestartArgs {
    #[command(flatten)]
    start: StartArgs,
    #[command(flatten)]
    grace: Grace,
    /// Carry out the plan on stdin in a new session
    #[arg(long, hide = true)]
    detached: bool,
}

pub(crate) async fn run(session: &Session, args: RestartArgs) -> Outcome {
    let RestartArgs { start: args, grace, detached } = args;
    if detached {
        return replacement::run(session, args).await;
    }
    let mut plan = homing_api::Plan::on(&());
    plan.change("restart the daemon");
    perform(session, args, grace, &plan).await
}

/// Restarts the daemon, or starts it if none runs, and reports that as `plan`.
pub(super) async fn perform(
    session: &Session,
    mut args: StartArgs,
    grace: Grace,
    plan: &homing_api::Plan,
) -> Outcome {
    let _place = queue::wait(session).await?;
    let running = match launch::running(session).await {
        Err(error) if error.code == Code::VersionIncompatible => None,
        running => running?,
    };
    let _kept_home = args.owner.inherit(&session.home, running.as_ref())?;

    let Some(info) = running else {
        args.prepare(session)?;

        // A daemon that holds the home but cannot be asked, such as one of an incompatible version,
        // is replaced all the same.
        if session.home.holder().is_some() {
            ExposeFlags::parse(&args)?.checked()?.stage(session)?;
            let plan = Plan { grace, variables: Vec::new(), previous: None };
            replacement::delegate(session, &args, &plan).await?;
        } else {
            expose_flags::start(session, &args).await?;
        }
        return start::report_start(session, &args, plan).await;
    };

    session.check_identity().await?;
    let last = LastStart::of_daemon(session, &info).await?;
    let grace = grace.within_timeout(session).await?;
    let old = OldDaemon { backup: Backup::take(&session.home), info, last, grace };
    if lacks_flag(&old.info, "--detached") {
        in_place(session, &args, &old).await?;
    } else {
        replace(session, &mut args, old).await?;
    }
    start::report_start(session, &args, plan).await
}

/// The daemon that is being restarted.
struct OldDaemon {
    info: Info,
    last: LastStart,
    backup: Backup,
    grace: Grace,
}

impl OldDaemon {
    /// Checks the next start. It may fail to apply what this daemon could not apply either.
    async fn check(&self, session: &Session, next: &NextStart<'_>) -> Result<(), ApiError> {
        let changed = self.last.differences(&next.layers);
        let is_new = |defect: &&ConfigError| match defect {
            ConfigError::Value { key, .. } => changed.iter().any(|(changed, _)| changed == key),
            _ => true,
        };
        let defects = next.check(session, Some(&self.info)).await?;
        defects.iter().find(is_new).map_or(Ok(()), |defect| Err(defect.into()))
    }

    /// Undoes the preparations for a start that is not attempted.
    fn keep(&self, session: &Session, error: ApiError) -> ApiError {
        self.backup.restore(&session.home);
        error.and_why("the running daemon was left as it is")
    }
}

/// The contents of the files that the flags of a restart change.
#[derive(Serialize, Deserialize)]
struct Backup([Option<Vec<u8>>; 4]);

impl Backup {
    fn paths(home: &Home) -> [PathBuf; 4] {
        [home.saved_flags(), home.saved_variables(), home.staged_services(), home.forwards()]
    }

    fn take(home: &Home) -> Self {
        Self(Self::paths(home).map(|path| std::fs::read(path).ok()))
    }

    /// Restores what it can; the error that led here matters more than a failure to do so.
    fn restore(&self, home: &Home) {
        startup::unstage(home);
        for (path, contents) in Self::paths(home).iter().zip(&self.0) {
            if std::fs::read(path).ok() == *contents {
                continue;
            }
            let _ = match contents {
                Some(contents) => homing_home::config::replace_file(path, contents),
                None => std::fs::remove_file(path),
            };
        }
    }
}

/// Replaces a background daemon with a new process.
async fn replace(session: &Session, args: &mut StartArgs, old: OldDaemon) -> Result<(), ApiError> {
    let previous = old.last.effective_variables(&session.home);
    let prepared = async {
        args.prepare(session)?;
        // The variables that the daemon runs with may differ from the saved ones.
        if !args.reset {
            outbound::save(&session.home, &previous.clone()?).map_err(api_error)?;
        }
        let inherited = inherit(session, args, &old.info).await?;
        ExposeFlags::parse(args)?.checked()?.stage(session)?;
        let flags = [as_settings(&inherited), args.settings()].concat();
        let next = NextStart {
            home: session.home.clone(),
            layers: config::with_flags(session, &flags)?,
            variables: outbound::effective(&session.home).map_err(api_error)?,
            token: args.join.required_token(session)?,
        };
        old.check(session, &next).await.map(|()| inherited)
    };
    let variables = prepared.await.map_err(|error| old.keep(session, error))?;
    let previous =
        Previous { start: old.last, files: old.backup, outbound: previous.unwrap_or_default() };
    let plan = Plan { grace: old.grace, variables, previous: Some(previous) };
    replacement::delegate(session, args, &plan).await
}

const ROLLED_BACK: &str = "the daemon is running again with its previous settings";

/// Converts `HOMING_*` variables to the settings that they stand for.
pub(super) fn as_settings(variables: &[(String, String)]) -> Flags {
    let setting = |(variable, value): &(String, String)| {
        Some((KEYS.iter().find(|key| key.variable() == *variable)?.name, value.clone()))
    };
    variables.iter().filter_map(setting).collect()
}

/// Lists the proxy and certificate variables of this shell that the running daemon does not use.
pub(super) async fn unapplied_variables(session: &Session) -> Result<Vec<&'static str>, ApiError> {
    let last = LastStart::of_daemon(session, &session.client()?.info().await?).await?;
    let used = last.effective_variables(&session.home)?;
    let wanted = Variables::of_process().or_saved(used.clone());
    Ok(VARIABLES.into_iter().filter(|name| wanted.value(name) != used.value(name)).collect())
}

/// Returns the daemon's variables that this shell lacks. If the daemon has not saved its flags, as
/// in the foreground, also adds those to `args`.
pub(super) async fn inherit(
    session: &Session,
    args: &mut StartArgs,
    info: &Info,
) -> Result<Vec<(String, String)>, ApiError> {
    let unsaved = lacks_flag(info, "--save");
    let given = args.settings();
    let mut variables = Vec::new();

    for setting in last_start::running_config(session).await?.values {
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
        if last_start::is_redacted(&setting) {
            return Err(ApiError::new(
                Code::ConfigInvalid,
                format!("a restart would lose {}", key.name),
            )
            .why("its value is not saved, and the daemon does not reveal it")
            .hint(format!("set {} again, then: {HOMING} restart", key.variable())));
        }
    }

    if unsaved && std::path::Path::new(&info.identity_file) != session.home.identity() {
        args.set.push(("identity", info.identity_file.clone()));
    }
    Ok(variables)
}

/// Makes a foreground daemon execute itself again.
async fn in_place(session: &Session, args: &StartArgs, old: &OldDaemon) -> Result<(), ApiError> {
    prepare_in_place(session, args, old).await.map_err(|error| old.keep(session, error))?;
    args.warn_of_plain_takeover();

    // A failure that an earlier restart has left must not be taken for this one's.
    last_start::take_failure(&session.home);
    let path = request_file(session);
    std::fs::write(&path, "").map_err(|source| api_error(HomeError::Directory { path, source }))?;
    let client = session.client()?;
    match drain::stop(session, old.grace).await {
        Ok(cut) => drain::warn_if_cut(&cut),
        // It may have closed the connection because it is restarting.
        Err(error) if error.code == Code::DaemonNotRunning => {}
        // The request stays, or a daemon that stops after all would stop for good.
        Err(error) => return Err(error.and_why("it will start again if it stops")),
    }

    // The process ID stays the same, so only the instance shows that the daemon has restarted.
    let is_back = async {
        while !client.info().await.is_ok_and(|info| info.instance != old.info.instance) {
            if !matches!(Process::find(old.info.pid), Ok(Some(_))) {
                return false;
            }
            tokio::time::sleep(launch::POLL_INTERVAL).await;
        }
        true
    };
    let is_back = launch::wait_for_start(session, is_back).await?;

    let error = match (last_start::take_failure(&session.home), is_back) {
        (None, true) => return Ok(()),
        (Some(error), true) => error.and_why(ROLLED_BACK),
        (Some(error), false) => error.and_why("the daemon has exited"),
        (None, false) => {
            ApiError::new(Code::DaemonNotRunning, "the daemon exited instead of restarting").hint(
                "check its output or its journal; it will use the previous flags at its next start",
            )
        }
    };
    old.backup.restore(&session.home);
    Err(error)
}

async fn prepare_in_place(
    session: &Session,
    args: &StartArgs,
    old: &OldDaemon,
) -> Result<(), ApiError> {
    args.prepare(session)?;
    if !args.settings().is_empty() && overrides_saved_flags(session, args, &old.info).await? {
        return Err(ApiError::new(
            Code::AlreadyExists,
            "cannot change the flags of a foreground daemon",
        )
        .why(format!(
            "process {} was started by a service manager, container or terminal",
            old.info.pid
        ))
        .hint(format!(
            "change the flags there, or: {HOMING} config set KEY VALUE, then: {HOMING} restart"
        )));
    }

    args.save_ahead(session)?;
    ExposeFlags::parse(args)?.checked()?.stage(session)?;

    let home = session.home.clone();
    let next = NextStart {
        layers: old.last.layers_in_place(&home)?,
        variables: old.last.effective_variables(&home)?,
        token: args.join.required_token(session)?,
        home: old.last.identity.iter().fold(home, Home::with_identity),
    };
    old.last.enter_directory();
    old.check(session, &next).await
}

/// Returns whether the daemon's own flags or variables could take precedence over `args`.
async fn overrides_saved_flags(
    session: &Session,
    args: &StartArgs,
    daemon: &Info,
) -> Result<bool, ApiError> {
    let words = process::arguments(daemon.pid).unwrap_or_default();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let has_flags = !matches!(words[..], [_, .., "daemon", "run"] | [_, .., "serve"]);
    let (given, running) = (args.settings(), session.client()?.config().await?.values);
    let mut variables = running.iter().filter(|setting| matches!(setting.origin, Origin::Env));
    Ok(has_flags || variables.any(|setting| given.iter().any(|(key, _)| *key == setting.key)))
}

/// Makes a daemon that is draining for a restart stay down.
pub(super) fn cancel(session: &Session) {
    take_request(session);
    queue::cancel(session);
    replacement::cancel(session);
}

/// Removes the request to restart in place, and returns whether there was one.
pub(super) fn take_request(session: &Session) -> bool {
    std::fs::remove_file(request_file(session)).is_ok()
}

fn request_file(session: &Session) -> PathBuf {
    session.home.dir().join("daemon.restart")
}
