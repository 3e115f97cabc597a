//! The directory in which the files of a destination's next version wait until all are ready.
//!
//! ```text
//! .homing-…/new/     what the destination lacks
//!          /blobs/   large files, written while they arrive; links to those that they replace
//! ```
//! It holds nothing that exists only there, so the next fetch can discard what a crash has left.

use std::fs::{DirBuilder, File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{AccessFlags, access};

use super::manifest::inside;
use crate::content::durable;
use crate::content::limits::MIRROR_BYTES_MIN;
use crate::content::store::shelves::id_of;

/// How often to look whether another fetch has finished. One that was cancelled needs a moment.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// Its name inside a volume.
pub(super) const STAGING: &str = ".homing-staging";

/// A locked directory that is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Staging {
    dir: PathBuf,
    _lock: File,
    unsynced: Vec<PathBuf>,
    unsynced_bytes: u64,
}

impl Staging {
    /// Opens one beside a destination, where its readers do not see it, or else within it.
    pub(super) fn open(destination: &Path) -> io::Result<Self> {
        let is_closed = |dir: &Path| access(dir, AccessFlags::W_OK).is_err();
        if destination.exists()
            && (is_mount_point(destination) || destination.parent().is_none_or(is_closed))
        {
            return Self::within(destination);
        }
        let name = id_of(destination.file_name().unwrap_or_default().as_bytes()).to_string();
        let dir = destination.with_file_name(format!(".homing-{}", &name[name.len() - 12..]));
        let lock = lock(&dir)?;
        // A crash of 0.3.0 can have left the destination here.
        let old = dir.join("old");
        if old.exists() && !destination.exists() {
            std::fs::rename(old, destination)?;
        }
        Self::prepare(lock, dir)
    }

    pub(super) fn within(volume: &Path) -> io::Result<Self> {
        let dir = volume.join(STAGING);
        Self::prepare(lock(&dir)?, dir)
    }

    fn prepare(lock: File, dir: PathBuf) -> io::Result<Self> {
        for leftover in std::fs::read_dir(&dir)? {
            std::fs::remove_dir_all(leftover?.path())?;
        }
        let mut staging = Self { dir, _lock: lock, unsynced: Vec::new(), unsynced_bytes: 0 };
        std::fs::create_dir(staging.reserve(b"", 0))?;
        std::fs::create_dir(staging.blobs())?;
        Ok(staging)
    }

    pub(super) fn is_at(&self, path: &Path) -> bool {
        self.dir == path
    }

    pub(super) fn next(&self) -> PathBuf {
        self.dir.join("new")
    }

    pub(super) fn blobs(&self) -> PathBuf {
        self.dir.join("blobs")
    }

    /// Returns the place for an entry, which [`Self::sync`] then covers.
    pub(super) fn reserve(&mut self, path: &[u8], size: u64) -> PathBuf {
        let place = inside(&self.next(), path);
        self.unsynced.push(place.clone());
        self.unsynced_bytes += size;
        place
    }

    /// Links to a large file that will be replaced, since freeing it would slow that step down.
    pub(super) fn hold(&self, path: &Path, found: &Metadata) {
        if found.len() >= MIRROR_BYTES_MIN {
            let _ = std::fs::hard_link(path, self.blobs().join(found.ino().to_string()));
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        durable::sync(&self.unsynced, self.unsynced_bytes)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Returns whether files cannot be moved into a directory from its parent.
pub(super) fn is_mount_point(dir: &Path) -> bool {
    let Some(outer) = dir.parent() else { return true };
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    // A bind mount can have its parent's device. Renaming `.` always fails, but says so first.
    device(dir) != device(outer)
        || std::fs::rename(dir.join("."), outer.join("."))
            .is_err_and(|e| e.kind() == ErrorKind::CrossesDevices)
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
