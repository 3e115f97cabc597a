//! The `content/` directory.
//!
//! ```text
//! content/            0700
//! ├── bafkr4i…        0600   a complete, verified file, or the manifest of a folder
//! ├── bafkr4i….tree   0600   its hash tree
//! ├── .partial/       0700   downloads in progress, counted against the quota at full size
//! ├── .files/         0700   the contents of folders, in the same layout
//! ├── .versions       0600   which content came with which reference, and from which publisher
//! ├── .scrub                 how far the store has been reread
//! └── .placed/        0700   what was written into which destination
//! ```
//! There is no index of the content to get out of sync. It is verified before it is used or sent, so
//! what a power loss has torn is fetched again.

mod collection;
mod condition;
pub(super) mod import;
mod journal;
mod origins;
pub(super) mod quota;
pub(super) mod shelves;
mod tracked;
pub(super) mod versions;

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use homing_api::content::ContentItem;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_types::{ContentId, Wall};
use parking_lot::Mutex;

pub(super) use self::collection::Lease;
pub(super) use self::condition::Condition;
use self::journal::Journal;
use self::shelves::{FileStamp, Shelf, Shelves, listing, move_with_tree, pairs_of};
use super::durable;
use super::folder::manifest::{Blob, Manifest};
use super::limits::LISTED_MAX;
use super::tree::Tree;

#[derive(Debug)]
pub(crate) struct Store {
    pub(super) shelves: Shelves,
    pub(super) max_bytes: u64,
    /// At least the bytes that count against the quota. They are measured when that seems too much.
    /// Holding it keeps files from being created or moved.
    used: Mutex<u64>,
    /// The bytes of all [loans](quota::Loan).
    lent: Arc<AtomicU64>,
    /// The content that has been verified in this run, as it was then.
    verified: Mutex<HashMap<ContentId, FileStamp>>,
    /// What each folder consists of, since reading its manifest takes long.
    contents: Mutex<BTreeMap<ContentId, Arc<[Blob]>>>,
    journal: Mutex<Journal>,
    leases: Mutex<Vec<Arc<Lease>>>,
    collecting: Mutex<()>,
}

impl Store {
    /// Opens the store and removes imports that a crash interrupted.
    pub(crate) fn open(home: &Path, max_bytes: u64) -> Self {
        let shelves = Shelves::at(home.join("content"));
        shelves::remove_leftovers(&shelves);
        Self {
            journal: Mutex::new(Journal::load(&shelves)),
            shelves,
            max_bytes,
            used: Mutex::new(u64::MAX),
            lent: Arc::default(),
            verified: Mutex::default(),
            contents: Mutex::default(),
            leases: Mutex::default(),
            collecting: Mutex::default(),
        }
    }

    /// Returns the bytes that a partial download already takes of the quota.
    pub(super) fn allocated(&self, shelf: Shelf, cid: ContentId) -> u64 {
        std::fs::metadata(self.shelves.partial_path(shelf, cid)).map_or(0, |it| it.len())
    }

    /// Opens or creates a partial download after checking the quota and free space.
    pub(super) fn partial(&self, shelf: Shelf, blob: Blob) -> Result<Tree, ApiError> {
        let Blob { cid, size } = blob;
        let path = self.shelves.partial_path(shelf, cid);
        let more = size.saturating_sub(self.allocated(shelf, cid));
        self.allocate(&cid.fmt_short(), more, || {
            let data = open_for_both(&path).or_else(|_| {
                self.shelves.prepare(shelf)?;
                open_for_both(&path)
            })?;
            let pairs = open_for_both(&pairs_of(&path))?;
            data.set_len(size)?;
            Ok(Tree::new(cid, size, data, pairs))
        })
    }

    /// Moves a complete, verified download to its final name. It is not durable yet.
    pub(super) fn commit(&self, shelf: Shelf, cid: ContentId, tree: &Tree) -> io::Result<()> {
        let _used = self.used.lock();
        let to = self.shelves.path(shelf, cid);
        match move_with_tree(&self.shelves.partial_path(shelf, cid), &to) {
            // Two folders can share a file, and so its partial download.
            Err(e) if e.kind() == ErrorKind::NotFound && to.exists() => return Ok(()),
            moved => moved?,
        }
        self.note_verified(cid, FileStamp::of(&tree.data.metadata()?));
        Ok(())
    }

