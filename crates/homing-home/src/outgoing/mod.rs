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
mod reading;
mod secret;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Seek};
use std::path::Path;

use homing_types::text;
use zeroize::Zeroizing;

pub use self::excludes::{Excludes, Omission};
use self::in_use::InUse;
pub use self::in_use::{SecretFiles, files_of};
pub use self::places::{at_place, at_socket, is_api_socket, is_often_private};
use self::reading::{open, read_start};
pub use self::secret::Secret;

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
        self.in_decoded(decoded.as_deref().map_or(bytes, str::as_bytes)).or_else(|| {
            // Secrets are ASCII, so this finds them in any Unicode encoding, and in a mix of them.
            let narrowed = || bytes.iter().copied().filter(|byte| *byte != 0).collect::<Vec<_>>();
            self.in_decoded(&Zeroizing::new(bytes.contains(&0).then(narrowed)?))
        })
    }

    fn in_decoded(&self, bytes: &[u8]) -> Option<Secret> {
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

impl SecretFiles {
    /// Reads the files for one check, because a key can be replaced at any time. This blocks.
    #[must_use]
    pub fn read(&self) -> Secrets {
        Secrets { in_use: self.texts(), is_for_one_peer: false }
    }
}
