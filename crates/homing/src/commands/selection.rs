//! Checks that `--home`, `--identity` and their variables all select the same agent.

use std::path::Path;
use std::time::Duration;

use homing_api::{ApiError, Code};

use crate::args::Command;
use crate::session::Session;

/// How long the daemon behind `HOMING_SOCKET` has to say which directory it uses.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if `command` would act on an agent other than the one that the user selected.
pub(super) async fn check(session: &Session, command: &Command) -> Result<(), ApiError> {
    let uses_socket = match command {
        Command::Audit(_) => false,
        Command::Doctor | Command::Restart(_) | Command::SupportBundle(_) => true,
        // These ask a running daemon where its key is.
        Command::Key(_) | Command::Record(_) => session.home.holder().is_some(),
        _ => command.acts_as_daemon() || command.serves(),
    };
    if uses_socket && session.home_given {
        check_socket(session).await?;
    }
    if command.acts_as_daemon() {
        session.check_identity().await?;
    }
    Ok(())
}

/// Fails if `HOMING_SOCKET` leads to the daemon of a directory other than `--home`.
async fn check_socket(session: &Session) -> Result<(), ApiError> {
    let home = session.home.dir();
    if !session.home.socket().is_ok_and(|socket| !socket.starts_with(home)) {
        return Ok(());
    }
    let Ok(Ok(info)) = tokio::time::timeout(ANSWER_TIMEOUT, session.client()?.info()).await else {
        return Ok(());
    };
    // A container may see the daemon's directory under another path.
    let is_same = session.home.holder() == Some(Some(info.pid))
        || home.canonicalize().is_ok_and(|home| {
            Path::new(&info.home).canonicalize().is_ok_and(|theirs| theirs == home)
        });
    if is_same {
        return Ok(());
    }
    Err(ApiError::new(Code::Usage, "--home and HOMING_SOCKET select different agents")
        .why(format!("HOMING_SOCKET belongs to the agent in {}", info.home))
        .hint("unset HOMING_SOCKET, or omit --home"))
}
