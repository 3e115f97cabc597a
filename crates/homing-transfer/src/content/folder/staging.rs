//! The directory beside a destination in which its next version is built.
//!
//! ```text
//! .homing-…/new/     the next version; after the swap, the previous one
//!          /blobs/   large files, written while they arrive
//!          /old/     the previous version, where the file system cannot swap two directories
//! ```
//! It holds nothing that exists only there, so the next fetch can discard what a crash has left.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags};

use crate::content::store::shelves::id_of;

/// How often to look whether another fetch has finished. One that was cancelled needs a moment.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// A locked directory that is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Staging {
    dir: PathBuf,
    destination: PathBuf,
    _lock: File,
}

impl Staging {
    pub(super) fn open(destination: &Path) -> io::Result<Self> {
        let name = id_of(destination.file_name().unwrap_or_default().as_bytes()).to_string();
        let dir = destination.with_file_name(format!(".homing-{}", &name[name.len() - 12..]));
        let lock = lock(&dir)?;
        let old = dir.join("old");
        if old.exists() && !destination.exists() {
            std::fs::rename(old, destination)?;
        }
        for leftover in std::fs::read_dir(&dir)? {
            std::fs::remove_dir_all(leftover?.path())?;
        }
        let staging = Self { dir, destination: destination.to_owned(), _lock: lock };
        std::fs::create_dir(staging.next())?;
        std::fs::create_dir(staging.blobs())?;
        Ok(staging)
    }

    pub(super) fn next(&self) -> PathBuf {
        self.dir.join("new")
    }

    pub(super) fn blobs(&self) -> PathBuf {
        self.dir.join("blobs")
    }

    /// Puts the next version in place, and the previous one, if any, at [`Self::next`].
    pub(super) fn swap(&self) -> io::Result<()> {
        let next = self.next();
        let destination = &self.destination;
        if !destination.exists() {
            std::fs::rename(&next, destination)?;
        } else if rustix::fs::renameat_with(CWD, &next, CWD, destination, RenameFlags::EXCHANGE)
            .is_err()
        {
            let old = self.dir.join("old");
            std::fs::rename(destination, &old)?;
            if let Err(error) = std::fs::rename(&next, destination) {
                std::fs::rename(&old, destination)?;
                return Err(error);
            }
            std::fs::rename(&old, &next)?;
        }
        File::open(self.dir.parent().expect("it is beside the destination"))?.sync_all()
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // If the previous version could not be put back, the next fetch tries again.
        if self.destination.exists() || !self.dir.join("old").exists() {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

fn lock(dir: &Path) -> io::Result<File> {
    for _ in 0..LOCK_ATTEMPTS {
        match DirBuilder::new().mode(0o700).create(dir) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let Ok(file) = File::open(dir) else { continue };
        let is_locked = !matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        let Ok(found) = std::fs::symlink_metadata(dir) else { continue };
        // The name is predictable, so in a shared directory someone else could have prepared it.
        if !found.is_dir() || found.uid() != nix::unistd::geteuid().as_raw() {
            let why = format!("{} belongs to someone else; remove it", dir.display());
            return Err(io::Error::new(ErrorKind::PermissionDenied, why));
        }
        if is_locked && found.ino() == file.metadata()?.ino() {
            return Ok(file);
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    Err(io::Error::new(ErrorKind::ResourceBusy, "another fetch is writing to it"))
}
