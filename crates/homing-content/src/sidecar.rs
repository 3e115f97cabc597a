//! Takes files from a caller whose paths mean something else to the daemon, as in another container.
//!
//! Both sides [`identify`] a path. If they disagree, the caller puts a [`Spooled`] copy into the
//! home, which they share. A descriptor would not do: links lead out of it, and a message's file
//! must outlast both processes.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};

use bao_tree::blake3;
use homing_api::{ApiError, Code};
use homing_core::Agent;
use homing_home::outgoing::Secrets;
use homing_os::task::blocking;
use homing_streams::dialer::Dialer;
use tempfile::TempDir;

use crate::content::folder::Source;

/// The directory in the home that has the copies.
const SPOOL: &str = "spool";
/// The entries that a deep identity covers, which are more than a folder may have.
const IDENTIFIED_MAX: usize = 1 << 18;

/// Returns `DEVICE:INODE` of a path, or of its nearest ancestor that exists. A deep identity is a
/// hash that also covers what is below, where another volume or a link may differ.
#[must_use]
pub fn identify(path: &Path, is_deep: bool) -> String {
    let found = path.ancestors().find_map(|path| path.metadata().ok());
    let identity = found.map_or_default(|it| format!("{}:{}", it.dev(), it.ino()));
    if !is_deep {
        return identity;
    }
    let mut hasher = blake3::Hasher::new();
    hasher.update(identity.as_bytes());
    let mut seen = BTreeSet::new();
    let mut open = vec![path.to_owned()];
    while let Some(path) = open.pop().filter(|_| seen.len() < IDENTIFIED_MAX) {
        let Ok(found) = path.metadata() else { continue };
        hasher.update(&found.dev().to_be_bytes()).update(&found.ino().to_be_bytes());
        if seen.insert((found.dev(), found.ino())) && found.is_dir() {
            open.extend(children(&path));
        }
    }
    hasher.finalize().to_string()
}

/// A copy in the home. It is locked while its maker runs, and removed when this is dropped.
#[derive(Debug)]
pub struct Spooled {
    dir: TempDir,
    _lock: File,
    /// The path of the copy, relative to the home. It has the name of the original.
    pub path: PathBuf,
    /// What the copy lacks.
    pub warnings: Vec<String>,
}

impl Spooled {
    /// Copies a file or folder, under the rules for publishing one.
    ///
    /// # Errors
    /// `usage` if it cannot be read or changes meanwhile; `disk_full`; `permission_denied`.
    pub fn copy(home: &Path, original: &str, exclude: &[String]) -> Result<Self, ApiError> {
        let source = Source::list(original, exclude)?;
        // The daemon checks the copy, but cannot tell where that came from.
        let review = source.review(&Secrets::default().for_one_peer())?;
        let failed = |code, why: String| {
            ApiError::new(code, format!("{original} cannot be copied into the agent's home"))
                .why(why)
                .hint("no copy is needed if the daemon has the same volume at the same path")
        };
        let unwritten = |e: io::Error| match e.kind() {
            io::ErrorKind::StorageFull => failed(Code::DiskFull, e.to_string()),
            _ => failed(Code::PermissionDenied, e.to_string()),
        };
        homing_os::disk::check_space(home, source.size())
            .map_err(|why| failed(Code::DiskFull, why))?;
        let owner = home.metadata().map_err(unwritten)?;
        // Root can act for another user's daemon, which has to read and remove the copy.
        let hand_over = |path: &Path| drop(chown(path, Some(owner.uid()), None));
        let spooled = Self::reserve(home, Path::new(original)).map_err(unwritten)?;
        hand_over(&home.join(SPOOL));
        hand_over(spooled.dir.path());
        let copied = source.copy_to(&home.join(&spooled.path), hand_over);
        source.check_unchanged()?;
        copied.map(|()| Self { warnings: review.warnings, ..spooled }).map_err(unwritten)
    }

    fn reserve(home: &Path, original: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(home.join(SPOOL))?;
        let dir = tempfile::Builder::new().prefix("copy-").tempdir_in(home.join(SPOOL))?;
        let lock = File::open(dir.path())?;
        lock.lock()?;
        let mut path = PathBuf::from(SPOOL);
        path.extend([dir.path(), original].map(|it| it.file_name().unwrap_or("folder".as_ref())));
        Ok(Self { dir, _lock: lock, path, warnings: Vec::new() })
    }

    /// Makes the copy of a file durable, and leaves it until no message needs it.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn persist(&mut self) -> io::Result<()> {
        let file = self.dir.path().join(self.path.file_name().unwrap_or_default());
        for path in file.ancestors().take(self.path.iter().count() + 1) {
            File::open(path)?.sync_all()?;
        }
        self.dir.disable_cleanup(true);
        Ok(())
    }
}

/// Removes the copies whose makers have ended and that no message needs.
pub(crate) async fn sweep(home: &Path, dialer: &Dialer) {
    let spool = home.join(SPOOL);
    let look = move || Ok(children(&spool).into_iter().filter(|it| is_released(it)).collect());
    let mut released: Vec<PathBuf> = blocking(look).await.unwrap_or_default();
    if released.is_empty() {
        return;
    }
    // A maker queues its message before it ends, so the outbox is asked second.
    let Ok(needed) = dialer.agent.query(offered_directories).await else { return };
    released.retain(|dir| !needed.iter().any(|it| it.file_name() == dir.file_name()));
    for dir in released {
        let _ = blocking(move || std::fs::remove_dir_all(dir)).await;
    }
}

/// An empty directory may be about to be locked.
fn is_released(dir: &Path) -> bool {
    !children(dir).is_empty() && File::open(dir).is_ok_and(|it| it.try_lock().is_ok())
}

fn offered_directories(agent: &Agent) -> Vec<PathBuf> {
    let sources = agent.mail().sendable().filter_map(|message| message.source.as_ref());
    sources.filter_map(|source| Some(Path::new(&source.path).parent()?.to_owned())).collect()
}

fn children(dir: &Path) -> BTreeSet<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
