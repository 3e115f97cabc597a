//! Opens the local files that are to be published, and says why one cannot be.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use homing_api::{ApiError, Code};
use nix::fcntl::OFlag;

use super::limits::CONTENT_BYTES_MAX;
use super::store::shelves::FileStamp;

/// Opens a regular file for import.
pub(crate) fn open(path: &Path) -> io::Result<(File, FileStamp)> {
    // Do not block on a FIFO that has no writer.
    let file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    if metadata.len() > CONTENT_BYTES_MAX {
        return Err(io::Error::other("it exceeds 1 PiB"));
    }
    Ok((file, FileStamp::of(&metadata)))
}

/// Returns whether a file still has what it had when the import began.
///
/// A log may have grown, since its beginning is a log too. Half a checkpoint also grows, and is
/// useless, so only a name can tell the two apart.
pub(crate) fn is_steady(path: &Path, before: FileStamp, now: FileStamp) -> bool {
    now == before || (now.extends(before) && is_log(path))
}

fn is_log(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let has_word = |wanted: &[&str]| {
        name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| wanted.contains(&word))
    };
    match name.rsplit_once('.').map_or("", |(_, extension)| extension) {
        "log" | "out" | "err" | "wandb" => true,
        "" | "txt" | "csv" | "jsonl" => {
            has_word(&["log", "logs", "metrics", "events", "stdout", "stderr"])
                || path.parent().is_some_and(|dir| dir.ends_with("logs"))
        }
        _ => has_word(&["tfevents"]),
    }
}

pub(crate) fn refusal(what: &str, why: impl ToString) -> ApiError {
    ApiError::new(Code::Usage, format!("{what} cannot be published")).why(why.to_string())
}

pub(crate) fn being_written(what: &str, name: &str) -> ApiError {
    let name = if name == what { "it" } else { name };
    refusal(what, format!("{name} changed while it was being read"))
        .hint("publish it once it is complete; only a log, such as NAME.log, may grow meanwhile")
}
