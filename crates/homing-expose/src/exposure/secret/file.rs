//! Reads a header file for each request. Its times and size would not show every change.

use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code};
use homing_control::agent::blocking;
use nix::libc::{O_NOCTTY, O_NONBLOCK};
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::warn;

use super::limits::{FILE_BYTES_MAX, REREAD_PAUSE, REREADS_MAX};
use super::syntax::{self, SecretHeaders};

/// The header file of a running service.
pub(crate) struct HeaderFile {
    path: PathBuf,
    /// Locked during a read, so that a stalled disk takes only one thread.
    was_usable: Mutex<bool>,
}

impl HeaderFile {
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), was_usable: Mutex::new(true) }
    }

    /// Returns what the file holds now. Earlier content is never used: its owner has withdrawn it.
    pub(crate) async fn current(&self) -> Option<SecretHeaders> {
        let mut was_usable = self.was_usable.lock().await;
        let mut headers = load(&self.path).await;
        for _ in 0..REREADS_MAX {
            if headers.is_ok() || !*was_usable {
                break;
            }
            sleep(REREAD_PAUSE).await;
            headers = load(&self.path).await;
        }
        if std::mem::replace(&mut *was_usable, headers.is_ok())
            && let Err(error) = &headers
        {
            warn!(%error, reason = error.why.as_deref(), "requests fail until the file is repaired");
        }
        headers.ok()
    }
}

/// Works like [`read`], off the async threads.
pub(crate) async fn load(path: &Path) -> Result<SecretHeaders, ApiError> {
    let path = path.to_owned();
    blocking(move || read(&path)).await?
}

pub(super) fn read(path: &Path) -> Result<SecretHeaders, ApiError> {
    let unusable = |why: String, hint: &str| {
        let message = format!("cannot use the header file {}", path.display());
        ApiError::new(Code::Usage, message).why(why).hint(hint)
    };
    let bytes = read_steady(path, FILE_BYTES_MAX).map_err(|error| {
        unusable(error.to_string(), "save the headers in a file that the daemon's user can read")
    })?;
    syntax::parse(&bytes).map_err(|error| {
        unusable(error.to_string(), "write one header a line, such as Authorization: Bearer KEY")
    })
}

/// Reads twice, because a file that is rewritten during a read can yield part of a key, or parts of two.
pub(crate) fn read_steady(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let bytes = read_bytes(path, bytes_max)?;
    if bytes != read_bytes(path, bytes_max)? {
        return Err(io::Error::other("it changed while it was being read"));
    }
    Ok(bytes)
}

fn read_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Opening a pipe would otherwise wait for its writer.
    let file = OpenOptions::new().read(true).custom_flags(O_NONBLOCK | O_NOCTTY).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // Without room, the first read takes 32 bytes, and two attempts could break off alike.
    let mut bytes = Vec::with_capacity(bytes_max as usize);
    if file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::other(format!("it has more than {bytes_max} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;

    #[test]
    fn a_file_that_is_being_rewritten_yields_no_part_of_a_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let versions = ["a", "b"].map(|it| format!("Authorization: Bearer {}\n", it.repeat(40)));
        thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for version in versions.iter().cycle().take(2_000) {
                    fs::write(file.path(), version).unwrap();
                }
            });
            while !writer.is_finished() {
                let bytes = read_steady(file.path(), FILE_BYTES_MAX).unwrap_or_default();
                let is_whole = versions.iter().any(|version| version.as_bytes() == bytes);
                assert!(is_whole || syntax::parse(&bytes).is_err(), "{bytes:?}");
            }
        });
    }
}
