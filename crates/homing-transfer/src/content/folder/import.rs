//! Stores a local folder: its files, and the manifest that lists them.
//!
//! Links are followed, because what they lead to would be missing on another host.

use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bao_tree::blake3;
use homing_api::ApiError;
use homing_base::ContentId;

use super::manifest::{Blob, Body, Entry, Manifest, Totals, inside, shown};
use crate::content::limits::{
    INLINE_BYTES_MAX, INLINE_FROM_FILES, PART_BYTES_FULL, PART_BYTES_MIN,
};
use crate::content::store::import::{Import, being_written, open, refusal};
use crate::content::store::shelves::{FileStamp, Shelf};
use crate::content::store::unstored;

/// A file or directory, as it was when the folder was listed.
#[derive(PartialEq)]
struct Listed {
    path: Vec<u8>,
    /// `None` for a directory.
    stamp: Option<FileStamp>,
    is_executable: bool,
}

/// Stores a folder on the inner shelf, and returns its ID and the size of its files.
pub(crate) fn import(import: &Import<'_>, root: &Path) -> Result<(ContentId, u64), ApiError> {
    let (listed, totals) = list(import, root)?;
    import.expect_bytes(totals.size);
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut bytes = Vec::new();
    for item in &listed {
        let body = match item.stamp {
            None => Body::Directory,
            Some(stamp) => {
                let name = shown(&item.path);
                let failed = |e: io::Error| refusal(import.what, format!("{name}: {e}"));
                let (file, _) = open(&inside(root, &item.path)).map_err(failed)?;
                if totals.files >= INLINE_FROM_FILES && stamp.size <= INLINE_BYTES_MAX {
                    bytes.clear();
                    file.take(stamp.size).read_to_end(&mut bytes).map_err(failed)?;
                    import.advance(stamp.size).map_err(|e| unstored(&e))?;
                    Body::Inline(bytes[..].into())
                } else {
                    Body::Stored(import.file(&file, stamp.size, &name)?)
                }
            }
        };
        let entry = Entry { path: item.path[..].into(), is_executable: item.is_executable, body };
        let encoded = homing_base::cbor::encode(&entry);
        part.extend_from_slice(&encoded);
        if ends_part(&item.path, encoded.len(), part.len()) {
            parts.push(import.bytes(&part)?);
            part.clear();
        }
    }
    if !part.is_empty() {
        parts.push(import.bytes(&part)?);
    }
    // Half of one checkpoint and half of the next would be neither.
    let (again, _) = list(import, root)?;
    if again != listed {
        let changed = listed.iter().zip(&again).find(|(before, after)| before != after);
        let name = changed.map_or("it".to_owned(), |(before, _)| shown(&before.path));
        return Err(being_written(import.what, &name));
    }
    let manifest =
        Manifest { entries: totals.entries, files: totals.files, size: totals.size, parts };
    Ok((import.bytes(&manifest.to_bytes())?.cid, manifest.size))
}

/// Decides by the path whether a part ends after an entry, so that a change moves few other ends.
fn ends_part(path: &[u8], entry_bytes: usize, part_bytes: usize) -> bool {
    let hash = blake3::hash(path);
    let draw = u64::from(u32::from_be_bytes(*hash.as_bytes().first_chunk().expect("it has 32")));
    let is_drawn = draw % PART_BYTES_MIN < entry_bytes as u64;
    let part_bytes = part_bytes as u64;
    (is_drawn && part_bytes >= PART_BYTES_MIN) || part_bytes >= PART_BYTES_FULL
}

fn list(import: &Import<'_>, root: &Path) -> Result<(Vec<Listed>, Totals), ApiError> {
    let store = import.store.shelves.dir(Shelf::Top);
    let key = store.with_file_name("identity.json");
    let secrets = [store, key].map(|path| std::fs::metadata(path).ok().map(|it| identity(&it)));
    let mut lister = Lister {
        root,
        secrets,
        ancestors: Vec::new(),
        listed: Vec::new(),
        totals: Totals::default(),
    };
    lister.visit(Vec::new()).map_err(|why| refusal(import.what, why))?;
    Ok((lister.listed, lister.totals))
}

struct Lister<'a> {
    root: &'a Path,
    /// The agent's store and key, which a stray link must not publish.
    secrets: [Option<(u64, u64)>; 2],
    ancestors: Vec<(u64, u64)>,
    listed: Vec<Listed>,
    totals: Totals,
}

impl Lister<'_> {
    /// Lists an entry and everything below it, in the manifest's order.
    fn visit(&mut self, path: Vec<u8>) -> Result<(), String> {
        let local = inside(self.root, &path);
        let name = || if path.is_empty() { "it".to_owned() } else { shown(&path) };
        let metadata = std::fs::metadata(&local).map_err(|error| match local.is_symlink() {
            true => format!("{} is a link that leads nowhere", name()),
            false => format!("{}: {error}", name()),
        })?;
        if self.secrets.contains(&Some(identity(&metadata))) {
            return Err(format!("{} belongs to this agent's home", name()));
        }
        if self.ancestors.contains(&identity(&metadata)) {
            return Err(format!("{} is a link to a directory that contains it", name()));
        }
        if !metadata.is_file() && !metadata.is_dir() {
            return Err(format!("{} is neither a file nor a directory", name()));
        }
        if !path.is_empty() {
            self.note(&path, &metadata)?;
        }
        if metadata.is_file() {
            return Ok(());
        }
        let children = std::fs::read_dir(&local).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()
        });
        let mut children = children.map_err(|error| format!("{}: {error}", name()))?;
        children.sort_unstable();
        self.ancestors.push(identity(&metadata));
        let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
        for child in children {
            self.visit([&path, separator, child.as_bytes()].concat())?;
        }
        self.ancestors.pop();
        Ok(())
    }

    fn note(&mut self, path: &[u8], metadata: &Metadata) -> Result<(), String> {
        let stamp = metadata.is_file().then(|| FileStamp::of(metadata));
        let is_executable = metadata.is_file() && metadata.mode() & 0o100 != 0;
        // The limits are checked before any file is read, when only its size is known.
        let sized = |it: FileStamp| Body::Stored(Blob { cid: ContentId([0; 32]), size: it.size });
        let body = stamp.map_or(Body::Directory, sized);
        self.totals.add(&Entry { path: path.into(), is_executable, body })?;
        self.listed.push(Listed { path: path.to_vec(), stamp, is_executable });
        Ok(())
    }
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}
