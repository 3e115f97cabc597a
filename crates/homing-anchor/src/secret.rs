//! Reads secrets from private files. They never appear in arguments or logs.

use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::sys::statvfs::{FsFlags, fstatvfs};
use zeroize::Zeroizing;

use crate::limits::SECRET_BYTES_MAX;

/// The trimmed contents of a secret file, zeroed on drop.
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Reads a regular file that is private to its owner or on a read-only mount.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        let failed = |source| SecretError::Io { path: path.into(), source };
        let mut options = std::fs::OpenOptions::new();
        // A pipe would block here.
        let nonblock = nix::fcntl::OFlag::O_NONBLOCK.bits();
        let file = options.read(true).custom_flags(nonblock).open(path).map_err(failed)?;
        let about = file.metadata().map_err(failed)?;
        if !about.is_file() || about.len() > SECRET_BYTES_MAX {
            return Err(SecretError::NoSecret { path: path.into() });
        }
        if about.mode() & 0o077 != 0 {
            // Container secrets are mounted read-only, where `chmod` is not possible.
            if !fstatvfs(&file).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_RDONLY)) {
                return Err(SecretError::Open { path: path.into(), mode: about.mode() & 0o777 });
            }
            tracing::warn!(path = %path.display(), "other users can read this secret; mount it with mode 0400");
        }
        let mut bytes = Zeroizing::new(Vec::new());
        file.take(SECRET_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
        let text =
            homing_types::text::decode(&bytes).map_err(std::io::Error::other).map_err(failed)?;
        let text = Zeroizing::new(text.into_owned());
        Ok(Self(Zeroizing::new(text.trim().to_owned())))
    }

    /// Returns the secret.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// An error from reading a secret file.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// Other users can access the file.
    #[error(
        "{path} is accessible to other users (mode {mode:03o}); use chmod to set its mode to 600"
    )]
    Open {
        /// The path of the file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The path is not a regular file, or the file is too large.
    #[error("{path} is not a regular file, or is too large for a key or passphrase")]
    NoSecret {
        /// The path of the file.
        path: PathBuf,
    },
}
