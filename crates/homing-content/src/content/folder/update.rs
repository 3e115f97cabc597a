//! Moves a staged version into its destination.
//!
//! Directories stay, because a container may have mounted any of them. Each file and each new
//! directory appears in one step, and [`MARKER`] is there from the first step to the last.

use std::collections::BTreeSet;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use homing_types::ContentId;
use nix::fcntl::OFlag;
use nix::unistd::{AccessFlags, access};
use parking_lot::RwLock;

/// The file that says that a directory has parts of two versions.
pub(super) const MARKER: &str = "HOMING-INCOMPLETE.txt";

/// Each update holds a share of this from its first step to its last.
static RUNNING: RwLock<()> = RwLock::new(());

/// Waits for the updates that have begun, and lets no other begin. A program calls it before it exits.
pub fn finish_updates() {
    std::mem::forget(RUNNING.write());
}

/// One change to a destination.
pub(super) enum Step {
    Move {
        from: PathBuf,
        to: PathBuf,
    },
    /// Removes a file, or a directory that the earlier steps have emptied.
    Remove {
        path: PathBuf,
        inode: u64,
        is_dir: bool,
    },
}

impl Step {
    pub(super) fn removal(path: PathBuf, found: &Metadata) -> Self {
        Self::Remove { path, inode: found.ino(), is_dir: found.is_dir() }
    }

    fn directory(&self) -> &Path {
        let (Self::Move { to: path, .. } | Self::Remove { path, .. }) = self;
        path.parent().expect("the root directory is never replaced")
    }

    pub(super) fn run(&self) -> io::Result<()> {
        match self {
            Self::Move { from, to } => match std::fs::rename(from, to) {
                // A file that is mounted on its own can only be overwritten.
                Err(e) if e.kind() == ErrorKind::ResourceBusy && to.is_file() => {
                    let mut file = File::create(to)?;
                    io::copy(&mut File::open(from)?, &mut file)?;
                    file.sync_all()
                }
                moved => moved,
            },
            Self::Remove { path, inode, is_dir } => {
                // What the user has put there since the survey stays, and so does a mount point.
                if !path.symlink_metadata().is_ok_and(|now| now.ino() == *inode) {
                    return Ok(());
                }
                let removed =
                    if *is_dir { std::fs::remove_dir(path) } else { std::fs::remove_file(path) };
                removed.or_else(|error| match error.kind() {
                    ErrorKind::DirectoryNotEmpty | ErrorKind::ResourceBusy => Ok(()),
                    _ => Err(error),
                })
            }
        }
    }
}

/// Runs the steps that make `root` the version `cid`, durably.
pub(super) fn apply(root: &Path, cid: ContentId, steps: &[Step]) -> io::Result<()> {
    let directories: BTreeSet<_> = steps.iter().map(Step::directory).collect();
    for dir in &directories {
        ensure_writable(dir)?;
    }
    let _running = RUNNING.read();
    if !steps.is_empty() && root.exists() {
        mark(root, cid)?;
    }
    for step in steps {
        step.run()?;
    }
    for dir in directories.into_iter().filter(|dir| dir.is_dir()) {
        File::open(dir)?.sync_all()?;
    }
    if unmark(root)? {
        File::open(root)?.sync_all()?;
    }
    Ok(())
}

/// Returns whether a fetch of this version has been interrupted in `root`.
pub(super) fn was_interrupted(root: &Path, cid: ContentId) -> bool {
    let path = root.join(MARKER);
    path.is_file() && std::fs::read_to_string(path).is_ok_and(|text| text == notice(cid))
}

pub(super) fn mark(root: &Path, cid: ContentId) -> io::Result<()> {
    ensure_writable(root)?;
    let mut options = File::options();
    options.write(true).create(true).truncate(true).custom_flags(OFlag::O_NOFOLLOW.bits());
    options.open(root.join(MARKER))?.write_all(notice(cid).as_bytes())?;
    File::open(root)?.sync_all()
}

fn unmark(root: &Path) -> io::Result<bool> {
    let path = root.join(MARKER);
    if path.exists() { std::fs::remove_file(path).map(|()| true) } else { Ok(false) }
}

fn notice(cid: ContentId) -> String {
    format!(
        "This directory is being updated to {cid}.\n\
         If this file stays, the update was interrupted. Run `homing fetch` again to complete it.\n"
    )
}

/// Fails before the first step for what would stop a later one.
fn ensure_writable(dir: &Path) -> io::Result<()> {
    let check = || access(dir, AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK);
    if check().is_err() {
        let _ =
            std::fs::set_permissions(dir, Permissions::from_mode(dir.metadata()?.mode() | 0o700));
    }
    check()
        .map_err(io::Error::from)
        .map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", dir.display())))
}
