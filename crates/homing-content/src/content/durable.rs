//! Makes many files survive a power loss, in the way that costs least.

use std::fs::File;
use std::io;
use std::path::PathBuf;

/// The number of files above which one sync of their file system may be faster than one of each.
const MANY_FILES: usize = 128;
/// Files of this mean size are worth a sync each, which does not wait for other programs' writes.
const LARGE_BYTES: u64 = 1 << 20;

/// Syncs files and directories of one file system, which have `bytes` in all.
pub(super) fn sync(paths: &[PathBuf], bytes: u64) -> io::Result<()> {
    if paths.len() > MANY_FILES && bytes / (paths.len() as u64) < LARGE_BYTES {
        return sync_many(paths);
    }
    paths.iter().try_for_each(|path| File::open(path)?.sync_all())
}

#[cfg(target_os = "linux")]
fn sync_many(paths: &[PathBuf]) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(&paths[0])?)?)
}

/// Hands each file to the drive, and then has the drive empty its cache once.
#[cfg(not(target_os = "linux"))]
fn sync_many(paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        rustix::fs::fsync(File::open(path)?)?;
    }
    File::open(&paths[0])?.sync_all()
}

/// Lets the kernel reuse the memory that holds the synced part of a file.
#[cfg(target_os = "linux")]
pub(super) fn uncache(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn uncache(_: &File) {}
