//! Remembers what a fetch has written into a destination, so that the next fetch of the same
//! reference removes only that.
//!
//! The record is in the store, because a marker would make the destination differ from its source.
//! Without a record, everything in a destination counts as the user's.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use homing_types::ContentId;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::manifest::inside;
use super::records;
use crate::content::copy::hash;
use crate::content::limits::REFERENCES_PER_DESTINATION_MAX;
use crate::content::store::shelves::{FileStamp, Shelves};

/// One version of a folder, as it was written.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Placed {
    #[n(0)]
    pub cid: ContentId,
    /// The directory's inode and creation time. Another directory at the same path is the user's.
    #[n(1)]
    directory: (u64, u64),
    /// Each path with its file, or with `None` for a directory.
    #[n(2)]
    pub entries: BTreeMap<ByteVec, Option<PlacedFile>>,
    /// The names of its reference. A fetch by CID has none, and 0.4.0 has recorded none.
    #[n(3)]
    pub names: Option<Vec<String>>,
    /// What other references have in the same directory, the latest first.
    #[n(4)]
    others: Option<Vec<Placed>>,
}

/// Which earlier fetches a version follows.
#[derive(Clone, Debug, Default)]
pub(super) struct Lineage {
    /// Its reference's IPNS name, which outlasts a rename, and names that outlast a member's key.
    names: Option<Vec<String>>,
    /// The CIDs of that reference's stored versions.
    versions: Vec<ContentId>,
}

impl Lineage {
    /// Reads the names and CIDs that the daemon has listed for a fetch.
    pub(super) fn of(listed: &[String]) -> Self {
        let mut lineage = Self::default();
        for text in listed {
            match text.parse() {
                Ok(cid) => lineage.versions.push(cid),
                Err(_) => lineage.names.get_or_insert_default().push(text.clone()),
            }
        }
        lineage
    }

    /// Returns whether the version `cid` takes the place of an earlier one.
    fn follows(&self, cid: ContentId, earlier: &Placed) -> bool {
        match (&self.names, &earlier.names) {
            (Some(ours), Some(theirs)) => ours.iter().any(|name| theirs.contains(name)),
            (None, None) => true,
            _ => earlier.cid == cid || self.versions.contains(&earlier.cid),
        }
    }
}

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct PlacedFile {
    #[n(0)]
    pub cid: ContentId,
    #[n(1)]
    pub stamp: FileStamp,
}

impl Placed {
    pub(super) fn new(cid: ContentId, directory: &Metadata) -> Self {
        let directory = identity(directory);
        Self { cid, directory, entries: BTreeMap::new(), names: None, others: None }
    }

    /// Names this version, and divides a destination's record into what it follows and the rest.
    pub(super) fn succeed(&mut self, lineage: &Lineage, record: Option<Self>) -> [Vec<Self>; 2] {
        let all = record.map_or_default(Self::into_versions).into_iter();
        let (previous, others): (Vec<_>, _) = all.partition(|it| lineage.follows(self.cid, it));
        self.names =
            lineage.names.clone().or_else(|| previous.iter().find_map(|it| it.names.clone()));
        [previous, others]
    }

    fn into_versions(mut self) -> Vec<Self> {
        let others = self.others.take().unwrap_or_default();
        [self].into_iter().chain(others).collect()
    }

    /// Adds the files of other references to the record, except those that this version replaces.
    pub(super) fn keep_beside(&mut self, mut others: Vec<Self>) {
        let content = |file: &Option<PlacedFile>| file.map(|it| it.cid);
        for other in &mut others {
            other.entries.retain(|path, theirs| {
                self.entries.get(path).is_none_or(|ours| content(ours) == content(theirs))
            });
        }
        others.retain(|other| !other.entries.is_empty());
        others.truncate(REFERENCES_PER_DESTINATION_MAX - 1);
        self.others = Some(others);
    }

