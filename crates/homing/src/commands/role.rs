//! Runs an infrastructure node (`relay serve`, `registry serve`) in the foreground.
//!
//! Unless `--home` or `HOMING_HOME` is set, it uses `~/.homing-ROLE`, so an agent can run
//! alongside.

use homing_api::agent::{ConfigView, Info};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Client, Code};
use homing_node::home::Home;
use homing_node::logs::LogTarget;

use super::Outcome;
use super::daemon_run::{self, NodeOptions};
use super::join_flags::{self, JoinFlags};
use super::start::Flags;
use crate::output::{self, Output};
use crate::session::{Session, api_error};

/// Prints the role's details once it is ready.
pub(super) type Announcement = fn(Output, &Info, &ConfigView) -> Result<(), ApiError>;

/// Runs the node until shutdown is requested.
pub(super) async fn serve(
    session: &Session,
    role: &str,
    settings: Flags,
    join: &JoinFlags,
    announcement: Announcement,
) -> Outcome {
    let session = session.with_home(home_of(session, role));
    session.home.ensure().map_err(api_error)?;
    let log = LogTarget::File(session.home.log());
    let serving = NodeOptions { settings, takeover: false, log };
    join.load(&session)?;
    join.stage(&session)?;
    let (ready, started) = tokio::sync::oneshot::channel();
    let report = async {
        if let Ok(client) = started.await
            && let Err(error) = announce(&session, &client, join, announcement).await
        {
            output::fail(&error, session.out.format);
        }
    };
    let serving = daemon_run::serve(&session, serving, |client| drop(ready.send(client)));
    tokio::join!(serving, report).0
}

/// Prints the role's details, and then the result of its join.
async fn announce(
    session: &Session,
    client: &Client,
    join: &JoinFlags,
    announcement: Announcement,
) -> Result<(), ApiError> {
    announcement(session.out, &client.info().await?, &client.config().await?)?;
    if let Some(fleet) = join.complete(session, true).await?
        && !session.out.format.is_json()
    {
        output::inform(join_flags::summary(session, &fleet).trim_end());
    }
    Ok(())
}

/// Adds to the error about a missing daemon that a relay or registry runs beside the default home.
pub(crate) fn running_instead(session: &Session, error: &ApiError) -> Option<ApiError> {
    if error.code != Code::DaemonNotRunning || session.names_home() {
        return None;
    }
    let homes = ["relay", "registry"].map(|role| (role, home_of(session, role)));
    let (role, home) = homes.iter().find(|(_, home)| home.holder().is_some())?;
    let usual = error.hint.as_ref()?;
    let dir = shell_path(home.dir());
    Some(error.clone().hint(format!("{usual}; for the {role} that runs here, add --home {dir}")))
}

/// Returns the role's home, which is separate from the agent's by default.
fn home_of(session: &Session, role: &str) -> Home {
    if session.names_home() {
        return session.home.clone();
    }
    let mut name = session.home.dir().as_os_str().to_owned();
    name.push(format!("-{role}"));
    match session.identity_given || homing_node::systemd::credential("identity").is_some() {
        true => Home::at(name).with_identity(session.home.identity()),
        false => Home::at(name),
    }
}
