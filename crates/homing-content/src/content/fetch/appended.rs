//! Lets the download of a file that has grown start from its previous version.
//!
//! The proof of the last group that both versions have covers everything before that group. With
//! it, a copy of the previous version is an ordinary partial download, and is verified like one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bao_tree::io::BaoContentItem;
use bao_tree::io::sync::CreateOutboard;
use homing_api::ApiError;
use homing_types::ContentId;

use super::sink::{Sink, Target};
use crate::content::folder::manifest::{Blob, Body, Manifest};
use crate::content::limits::{APPENDED_BYTES_MIN, APPENDED_MAX, PIECE_BYTES};
use crate::content::store::shelves::Shelf;
use crate::content::store::versions::Label;
use crate::content::store::{Store, unstored};
use crate::content::tree::GROUP_BYTES;

/// A missing file that is longer than its stored previous version.
#[derive(Clone, Copy)]
pub(super) struct Grown {
    pub blob: Blob,
    previous: Blob,
}

impl Grown {
    /// Finds them among what is `missing` of `root`, the next version of a reference.
    pub(super) fn find(
        store: &Store,
        label: &Label,
        root: ContentId,
        missing: &[Blob],
    ) -> Vec<Self> {
        let missing: BTreeSet<_> =
            missing.iter().filter(|it| it.size > APPENDED_BYTES_MIN).collect();
        let last = store.read_book(|book| book.get(label)?.versions.last().copied());
        let (Some(last), Some(first)) = (last, missing.first()) else { return Vec::new() };
        let pairs: Vec<_> = if first.cid == root {
            let previous =
                store.shelves.locate(last).map(|(_, it)| Blob { cid: last, size: it.size });
            previous.map(|previous| Self { blob: **first, previous }).into_iter().collect()
        } else {
            let before = large_files(store, last);
            let now = large_files(store, root).into_iter();
            now.filter_map(|(path, blob)| Some(Self { blob, previous: *before.get(&path)? }))
                .collect()
        };
        let has_grown = |it: &Self| {
            missing.contains(&it.blob)
                && (APPENDED_BYTES_MIN..it.blob.size).contains(&it.previous.size)
        };
        pairs.into_iter().filter(has_grown).take(APPENDED_MAX).collect()
    }

    /// Returns the last whole group of the previous version.
    pub(super) fn shared_group(self) -> u64 {
        self.previous.size / GROUP_BYTES - 1
    }

    /// Makes the partial download, if the proof of the shared group shows the same bytes.
    pub(super) fn seed(
        self,
        store: &Store,
        shelf: Shelf,
        proof: &[BaoContentItem],
    ) -> Result<(), ApiError> {
        let (Some(BaoContentItem::Leaf(leaf)), Ok(previous)) =
            (proof.last(), store.shelves.open(self.previous.cid))
        else {
            return Ok(());
        };
        let mut group = vec![0; leaf.data.len()];
        let is_same = previous.read_exact_at(&mut group, leaf.offset).is_ok() && leaf.data == group;
        if !is_same || store.allocated(shelf, self.blob.cid) > 0 {
            return Ok(());
        }
        let mut tree = store.partial(shelf, self.blob)?;
        let fill = move || {
            io::copy(&mut previous.take(self.previous.size), &mut tree.data)?;
            tree.data.rewind()?;
            tree.pairs.init_from(BufReader::with_capacity(PIECE_BYTES, &tree.data))?;
            let mut sink = Sink::new(Arc::new(Target { tree, mirror: None }));
            for item in proof {
                sink.add(item)?;
            }
            sink.flush().map(drop)
        };
        fill().map_err(|e| unstored(&e))
    }
}

/// Lists a folder's large files by path, as far as its manifest can be read.
fn large_files(store: &Store, root: ContentId) -> BTreeMap<Vec<u8>, Blob> {
    let mut files = BTreeMap::new();
    let manifest = Manifest::load(&store.shelves, root).ok().flatten().unwrap_or_default();
    let _ = manifest.walk_stored(&store.shelves, |entry| {
        if let Body::Stored(blob) = entry.body
            && blob.size >= APPENDED_BYTES_MIN
        {
            files.insert(entry.path.to_vec(), blob);
        }
        Ok(())
    });
    files
}