    /// Makes content survive a power loss.
    pub(super) fn flush(&self, blobs: impl Iterator<Item = ContentId>) -> io::Result<()> {
        let mut files = Vec::new();
        let mut bytes = 0;
        for cid in blobs {
            let (shelf, stamp) = self.shelves.locate(cid).ok_or(ErrorKind::NotFound)?;
            let path = self.shelves.path(shelf, cid);
            files.extend([pairs_of(&path), path]);
            bytes += stamp.size;
        }
        let dirs = [Shelf::Inner, Shelf::Top].map(|shelf| self.shelves.dir(shelf));
        files.extend(dirs.into_iter().filter(|dir| dir.exists()));
        durable::sync(&files, bytes)
    }

    /// Turns corrupt content into a partial download, so that its intact groups are reused.
    pub(super) fn demote(&self, cid: ContentId) -> io::Result<()> {
        let _used = self.used.lock();
        let Some((shelf, _)) = self.shelves.locate(cid) else { return Ok(()) };
        self.shelves.prepare(shelf)?;
        move_with_tree(&self.shelves.path(shelf, cid), &self.shelves.partial_path(shelf, cid))
    }

    /// Puts content that is stored as part of a folder on the top shelf.
    pub(super) fn promote(&self, cid: ContentId) -> io::Result<()> {
        let _used = self.used.lock();
        if let Some((Shelf::Inner, _)) = self.shelves.locate(cid) {
            let from = self.shelves.path(Shelf::Inner, cid);
            move_with_tree(&from, &self.shelves.path(Shelf::Top, cid))?;
        }
        Ok(())
    }

    /// Lists the parts and files of a folder. It fails unless all the parts are stored.
    pub(super) fn contents(&self, root: ContentId) -> io::Result<Arc<[Blob]>> {
        if let Some(known) = self.contents.lock().get(&root) {
            return Ok(known.clone());
        }
        let manifest = Manifest::load(&self.shelves, root)?;
        let blobs = manifest.map_or(Ok(Vec::new()), |it| it.blobs(&self.shelves))?;
        let blobs: Arc<[Blob]> = blobs.into();
        self.contents.lock().insert(root, blobs.clone());
        Ok(blobs)
    }

    /// Returns whether a file, or a folder with all its contents, is stored. It verifies nothing.
    pub(super) fn has_all(&self, root: ContentId) -> bool {
        let is_stored = |blob: &Blob| {
            self.shelves.path(Shelf::Inner, blob.cid).exists()
                || self.shelves.path(Shelf::Top, blob.cid).exists()
        };
        self.shelves.path(Shelf::Top, root).exists()
            && self.contents(root).is_ok_and(|blobs| blobs.iter().all(is_stored))
    }

    /// Lists the files and folders on the top shelf that need some content.
    pub(super) fn roots_of(&self, cid: ContentId) -> Vec<ContentId> {
        let roots = listing(&self.shelves.dir(Shelf::Top)).map(|(root, _)| root);
        roots.filter(|root| self.covers(*root, &[cid])).collect()
    }

    /// Lists complete and partial content, sorted by CID. A folder is one item.
    pub(super) fn list(&self) -> Vec<ContentItem> {
        let complete = listing(&self.shelves.dir(Shelf::Top));
        let partial = listing(&self.shelves.partial_dir(Shelf::Top));
        let mut items = Vec::new();
        for (cid, entry) in complete.take(LISTED_MAX).chain(partial.take(LISTED_MAX)) {
            let Ok(metadata) = entry.metadata() else { continue };
            let manifest = Manifest::load(&self.shelves, cid).ok().flatten();
            let size_bytes = manifest.map_or(metadata.len(), |manifest| manifest.size);
            let since = Stamp(Wall(u64::try_from(metadata.mtime()).unwrap_or(0) * 1_000));
            items.push(ContentItem { cid, size_bytes, whole: self.has_all(cid), since });
        }
        items.sort_by_key(|item| (item.cid, !item.whole));
        items.dedup_by_key(|item| item.cid);
        items.truncate(LISTED_MAX);
        items
    }
}

fn open_for_both(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

pub(super) fn unstored(error: &io::Error) -> ApiError {
    failed("cannot store the content", error)
}

pub(super) fn unreadable(error: &io::Error) -> ApiError {
    failed("the content cannot be read", error)
}

/// Converts a disk error to a user-facing error.
pub(super) fn failed(message: &str, error: &io::Error) -> ApiError {
    let code = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => return disk_full(error.to_string()),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Code::PermissionDenied,
        ErrorKind::InvalidData => Code::ContentInvalid,
        _ => Code::Internal,
    };
    ApiError::new(code, message).why(error.to_string())
}

pub(super) fn disk_full(why: String) -> ApiError {
    ApiError::new(Code::DiskFull, "not enough disk space for this content")
        .why(why)
        .hint(format!("free space, or remove content: {HOMING} content list"))
}

#[cfg(test)]
pub(super) mod tests;
