//! A file, socket or directory that this process uses, and whose path another may take over.
//!
//! After a home was deleted or moved, its paths may belong to a new daemon by the time that the old
//! one stops. So a process removes only what is still its own.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What was at a path when this process took it.
#[derive(Debug)]
pub struct OwnFile {
    path: PathBuf,
    found: Metadata,
    /// While it is open, nothing else can get its number. A socket's listener does the same.
    opened: Option<File>,
}

impl OwnFile {
    /// Takes what is at `path` now.
    ///
    /// # Errors
    /// Fails if nothing is there.
    pub fn at(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), found: path.metadata()?, opened: File::open(path).ok() })
    }

    /// Returns whether it has been deleted or replaced. A failing disk proves neither.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        match self.path.metadata() {
            Ok(found) => self.is_same(&found) == Some(false),
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }

    /// Removes the file, but only if it is certain that no other has taken its place.
    pub fn remove(&self) {
        if self.path.symlink_metadata().is_ok_and(|found| self.is_same(&found) == Some(true)) {
            let _ = std::fs::remove_file(&self.path);
        }
    }

    /// Returns `None` if the disk does not tell.
    fn is_same(&self, other: &Metadata) -> Option<bool> {
        // Some file systems give an open file a new number, as an overlay does at the first write.
        let own = match &self.opened {
            Some(file) => &file.metadata().ok()?,
            None => &self.found,
        };
        Some((other.dev(), other.ino()) == (own.dev(), own.ino()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_link_that_took_the_path_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("mark"), dir.path().join("moved"));
        File::create(&path).unwrap();
        let own = OwnFile::at(&path).unwrap();
        std::fs::rename(&path, &moved).unwrap();
        std::os::unix::fs::symlink(&moved, &path).unwrap();
        own.remove();
        assert!(path.is_symlink());
    }

    #[test]
    fn a_socket_that_took_the_path_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let bind = || (UnixListener::bind(&path).unwrap(), OwnFile::at(&path).unwrap());
        let (_listener, old) = bind();
        assert!(!old.is_gone());
        std::fs::remove_file(&path).unwrap();
        assert!(old.is_gone());
        let (_listener, new) = bind();
        old.remove();
        assert!(path.exists());
        new.remove();
        assert!(!path.exists());
    }
}
