//! Hands an agent over to its unit, and undoes the changes if the unit does not start.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use homing_api::ApiError;
use homing_home::config::outbound;
use homing_http::Variables;

use super::target::Target;
use super::{lifecycle, systemctl};
use crate::commands::drain::Grace;
use crate::commands::expose_flags::{self, ExposeFlags};
use crate::commands::start::{self, StartArgs};
use crate::commands::{daemon, launch, process};
use crate::output;
use crate::session::{Session, api_error};

/// The contents of a unit and its drop-ins by path. The unit sorts first.
pub(super) type Files = BTreeMap<PathBuf, String>;

/// Writes the files, saves the flags, then starts and enables the service. Returns whether anything
/// changed.
pub(super) async fn activate(
    session: &Session,
    target: &Target,
    flags: &StartArgs,
    variables: &Variables,
    files: &Files,
    no_start: bool,
) -> Result<bool, ApiError> {
    let Target { unit, account, .. } = target;
    start::expect_key(session)?;
    // The token file may be readable only before switching to the service's user.
    let token = flags.join.credential()?;
    account.impersonate(|| session.home.ensure().map_err(api_error))?;

    // The earlier files, flags and variables are kept, so that a failed start can put them back.
    let snapshot = Snapshot::take(session, target, files).await?;
    let mut changed = token.is_some() || !unit.is_enabled();
    for (path, text) in files {
        changed |= systemctl::write(path, text)?;
    }

    let saved = fs::read(session.home.saved_flags()).ok();
    let old_variables = outbound::saved(&session.home).unwrap_or_default();
    let save = |variables| {
        account.impersonate(|| outbound::save(&session.home, variables).map_err(api_error))
    };
    let previous = account.impersonate(|| {
        // A token from the environment would not reach the service otherwise.
        token.map_or(Ok(()), |token| token.stage(&session.home))?;
        flags.save_ahead(session)
    })?;
    changed |= save(variables)?;
    changed |= saved != fs::read(session.home.saved_flags()).ok();

    let services = ExposeFlags::parse(flags)?;
    let staged = fs::read(session.home.staged_services()).ok();
    let mut earlier = None;
    if staged.is_some() || !services.changes.are_in_effect(&session.home) {
        earlier = account.impersonate(|| services.stage(session))?;
    }
    let waiting = fs::read(session.home.staged_services()).ok();
    changed |= staged != waiting;

    let is_due = changed || waiting.is_some();
    let starts = !no_start && unit.scope.is_running() && (is_due || !unit.is_active().await);
    if starts {
        let stopped = async {
            unit.scope.reload().await?;
            unit.stop().await?;
            daemon::shut_down(session, Grace::default()).await
        };
        let started = match stopped.await {
            Ok(_) => lifecycle::start_unit(session, unit).await?,
            Err(error) => Err(error),
        };
        if let Err(error) = started {
            account.impersonate(|| previous.write().map_err(api_error))?;
            account.impersonate(|| expose_flags::unstage(session, earlier))?;
            save(&old_variables)?;
            if let Err(failure) = snapshot.restore(session, target).await {
                output::inform(&format!("warning: the agent is stopped: {}", failure.message));
            }
            return Err(error);
        }
    }

    // The unit is enabled only after its start, so that one that fails does not return at the next
    // boot.
    unit.enable()?;
    unit.scope.reload().await?;

    if starts {
        if let Some(joined) = flags.join.complete(session, true).await? {
            output::inform(crate::commands::fleet::offer::after_join(&joined).trim_end());
        }
        if let Err(error) = expose_flags::report(session, flags).await {
            output::inform(&format!("warning: the services were not checked: {error}"));
        }
    }
    Ok(changed || starts)
}

/// The state before an installation.
struct Snapshot {
    files: Vec<(PathBuf, Option<String>)>,
    daemon: Option<DaemonKind>,
}

enum DaemonKind {
    Service,
    /// Started by this user's `homing up`.
    Background,
    /// Started in the foreground or by another user, so this command cannot start it again.
    Other,
}

impl Snapshot {
    async fn take(session: &Session, target: &Target, files: &Files) -> Result<Self, ApiError> {
        let is_owner = target.account.uid == nix::unistd::geteuid();
        let daemon = match launch::running(session).await? {
            None => None,
            Some(_) if target.unit.is_active().await => Some(DaemonKind::Service),
            Some(info) if is_owner && !process::lacks_flag(&info, "--detached") => {
                Some(DaemonKind::Background)
            }
            Some(_) => Some(DaemonKind::Other),
        };
        let files =
            files.keys().map(|path| (path.clone(), fs::read_to_string(path).ok())).collect();
        Ok(Self { files, daemon })
    }

    async fn restore(self, session: &Session, target: &Target) -> Result<(), ApiError> {
        for (path, text) in &self.files {
            match text {
                Some(text) => _ = systemctl::write(path, text)?,
                None => systemctl::delete(path)?,
            }
        }
        target.unit.scope.reload().await?;
        match self.daemon {
            Some(DaemonKind::Service) => target.unit.start().await?,
            Some(DaemonKind::Background) => {
                launch::spawn(session, &StartArgs::default(), &[]).await?
            }
            Some(DaemonKind::Other) => output::inform(
                "warning: the previous daemon was stopped; restart it the way you started it",
            ),
            None => {}
        }
        Ok(())
    }
}
