//! Runs an infrastructure node (`relay serve`, `registry serve`) in the foreground.
//!
//! Unless `--home` or `HOMING_HOME` is set, it uses `~/.homing-ROLE`, so an agent can run
//! alongside. On a host without an agent, the commands that need no daemon use that home too.

use homing_api::agent::{ConfigView, Info};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Client, Code};
use homing_home::backup::ROLES;
use homing_home::home::Home;
use homing_os::logs::LogTarget;

use super::Outcome;
use super::audit::AuditCommand;
use super::config::ConfigCommand;
use super::daemon_run::{self, NodeOptions};
use super::join_flags::{self, JoinFlags};
use super::key::KeyCommand;
use super::start::Flags;
use crate::args::Command;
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
            // The role goes on serving, so its own end gives the exit code.
            let _ = output::fail(&error, session.out.format);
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

/// Returns the role's home if a command is meant for it: the command works on an existing home
/// without its daemon or applies its settings, no home is named, and this host has that role but no agent.
///
/// Other commands never reach a role unasked, so that `down` cannot stop a relay and `up` makes an
/// agent.
pub(crate) fn implied_home(session: &Session, command: &Command) -> Result<Option<Home>, ApiError> {
    let is_named = session.names_home()
        || session.home.names_identity()
        || std::env::var_os("HOMING_SOCKET").is_some_and(|it| !it.is_empty());
    if is_named || !works_offline(command) {
        return Ok(None);
    }

    let homes = ROLES.map(|role| (role, home_of(session, role)));
    let present: Vec<_> = homes.iter().filter(|(_, home)| is_used(home)).collect();
    let flag = |home: &Home| format!("--home {}", shell_path(home.dir()));
    match present[..] {
        [(role, home)] if !is_used(&session.home) => {
            output::inform(&format!(
                "note: this host has no agent; using the {role}'s {}",
                flag(home)
            ));
            return Ok(Some(home.clone()));
        }
        [(_, relay), (_, registry)] if !is_used(&session.home) => {
            let (relay, registry, agent) = (flag(relay), flag(registry), flag(&session.home));
            return Err(ApiError::new(
                Code::Usage,
                "this host has a relay and a registry, but no agent",
            )
            .hint(format!("add {relay} or {registry}, or {agent} for a new agent")));
        }
        _ => {}
    }

    // A role's setting may be meant for one that runs beside the agent, or has yet to start.
    if let Command::Config(ConfigCommand::Set { key, .. } | ConfigCommand::Get { key }) = command
        && let Some((role, home)) =
            homes.iter().find(|(role, _)| key.split('.').next() == Some(*role))
    {
        let flag = flag(home);
        output::inform(&format!(
            "note: this is the agent's setting; for `homing {role} serve`, add {flag}"
        ));
    }
    Ok(None)
}

fn works_offline(command: &Command) -> bool {
    match command {
        // These make an agent's key, or cover the homes of the roles anyway.
        Command::Key(
            KeyCommand::Init
            | KeyCommand::Import { .. }
            | KeyCommand::Issue(_)
            | KeyCommand::OwnerSecret { .. }
            | KeyCommand::Restore(_)
            | KeyCommand::Backup(_),
        )
        // An exported log needs no home.
        | Command::Audit(AuditCommand::Verify { dir: Some(_), .. }) => false,
        Command::Key(_)
        | Command::Config(_)
        | Command::Logs(_)
        | Command::Audit(_)
        | Command::Calls(_)
        | Command::Doctor
        | Command::Restart(_)
        | Command::SupportBundle(_) => true,
        _ => false,
    }
}

/// Returns whether a home has a key, or has run with one that is kept elsewhere.
fn is_used(home: &Home) -> bool {
    home.identity().exists() || home.database().exists()
}

/// Adds to the error about a missing daemon that a relay or registry runs beside the default home.
pub(crate) fn running_instead(session: &Session, error: &ApiError) -> Option<ApiError> {
    let usual = error.hint.as_ref().filter(|_| error.code == Code::DaemonNotRunning)?;
    Some(error.clone().hint(format!("{usual}; {}", running_beside(session)?)))
}

/// Says how to reach a relay or registry that runs beside the default home.
pub(super) fn running_beside(session: &Session) -> Option<String> {
    let homes = ROLES.map(|role| (role, home_of(session, role)));
    let (role, home) =
        homes.iter().find(|(_, home)| !session.names_home() && home.holder().is_some())?;
    Some(format!("for the {role} that runs here, add --home {}", shell_path(home.dir())))
}

/// Returns the role's home, which is separate from the agent's by default.
fn home_of(session: &Session, role: &str) -> Home {
    if session.names_home() {
        return session.home.clone();
    }
    let mut name = session.home.dir().as_os_str().to_owned();
    name.push(format!("-{role}"));
    match session.identity_given || homing_os::systemd::credential("identity").is_some() {
        true => Home::at(name).with_identity(session.home.identity()),
        false => Home::at(name),
    }
}
