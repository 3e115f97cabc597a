//! `proxy.json`: the proxy and certificate variables of the last `homing up`, for later starts.
//!
//! They rank below the environment. A proxy's URL may hold a password, so the file has mode 0600.

use std::io::ErrorKind;

use homing_http::Variables;
use homing_os::text_file::{self, TextFileError};

use super::error::ConfigError;
use super::{file, reader};
use crate::home::Home;

/// Reads the saved variables. A missing file means that there are none.
///
/// # Errors
/// See [`ConfigError`].
pub fn saved(home: &Home) -> Result<Variables, ConfigError> {
    let path = home.saved_variables();
    let text = match text_file::read(&path, reader::FILE_BYTES_MAX) {
        Err(TextFileError::Read { source, .. })
            if matches!(source.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
        {
            return Ok(Variables::default());
        }
        read => read?,
    };
    // The parser's message could quote a password.
    let source = std::io::Error::other("it is damaged; remove it, and set the variables again");
    serde_json::from_str(&text).map_err(|_| ConfigError::Read { path, source })
}

/// Returns the variables of this process, completed by the saved ones.
///
/// # Errors
/// As [`saved`].
pub fn effective(home: &Home) -> Result<Variables, ConfigError> {
    Ok(Variables::of_process().or_saved(saved(home)?))
}

/// Replaces the saved variables, and returns whether they changed.
///
/// # Errors
/// [`ConfigError::Write`].
pub fn save(home: &Home, variables: &Variables) -> Result<bool, ConfigError> {
    let path = home.saved_variables();
    let text = format!("{:#}\n", serde_json::json!(variables));
    let written = match std::fs::read(&path) {
        Err(_) if variables.is_empty() => return Ok(false),
        Ok(old) if old == text.as_bytes() => return Ok(false),
        _ if variables.is_empty() => std::fs::remove_file(&path),
        _ => file::replace(&path, &text),
    };
    written.map(|()| true).map_err(|source| ConfigError::Write { path, source })
}
