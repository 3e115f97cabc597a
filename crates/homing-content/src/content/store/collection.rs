//! Removes the versions that the [book](super::versions) has given up, and what only they contained.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use homing_api::ApiError;
use homing_os::clock;
use homing_types::ContentId;
use parking_lot::Mutex;

use super::shelves::{Shelf, listing, move_with_tree, remove_with_tree};
use super::versions::{Book, Label};
use super::{Store, unstored};
use crate::content::folder::manifest::Manifest;

/// The content that a running operation depends on, and that no collection removes meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Lease(Mutex<BTreeSet<ContentId>>);

impl Store {
    pub(crate) fn lease(&self) -> Arc<Lease> {
        let lease = Arc::new(Lease::default());
        // A collection that is running may not have seen what an ended lease has stored.
        if let Some(_idle) = self.collecting.try_lock() {
            self.end_leases();
        }
        self.leases.lock().push(lease.clone());
        lease
    }

    fn end_leases(&self) {
        self.leases.lock().retain(|lease| Arc::strong_count(lease) > 1);
    }

    /// Protects content. Only then can its user rely on having seen it in the store.
    pub(crate) fn protect(&self, lease: &Lease, content: impl IntoIterator<Item = ContentId>) {
        let _leases = self.leases.lock();
        lease.0.lock().extend(content);
    }