    /// Reads the record of the directory that is now at `destination`. What an interrupted fetch
    /// has put there becomes part of it.
    pub(super) fn load(shelves: &Shelves, destination: &Path) -> io::Result<Option<Self>> {
        let Ok(directory) = destination.metadata() else { return Ok(None) };
        let read = |path: &Path| {
            let placed: Self = minicbor::decode(&std::fs::read(path).ok()?).ok()?;
            (placed.directory == identity(&directory)).then_some(placed)
        };
        let [next, present] = paths(shelves, destination);
        let Some(mut placed) = read(&next) else { return Ok(read(&present)) };
        placed.entries.retain(|path, file| {
            let found = inside(destination, path).symlink_metadata();
            found.is_ok_and(|found| is_untouched(file.as_ref(), &found))
        });
        let mut earlier = read(&present).map_or_default(Self::into_versions);
        for same in earlier.extract_if(.., |it| it.cid == placed.cid && it.names == placed.names) {
            placed.entries = same.entries.into_iter().chain(placed.entries).collect();
        }
        placed.others = Some(earlier);
        placed.save(shelves, &present)?;
        Ok(Some(placed))
    }

    /// Saves the record beside the present one, runs `update`, and then drops that one. So whatever
    /// a crash leaves is in one of the two.
    pub(super) fn save_around(
        &self,
        shelves: &Shelves,
        destination: &Path,
        update: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let [next, present] = paths(shelves, destination);
        self.save(shelves, &next)?;
        update()?;
        std::fs::rename(&next, present)?;
        records::forget_oldest(&next);
        Ok(())
    }

    fn save(&self, shelves: &Shelves, file: &Path) -> io::Result<()> {
        records::save(shelves, file, &homing_types::cbor::encode(self))
    }
}

/// The destination of content that is a single file.
pub struct FileDestination<'a> {
    /// The store, which remembers what was last fetched there.
    pub shelves: &'a Shelves,
    /// The absolute path of the file.
    pub path: &'a Path,
}

impl FileDestination<'_> {
    /// Returns whether replacing the file loses nothing that a user has written. That is so if it is
    /// missing or empty, if a fetch has written it, or if it is `cid` or a version in its `lineage`.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn is_replaceable(&self, cid: ContentId, lineage: &[String]) -> io::Result<bool> {
        if !self.path.metadata().is_ok_and(|found| found.len() > 0) {
            return Ok(true);
        }
        let [_, record] = paths(self.shelves, self.path);
        let placed: Option<Placed> =
            std::fs::read(record).ok().and_then(|bytes| minicbor::decode(&bytes).ok());
        let written = placed.and_then(|placed| placed.entries.into_values().next().flatten());

        let present = hash(&File::open(self.path)?)?;
        Ok(present == cid
            || written.is_some_and(|file| file.cid == present)
            || Lineage::of(lineage).versions.contains(&present))
    }

    /// Remembers that a fetch has just written `cid` there.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub fn note(&self, cid: ContentId) -> io::Result<()> {
        let found = self.path.metadata()?;
        let mut placed = Placed::new(cid, &found);
        placed
            .entries
            .insert(Vec::new().into(), Some(PlacedFile { cid, stamp: FileStamp::of(&found) }));
        placed.save_around(self.shelves, self.path, || Ok(()))
    }
}

/// Returns whether a path still has what a fetch has put there: that file, or else a directory.
pub(super) fn is_untouched(placed: Option<&PlacedFile>, found: &Metadata) -> bool {
    placed.map_or(found.is_dir(), |file| found.is_file() && file.stamp == FileStamp::of(found))
}

fn paths(shelves: &Shelves, destination: &Path) -> [PathBuf; 2] {
    let present = records::path(shelves, ".placed", destination);
    [present.with_extension("next"), present]
}

fn identity(directory: &Metadata) -> (u64, u64) {
    let created = directory.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    (directory.ino(), created.map_or(0, |since| since.as_nanos() as u64))
}
