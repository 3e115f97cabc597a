//! The one check for files, messages and sockets that are about to reach peers.
//!
//! | recognised by | what |
//! |---|---|
//! | its format (`formats`) | any agent's keys, backups, tokens and delegations; header files |
//! | the text of a file in use | this agent's header, env and key files, in any format |
//! | its place (`places`) | any agent's home, its settings and databases, and its socket |
//!
//! It prevents slips. A secret that has been compressed or encrypted passes, which is also the way
//! to hand one over on purpose.

mod excludes;
mod formats;
mod in_use;
mod places;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use homing_api::{ApiError, Code};
use homing_base::text;

pub use self::excludes::Excludes;
use self::in_use::InUse;
pub use self::in_use::{SecretFiles, files_of};
pub use self::places::{at_place, at_socket, is_api_socket, is_often_private};

/// How much of a binary file is read, so that models and images cost little.
const BINARY_BYTES_MAX: u64 = 16 * 1_024;
/// How much of a text is read.
const TEXT_BYTES_MAX: u64 = 1_024 * 1_024;

/// Why something must not leave. The text follows its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Secret {
    #[error("holds a private key")]
    Key,
    #[error("holds a key backup")]
    Backup,
    #[error("holds a fleet token")]
    Token,
    #[error("holds the key of a reference")]
    Delegation,
    #[error("holds the ticket of a shared service")]
    Share,
    #[error("holds the key of a header file")]
    HeaderFile,
    #[error("holds the variables of a service")]
    Variables,
    #[error("is an agent's home")]
    Home,
    #[error("is a private part of an agent's home")]
    State,
    #[error("is an agent's local API, which gives full control of that agent")]
    Socket,
}

impl Secret {
    /// Returns the error for `what`, which cannot be `done`, such as `sent`.
    #[must_use]
    pub fn refusal(self, what: &str, done: &str) -> ApiError {
        let hint = match self {
            Self::Home | Self::State => "copy what peers need to another folder, and name that",
            Self::Socket => "to let a peer manage this agent, grant it console-admin",
            _ => "to hand it over on purpose, encrypt it first, or copy it with scp",
        };
        ApiError::new(Code::Usage, format!("{what} cannot be {done}"))
            .why(format!("it {self}"))
            .hint(hint)
    }
}

/// Recognises secrets. The default knows of no files in use; see [`SecretFiles::read`].
#[derive(Default)]
pub struct Secrets {
    in_use: Vec<InUse>,
    is_for_one_peer: bool,
}

impl Secrets {
    /// Lets pass what is made to be sent to one peer.
    #[must_use]
    pub fn for_one_peer(self) -> Self {
        Self { is_for_one_peer: true, ..self }
    }

    /// Looks at a message, or at the start of a file.
    #[must_use]
    pub fn in_bytes(&self, bytes: &[u8]) -> Option<Secret> {
        let decoded = text::decode(bytes);
        let bytes = decoded.as_deref().map_or(bytes, str::as_bytes);
        formats::secret_in(bytes)
            .or_else(|| self.in_use.iter().find_map(|file| file.secret_in(bytes)))
            .or_else(|| formats::personal_secret_in(bytes).filter(|_| !self.is_for_one_peer))
    }

    /// Looks at a file that has just been opened from `path`, and rewinds it. A link's target is
    /// judged by its place only if `path` is resolved.
    pub fn in_file(&self, path: &Path, mut file: &File) -> io::Result<Option<Secret>> {
        let start = read_start(file)?;
        file.rewind()?;
        Ok(self.in_bytes(&start).or_else(|| places::is_state(path).then_some(Secret::State)))
    }

    /// Works like [`Self::in_file`], and opens the file.
    pub fn in_file_at(&self, path: &Path) -> io::Result<Option<Secret>> {
        self.in_file(path, &open(path)?)
    }
}

/// Opens a file, and does not block if that has become a FIFO.
fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path)
}

fn read_start(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(BINARY_BYTES_MAX as usize);
    let count = file.take(BINARY_BYTES_MAX).read_to_end(&mut bytes)?;
    // The last character may be cut.
    let is_utf_8 = || str::from_utf8(&bytes).err().is_none_or(|error| error.error_len().is_none());
    if count as u64 == BINARY_BYTES_MAX && (is_utf_8() || text::is_utf_16(&bytes)) {
        file.take(TEXT_BYTES_MAX - BINARY_BYTES_MAX).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}
