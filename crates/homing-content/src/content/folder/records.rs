//! The files in which the store remembers something about a directory outside it.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::content::limits::DESTINATIONS_MAX;
use crate::content::store::shelves::{Shelf, Shelves, id_of};

/// Returns where the record of one kind about a directory is.
pub(super) fn path(shelves: &Shelves, kind: &str, about: &Path) -> PathBuf {
    let name = id_of(about.as_os_str().as_bytes()).to_string();
    shelves.dir(Shelf::Top).join(kind).join(name)
}

pub(super) fn save(shelves: &Shelves, record: &Path, bytes: &[u8]) -> io::Result<()> {
    let top = shelves.dir(Shelf::Top);
    let owner = std::fs::metadata(top.parent().expect("the store is in a home"))?;
    let dir = record.parent().expect("it is in the store");
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    homing_os::disk::replace_file(record, bytes)?;

    // Root can act for another user's daemon, which must still be able to use its home.
    for path in [&top, dir, record] {
        let _ = std::os::unix::fs::chown(path, Some(owner.uid()), Some(owner.gid()));
    }
    Ok(())
}

/// Bounds the records of this one's kind, for a job that uses a new directory each time.
pub(super) fn forget_oldest(record: &Path) {
    let dir = record.parent().expect("it is in the store");
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let dated =
        entries.filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path())));
    let mut dated: Vec<_> = dated.collect();
    dated.sort_unstable();
    for (_, path) in dated.into_iter().rev().skip(DESTINATIONS_MAX) {
        let _ = std::fs::remove_file(path);
    }
}
