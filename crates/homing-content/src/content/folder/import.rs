//! Stores a local folder: its files, and the manifest that lists them.
//!
//! Everything is hashed before anything is written, so a folder that does not fit displaces nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use bao_tree::blake3;
use homing_api::ApiError;
use homing_types::ContentId;

use super::manifest::{Blob, Body, Entry, Manifest, Totals, inside, shown};
use super::source::Source;
use crate::content::limits::{
    INLINE_BYTES_MAX, INLINE_FROM_FILES, PART_BYTES_FULL, PART_BYTES_MIN,
};
use crate::content::local::{open, refusal};
use crate::content::store::import::Import;
use crate::content::store::shelves::id_of;
use crate::content::store::unstored;

/// Where the bytes of some content come from. The numbers are those of the source's entries.
enum Origin {
    File(usize),
    Part(Range<usize>),
    Manifest(Vec<u8>),
}

struct Folder<'a> {
    import: &'a Import<'a>,
    source: &'a Source<'a>,
    /// The files that are content of their own.
    files: BTreeMap<usize, Blob>,
    /// What the store lacks.
    missing: BTreeMap<Blob, Origin>,
}

/// Stores a folder on the inner shelf, and returns its ID and the size of its files.
pub(crate) fn import(
    import: &Import<'_>,
    source: &Source<'_>,
) -> Result<(ContentId, u64), ApiError> {
    let Totals { entries, files, size, .. } = source.totals;
    import.expect_bytes(size);
    let mut folder = Folder { import, source, files: BTreeMap::new(), missing: BTreeMap::new() };
    let manifest = Manifest { entries, files, size, parts: folder.hash_parts()? }.to_bytes();
    let root = blob_of(&manifest);
    folder.require(root, Origin::Manifest(manifest))?;
    source.check_unchanged()?;
    import.borrow_room(folder.missing.keys().map(|blob| blob.size).sum())?;
    for (blob, origin) in &folder.missing {
        folder.store(*blob, origin)?;
    }
    source.check_unchanged()?;
    Ok((root.cid, size))
}

impl Folder<'_> {
    fn hash_parts(&mut self) -> Result<Vec<Blob>, ApiError> {
        let listed = &self.source.listed;
        let (mut parts, mut part, mut first) = (Vec::new(), Vec::new(), 0);
        for (index, item) in listed.iter().enumerate() {
            if let Some(stamp) = item.stamp {
                self.hash_file(index, stamp.size)?;
            }
            let encoded = self.encode(index)?;
            part.extend_from_slice(&encoded);
            if ends_part(&item.path, encoded.len(), part.len()) || index + 1 == listed.len() {
                let blob = blob_of(&part);
                self.require(blob, Origin::Part(first..index + 1))?;
                parts.push(blob);
                part.clear();
                first = index + 1;
            }
        }
        Ok(parts)
    }

    /// Hashes a file, unless it goes inside a part.
    fn hash_file(&mut self, index: usize, size: u64) -> Result<(), ApiError> {
        let mut done = size;
        if self.source.totals.files < INLINE_FROM_FILES || size > INLINE_BYTES_MAX {
            let blob = self.import.hash(&self.open(index)?, size, &self.name(index))?;
            self.files.insert(index, blob);
            done = if self.require(blob, Origin::File(index))? { 0 } else { size / 2 };
        }
        self.import.advance(done).map_err(|e| unstored(&e))
    }

    /// Notes content of the folder, and returns whether it will be copied from this origin.
    fn require(&mut self, blob: Blob, origin: Origin) -> Result<bool, ApiError> {
        let is_new = !self.missing.contains_key(&blob) && !self.import.is_stored(blob.cid)?;
        self.missing.extend(is_new.then_some((blob, origin)));
        Ok(is_new)
    }

    fn encode(&self, index: usize) -> Result<Vec<u8>, ApiError> {
        let item = &self.source.listed[index];
        let mut bytes = Vec::new();
        let body = match (item.stamp, self.files.get(&index)) {
            (None, _) => Body::Directory,
            (_, Some(blob)) => Body::Stored(*blob),
            (Some(stamp), None) => {
                bytes.reserve(stamp.size as usize);
                let read = self.open(index)?.take(stamp.size).read_to_end(&mut bytes);
                read.map_err(|e| self.unread(index, &e))?;
                Body::Inline(bytes[..].into())
            }
        };
        let entry = Entry {
            path: item.path[..].into(),
            is_executable: item.is_executable,
            body,
            umask: item.umask,
        };
        Ok(homing_types::cbor::encode(&entry))
    }

    fn store(&self, blob: Blob, origin: &Origin) -> Result<(), ApiError> {
        match origin {
            Origin::File(index) => self.import.file(blob, &self.open(*index)?, &self.name(*index)),
            Origin::Part(entries) => {
                let encoded: Result<Vec<_>, _> =
                    entries.clone().map(|it| self.encode(it)).collect();
                self.import.bytes(blob, &encoded?.concat())
            }
            Origin::Manifest(bytes) => self.import.bytes(blob, bytes),
        }
    }

    fn open(&self, index: usize) -> Result<File, ApiError> {
        let path = inside(Path::new(self.import.what), &self.source.listed[index].path);
        open(&path).map(|(file, _)| file).map_err(|e| self.unread(index, &e))
    }

    fn name(&self, index: usize) -> String {
        shown(&self.source.listed[index].path)
    }

    fn unread(&self, index: usize, error: &io::Error) -> ApiError {
        refusal(self.import.what, format!("{}: {error}", self.name(index)))
    }
}

fn blob_of(bytes: &[u8]) -> Blob {
    Blob { cid: id_of(bytes), size: bytes.len() as u64 }
}

/// Decides by the path whether a part ends after an entry, so that a change moves few other ends.
fn ends_part(path: &[u8], entry_bytes: usize, part_bytes: usize) -> bool {
    let hash = blake3::hash(path);
    let draw = u64::from(u32::from_be_bytes(*hash.as_bytes().first_chunk().expect("it has 32")));
    let is_drawn = draw % PART_BYTES_MIN < entry_bytes as u64;
    let part_bytes = part_bytes as u64;
    (is_drawn && part_bytes >= PART_BYTES_MIN) || part_bytes >= PART_BYTES_FULL
}
