//! Decides whether a stored copy is intact.

use std::io::{self, BufReader};

use bao_tree::io::sync::CreateOutboard;
use homing_types::ContentId;

use super::Store;
use super::shelves::{FileStamp, Shelf, pairs_of};
use crate::content::limits::{PIECE_BYTES, VERIFIED_MAX};
use crate::content::tree::Tree;

/// The state of a stored copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Intact {
        size: u64,
    },
    /// It has become a partial download, so that its intact groups are reused.
    Damaged,
    Absent,
}

impl Store {
    /// Works like [`Self::reread`], but trusts a file that looks as it did when it was last read.
    /// A failing disk does not change that look, so no promise may rest on this alone.
    pub(crate) fn presumed_condition(&self, cid: ContentId) -> io::Result<Condition> {
        let known = self.verified.lock().get(&cid).copied();
        match self.shelves.locate(cid) {
            Some((_, stamp)) if known == Some(stamp) && self.shelves.whole(cid)?.is_some() => {
                Ok(Condition::Intact { size: stamp.size })
            }
            _ => self.reread(cid),
        }
    }

    /// Reads and verifies stored content.
    pub(crate) fn reread(&self, cid: ContentId) -> io::Result<Condition> {
        let Some((_, stamp)) = self.shelves.locate(cid) else { return Ok(Condition::Absent) };
        let missing = self.shelves.whole(cid)?.map(|tree| tree.missing()).transpose()?;
        if missing.is_some_and(|it| it.is_empty()) || self.rebuild_tree(cid).unwrap_or(false) {
            self.note_verified(cid, stamp);
            return Ok(Condition::Intact { size: stamp.size });
        }
        self.demote(cid)?;
        Ok(Condition::Damaged)
    }

    /// Returns whether only the hash tree was damaged, which must not cost the last copy of a file.
    fn rebuild_tree(&self, cid: ContentId) -> io::Result<bool> {
        let data = self.shelves.open(cid)?;
        self.shelves.prepare(Shelf::Inner)?;
        let pairs = self.shelves.incoming(".tree")?;
        let mut tree = Tree::new(cid, data.metadata()?.len(), data, pairs.reopen()?);
        tree.pairs.init_from(BufReader::with_capacity(PIECE_BYTES, &tree.data))?;
        let is_intact = *tree.pairs.root.as_bytes() == cid.0;
        let _used = self.used.lock();
        let Some((shelf, _)) = self.shelves.locate(cid) else { return Ok(false) };
        let path = pairs_of(&self.shelves.path(shelf, cid));
        // A partial download needs some tree as well.
        if is_intact || !path.exists() {
            pairs.persist(path)?;
        }
        Ok(is_intact)
    }

    pub(super) fn note_verified(&self, cid: ContentId, stamp: FileStamp) {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(cid, stamp);
    }
}
