//! The logs that a home wrote before its key was stolen.
//!
//! ```text
//! audit-earlier/<begun>/audit/         the log, unchanged
//! audit-earlier/<begun>/anchor-*.db    its anchors
//! ```
//! Each directory is laid out like a home, so the commands that read a log work on it.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use homing_base::IdentityKey;
use homing_core::audit::{begun, epoch_of, read_log};

use crate::copies::names;
use crate::error::{LogError, io_error};
use crate::log::prepare;
use crate::wal::sync_dir;

const EARLIER: &str = "audit-earlier";
const LOG: &str = "audit";

/// Moves the log in `dir` out of the way if `identity` has begun a later epoch.
///
/// # Errors
/// [`LogError::StolenKey`] if it is the log that has the later epoch, [`LogError::Locked`] or
/// [`LogError::Io`].
pub fn set_aside_if_stolen(dir: &Path, identity: &IdentityKey) -> Result<(), LogError> {
    // Opening the log reports a directory that is unreadable or someone else's.
    let delegation = std::fs::read(dir.join("delegation")).unwrap_or_default();
    let epoch = epoch_of(&delegation);
    if epoch == identity.epoch() {
        return Ok(());
    }
    let own = read_log(&delegation).filter(|(owner, _)| *owner == identity.node_id());
    let Some(begun) = own.and_then(|(_, key)| begun(&key.name)) else { return Ok(()) };
    if epoch > identity.epoch() {
        return Err(LogError::StolenKey { dir: dir.to_owned() });
    }
    let _lock = prepare(dir)?;
    move_log(dir, &dir.with_file_name(EARLIER).join(begun.0.to_string())).map_err(io_error(dir))
}

/// Lists the logs that were set aside from `dir`, newest first.
#[must_use]
pub fn earlier_logs(dir: &Path) -> Vec<PathBuf> {
    let earlier = dir.with_file_name(EARLIER);
    let newest_first = names::<u64>(&earlier).into_iter().rev();
    newest_first.map(|begun| earlier.join(begun.to_string()).join(LOG)).collect()
}

/// Moves the log last, so that the next start completes an interrupted move.
fn move_log(dir: &Path, to: &Path) -> io::Result<()> {
    let home = dir.with_file_name(".");
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    sync_dir(&home.join(EARLIER))?;
    for name in names::<String>(&home) {
        if name.starts_with("anchor-") && name.contains(".db") {
            std::fs::rename(home.join(&name), to.join(&name))?;
        }
    }
    std::fs::rename(dir, to.join(LOG))?;
    sync_dir(to)?;
    sync_dir(&home)
}
