//! Makes `restart` commands take turns, because each has to question a daemon that is not stopping.

use std::fs::{File, TryLockError};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use homing_api::{ApiError, Code, HOMING};

use super::replacement;
use crate::commands::launch;
use crate::session::Session;

/// Waits for earlier restarts. Later ones wait until the result is dropped.
pub(super) async fn wait(session: &Session) -> Result<Option<File>, ApiError> {
    // No daemon has run in an empty home, and only such a home may become a temporary one.
    if !session.home.dir().read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(None);
    }
    // The start explains a home that cannot be written.
    let Ok(place) = File::options().create(true).append(true).mode(0o600).open(path(session))
    else {
        return Ok(None);
    };
    lock(session, &place).await;
    // A replacement outlives a command that was interrupted.
    if let Ok(turn) = File::open(replacement::turn_file(session)) {
        lock(session, &turn).await;
    }
    if place.metadata().is_ok_and(|file| file.nlink() == 0) {
        return Err(cancelled());
    }
    Ok(Some(place))
}

/// Polls, so that `--timeout` can end the wait.
async fn lock(session: &Session, file: &File) {
    let mut note = Some("waiting for another restart to finish");
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        if let Some(note) = note.take() {
            session.out.advise(note);
        }
        tokio::time::sleep(launch::POLL_INTERVAL).await;
    }
}

/// Makes the restarts that are waiting fail.
pub(super) fn cancel(session: &Session) {
    let _ = std::fs::remove_file(path(session));
}

pub(super) fn cancelled() -> ApiError {
    ApiError::new(Code::DaemonNotRunning, "`homing down` has cancelled the restart")
        .hint(format!("{HOMING} up"))
}

fn path(session: &Session) -> PathBuf {
    session.home.dir().join("restart.queue")
}
