//! Configuration errors.

use std::path::PathBuf;

use homing_os::text_file::TextFileError;
use homing_types::text::EncodingError;

use super::keys::Key;
use super::value::{Origin, cut};

/// A failure to read or change the configuration. The file is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file cannot be written.
    #[error("cannot write {path}")]
    Write {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid TOML.
    #[error("{path} is not valid TOML: {message}")]
    Syntax {
        /// The affected path.
        path: PathBuf,
        /// The parser's message, including the position.
        message: String,
    },
    /// The file exceeds the size limit.
    #[error("{path} is too large for a configuration file: {bytes} bytes, limit {max}")]
    TooLarge {
        /// The affected path.
        path: PathBuf,
        /// The size of the file.
        bytes: u64,
        /// The limit in bytes.
        max: u64,
    },
    /// The file has an unsupported encoding.
    #[error("{path} is not UTF-8 text")]
    Encoding {
        /// The affected path.
        path: PathBuf,
        /// The encoding that was found.
        #[source]
        source: EncodingError,
    },
    /// The key does not exist.
    #[error("unknown configuration key {key}")]
    UnknownKey {
        /// The key as written.
        key: String,
        /// The most similar valid key.
        nearest: Option<&'static str>,
        /// The file that contains the key, or `None` for the command line.
        place: Option<String>,
    },
    /// The value is not valid for its key.
    #[error("{key} = {value} is not valid: {why}")]
    Value {
        /// The name of the setting.
        key: &'static str,
        /// The value as written, cut to 200 characters.
        value: String,
        /// The reason the value was rejected.
        why: String,
        /// The description of the setting.
        expected: &'static str,
        /// Where the value comes from.
        origin: Origin,
    },
}

impl From<TextFileError> for ConfigError {
    fn from(error: TextFileError) -> Self {
        match error {
            TextFileError::Read { path, source } => Self::Read { path, source },
            TextFileError::TooLarge { path, max } => {
                let bytes = path.metadata().map_or(0, |metadata| metadata.len()).max(max + 1);
                Self::TooLarge { path, bytes, max }
            }
            TextFileError::Encoding { path, source } => Self::Encoding { path, source },
        }
    }
}

pub(super) fn unknown(name: &str) -> ConfigError {
    ConfigError::UnknownKey { key: cut(name), nearest: Key::nearest(name), place: None }
}
