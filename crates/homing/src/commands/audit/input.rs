//! Reads proofs and checkpoints, even after an editor or a Windows shell has saved them.

use std::io::Read;
use std::path::Path;

use homing_api::{ApiError, Code};
use homing_core::audit::SignedNote;
use homing_core::audit::limits::BUNDLE_BYTES_MAX;
use homing_node::text_file;

/// The maximum size of a proof encoded as UTF-16 with a byte-order mark.
const FILE_BYTES_MAX: u64 = 2 * BUNDLE_BYTES_MAX as u64 + 2;

/// Reads a file, or standard input for `-`, and normalises line endings and trailing white space.
pub(super) fn text(file: &Path) -> Result<String, ApiError> {
    let text = match file == Path::new("-") {
        true => stdin().map_err(|e| {
            ApiError::new(Code::Usage, "cannot read standard input").why(e.to_string())
        })?,
        false => text_file::read(file, FILE_BYTES_MAX).map_err(|error| ApiError::from(&error))?,
    };
    if text.len() > BUNDLE_BYTES_MAX {
        return Err(ApiError::new(Code::Usage, "a proof must not be larger than 1 MiB"));
    }
    Ok(text.trim().lines().flat_map(|line| [line.trim_end(), "\n"]).collect())
}

fn stdin() -> std::io::Result<String> {
    let mut bytes = Vec::new();
    std::io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(homing_base::text::decode(&bytes).map_err(std::io::Error::other)?.into_owned())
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
