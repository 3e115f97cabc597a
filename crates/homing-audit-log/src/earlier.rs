//! An agent's other logs: copies from its log keepers, and what this home wrote before a theft.
//!
//! ```text
//! audit-earlier/<begun>/audit/         the log or its copy
//! audit-earlier/<begun>/anchor-*.db    its anchors
//! ```
//! Each directory is laid out like a home, so the commands that read a log work on it.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use homing_core::audit::history::wire::{Refusal, Upload};
use homing_core::audit::{begun, epoch_of, read_log};
use homing_types::{IdentityKey, NodeId, Wall};

use crate::copies::names;
use crate::copy::{Extension, LogCopy, storage};
use crate::error::{LogError, io_error};
use crate::log::prepare;
use crate::reader::is_copy;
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

/// Lists the other logs of the agent whose present one is in `dir`, newest first.
#[must_use]
pub fn earlier_logs(dir: &Path) -> Vec<PathBuf> {
    let newest_first = names::<u64>(&dir.with_file_name(EARLIER)).into_iter().rev();
    let logs = newest_first.map(|begun| earlier_log(dir, Wall(begun)));
    logs.filter(|log| log.join("wal").is_dir() || is_copy(log)).collect()
}

/// Returns how many entries of an earlier log are here, or `None` if this home has the log itself.
#[must_use]
pub fn recalled_size(dir: &Path, begun: Wall) -> Option<u64> {
    let log = Some(earlier_log(dir, begun)).filter(|log| !log.join("wal").is_dir())?;
    Some(LogCopy::open(log).map_or(0, |copy| copy.size))
}

/// Extends the copy of an earlier log with the entries that a keeper has returned.
///
/// # Errors
/// Why they were not stored.
pub fn store_recalled(dir: &Path, owner: NodeId, upload: &Upload) -> Result<(), Refusal> {
    let extension = Extension::verify(owner, upload)?;
    let mut copy = LogCopy::open(earlier_log(dir, extension.begun)).map_err(storage)?;
    if extension.follows(&mut copy)? { extension.append_to(&mut copy) } else { Ok(()) }
}

fn earlier_log(dir: &Path, begun: Wall) -> PathBuf {
    dir.with_file_name(EARLIER).join(begun.0.to_string()).join(LOG)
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
