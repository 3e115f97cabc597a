//! Reads proofs and checkpoints, even after an editor or a Windows shell has saved them.

use std::path::Path;

use homing_api::{ApiError, Code};
use homing_core::audit::SignedNote;
use homing_core::audit::limits::{BUNDLE_BYTES_MAX, HISTORY_BYTES_MAX};
use homing_os::text_file;

use crate::session::{api_error, read_stdin, unreadable_stdin};

/// The largest proof is a history. Any other also fits if it is encoded as UTF-16.
const FILE_BYTES_MAX: u64 = HISTORY_BYTES_MAX as u64;

/// Reads a file, or standard input for `-`, and normalises line endings and trailing white space.
pub(super) fn text(file: &Path) -> Result<String, ApiError> {
    let text = if file == Path::new("-") {
        let bytes = read_stdin(FILE_BYTES_MAX)?;
        homing_types::text::decode(&bytes).map_err(unreadable_stdin)?.into_owned()
    } else {
        text_file::read(file, FILE_BYTES_MAX).map_err(api_error)?
    };
    if text.len() > BUNDLE_BYTES_MAX && !super::places::is_bundle(&text) {
        return Err(ApiError::new(Code::Usage, "a proof must not be larger than 1 MiB"));
    }
    Ok(text.trim().lines().flat_map(|line| [line.trim_end(), "\n"]).collect())
}

pub(super) fn checkpoint(file: &Path) -> Result<SignedNote, ApiError> {
    let invalid = |why: String| {
        ApiError::new(Code::Usage, format!("cannot read a checkpoint from {}", file.display()))
            .why(why)
    };
    let text = text(file)
        .map_err(|error| invalid(error.why.clone().unwrap_or_else(|| error.message.clone())))?;
    SignedNote::parse(&text).map_err(|error| invalid(error.to_string()))
}