    /// Runs `remove` unless the content is protected, and returns whether it has.
    fn unless_leased(
        &self,
        cid: ContentId,
        remove: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<bool> {
        let leases = self.leases.lock();
        if leases.iter().any(|lease| lease.0.lock().contains(&cid)) {
            return Ok(false);
        }
        remove().map(|()| true)
    }

    pub(crate) fn read_book<T>(&self, read: impl FnOnce(&Book) -> T) -> T {
        read(&self.journal.lock().book)
    }

    /// Changes the book, and saves it before the change counts.
    pub(crate) fn edit_book<T>(&self, edit: impl FnOnce(&mut Book) -> T) -> Result<T, ApiError> {
        self.journal.lock().edit(&self.shelves, edit).map_err(|e| unstored(&e))
    }

    /// Notes content that is about to go on the top shelf, for a reference or else for good.
    pub(crate) fn expect(&self, label: Option<&Label>, cid: ContentId) -> Result<(), ApiError> {
        let is_stored = self.is_listed(cid);
        self.edit_book(|book| book.expect(label, cid, is_stored))
    }

    /// Returns whether content is on the top shelf, whole or in part.
    pub(crate) fn is_listed(&self, cid: ContentId) -> bool {
        self.shelves.path(Shelf::Top, cid).exists()
            || self.shelves.partial_path(Shelf::Top, cid).exists()
    }

    /// Removes content and returns whether it existed. Open readers are not affected.
    pub(crate) fn remove(&self, cid: ContentId) -> Result<bool, ApiError> {
        let _collecting = self.collecting.lock();
        let existed = self.retire(cid).map_err(|e| unstored(&e))?;
        self.end_leases();
        self.sweep().map_err(|e| unstored(&e))?;
        self.edit_book(|book| book.forget(cid))?;
        Ok(existed)
    }

    /// Replaces the content that live references name, which is never removed to make room.
    pub(crate) fn set_named(&self, named: BTreeMap<Label, ContentId>) {
        self.journal.lock().book.named = Some(named);
    }

    fn leased(&self) -> BTreeSet<ContentId> {
        self.leases.lock().iter().flat_map(|lease| lease.0.lock().clone()).collect()
    }

    /// Lists the versions that can make room.
    pub(super) fn spare(&self) -> BTreeSet<ContentId> {
        let _collecting = self.collecting.lock();
        self.end_leases();
        &self.read_book(|book| book.spare(clock::wall())) - &self.leased()
    }

    /// Measures what the removal of these versions would free.
    pub(super) fn bytes_only_in(&self, roots: &BTreeSet<ContentId>) -> io::Result<u64> {
        let _collecting = self.collecting.lock();
        let mut needed = self.leased();
        let mut spare = roots.clone();
        for root in self.roots() {
            let side = if roots.contains(&root) { &mut spare } else { &mut needed };
            side.insert(root);
            side.extend(self.known_contents(root)?);
        }
        let size = |cid: &ContentId| {
            let whole = self.shelves.locate(*cid).map_or(0, |(_, stamp)| stamp.size);
            whole + self.allocated(Shelf::Top, *cid) + self.allocated(Shelf::Inner, *cid)
        };
        Ok(spare.difference(&needed).map(size).sum())
    }

    /// Removes the versions that no reference needs.
    pub(crate) fn collect(&self) -> Result<(), ApiError> {
        let _collecting = self.collecting.lock();
        self.end_leases();
        let mut retired = Vec::new();
        for cid in self.read_book(Book::garbage) {
            let is_retired = self.unless_leased(cid, || self.retire(cid).map(drop));
            retired.extend(is_retired.map_err(|e| unstored(&e))?.then_some(cid));
        }
        if retired.is_empty() {
            return Ok(());
        }
        self.sweep().map_err(|e| unstored(&e))?;
        self.edit_book(|book| {
            // Another operation may have begun to store one of them again.
            let garbage = &book.garbage() - &self.leased();
            for cid in retired.into_iter().filter(|cid| garbage.contains(cid)) {
                book.forget(cid);
            }
        })
    }

    /// Removes what an interrupted import has left on the inner shelf.
    pub(crate) fn tidy(&self) -> io::Result<()> {
        let _collecting = self.collecting.lock();
        self.end_leases();
        self.sweep()
    }

    /// Takes content off the top shelf. It goes to the inner one, since a folder may contain it.
    fn retire(&self, cid: ContentId) -> io::Result<bool> {
        let mut used = self.used.lock();
        self.contents.lock().remove(&cid);
        let was_partial = delete(&self.shelves.partial_path(Shelf::Top, cid), &mut used)?;
        let from = self.shelves.path(Shelf::Top, cid);
        if !from.exists() {
            return Ok(was_partial);
        }
        let to = self.shelves.path(Shelf::Inner, cid);
        // On a full disk there may be no room for the other shelf.
        if self.shelves.prepare(Shelf::Inner).and_then(|()| move_with_tree(&from, &to)).is_err() {
            delete(&from, &mut used)?;
        }
        Ok(true)
    }

    /// Removes from the inner shelf what no folder contains.
    fn sweep(&self) -> io::Result<()> {
        let dirs = [self.shelves.dir(Shelf::Inner), self.shelves.partial_dir(Shelf::Inner)];
        if !dirs[0].exists() {
            return Ok(());
        }
        let mut needed = BTreeSet::new();
        for root in self.roots() {
            needed.extend(self.known_contents(root)?);
        }
        for (cid, entry) in dirs.iter().flat_map(|dir| listing(dir)) {
            if !needed.contains(&cid) {
                self.unless_leased(cid, || delete(&entry.path(), &mut self.used.lock()).map(drop))?;
            }
        }
        Ok(())
    }

    /// Lists the top shelf, and the folders whose files wait for their manifest's repair.
    pub(super) fn roots(&self) -> Vec<ContentId> {
        let partial = listing(&self.shelves.partial_dir(Shelf::Top));
        let damaged = partial.filter(|(root, _)| self.contents.lock().contains_key(root));
        listing(&self.shelves.dir(Shelf::Top)).chain(damaged).map(|(root, _)| root).collect()
    }

    /// Lists what a folder contains, as far as its manifest has arrived.
    pub(super) fn known_contents(&self, root: ContentId) -> io::Result<Vec<ContentId>> {
        let is_incomplete =
            |e: &io::Error| matches!(e.kind(), ErrorKind::NotFound | ErrorKind::InvalidData);
        match self.contents(root) {
            Ok(blobs) => Ok(blobs.iter().map(|blob| blob.cid).collect()),
            Err(e) if is_incomplete(&e) => {
                let manifest = Manifest::load(&self.shelves, root).ok().flatten();
                Ok(manifest.map_or_else(Vec::new, |it| it.readable_blobs(&self.shelves)))
            }
            // A passing fault, such as a lack of descriptors, must not make files look unused.
            Err(e) => Err(e),
        }
    }
}

/// Removes a file, takes it off the bytes that are `used`, and returns whether it existed.
fn delete(path: &Path, used: &mut u64) -> io::Result<bool> {
    let bytes = path.metadata().map_or(0, |it| it.len());
    let existed = remove_with_tree(path)?;
    *used = used.saturating_sub(bytes);
    Ok(existed)
}
