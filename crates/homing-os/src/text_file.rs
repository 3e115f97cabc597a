//! Reads user-supplied text files, up to a size limit, in the encodings of [`homing_types::text`].

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code};
use homing_types::text::{self, EncodingError};
use zeroize::Zeroizing;

/// Reads a text file or a pipe, such as a shell's `<(command)`.
///
/// # Errors
/// See [`TextFileError`]. Converting it to [`ApiError`] adds a hint.
pub fn read(path: &Path, bytes_max: u64) -> Result<String, TextFileError> {
    let failed = |source| TextFileError::Read { path: path.into(), source };
    let mut file = open(path).map_err(failed)?;
    // It may hold a secret.
    let mut bytes = Zeroizing::new(Vec::new());
    file.by_ref().take(bytes_max.saturating_add(1)).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > bytes_max {
        return Err(TextFileError::TooLarge { path: path.into(), max: bytes_max });
    }
    let text = text::decode(&bytes)
        .map_err(|source| TextFileError::Encoding { path: path.into(), source })?;
    Ok(text.into_owned())
}

/// Opens a file that a user has named, which may be `/dev/stdin`.
///
/// # Errors
/// Fails as [`File::open`] does.
pub fn open(path: &Path) -> io::Result<File> {
    // Linux cannot open it by name if it is a socket, as under Node.js, or another user's pipe.
    if path == Path::new("/dev/stdin") {
        return io::stdin().as_fd().try_clone_to_owned().map(File::from);
    }
    File::open(path)
}

/// Returns whether `path` stands for a descriptor of this process, as a shell's `<(command)` does.
/// Such a file may be readable only once, and another process finds something else there.
#[must_use]
pub fn is_descriptor(path: &Path) -> bool {
    ["/dev/stdin", "/dev/fd", "/proc"].iter().any(|dir| path.starts_with(dir))
}

/// A failure to read a text file.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    /// The file cannot be opened or read.
    #[error("cannot read {path}")]
    Read {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The file exceeds the size limit.
    #[error("{path} has more than {max} bytes")]
    TooLarge {
        /// The affected path.
        path: PathBuf,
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
}

/// The hint for any [`EncodingError`].
pub const SAVE_AS_UTF_8: &str = "save the file as UTF-8";

impl From<&TextFileError> for ApiError {
    fn from(error: &TextFileError) -> Self {
        let convert = |code| ApiError::new(code, error.to_string());
        match error {
            TextFileError::Read { source, .. } => match source.kind() {
                io::ErrorKind::NotFound => convert(Code::NotFound),
                io::ErrorKind::PermissionDenied => convert(Code::PermissionDenied)
                    .hint("run as the file's owner, or let this user read it"),
                _ => convert(Code::Usage),
            }
            .why(source.to_string()),
            TextFileError::TooLarge { .. } => {
                convert(Code::Usage).hint("check that this is the right file")
            }
            TextFileError::Encoding { source, .. } => {
                convert(Code::Usage).why(source.to_string()).hint(SAVE_AS_UTF_8)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_whole_or_refused_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notes.txt");
        let convert = |bytes: &[u8], max| {
            std::fs::write(&path, bytes).unwrap();
            read(&path, max).map_err(|error| ApiError::from(&error))
        };
        assert_eq!(convert(b"\xef\xbb\xbfabc", 6).unwrap(), "abc");
        assert!(convert(b"abcd", 3).unwrap_err().message.contains("more than 3 bytes"));
        let latin = convert(b"\xe4", 9).unwrap_err();
        assert_eq!((latin.code, latin.hint.as_deref()), (Code::Usage, Some(SAVE_AS_UTF_8)));
        let missing = read(&dir.path().join("none"), 9).unwrap_err();
        assert_eq!(ApiError::from(&missing).code, Code::NotFound);
    }
}
