//! A keeper's copy of one log, stored as an export that grows.
//!
//! The checkpoint is replaced last, so a crash leaves the copy at its previous size. A checkpoint
//! that contradicts the copy is kept in `conflict`.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use homing_core::audit::history::LogEvidence;
use homing_core::audit::history::wire::{Refusal, Upload};
use homing_core::audit::limits::{ENTRY_BYTES_MAX, TILE_LEVELS_MAX, TILE_WIDTH};
use homing_core::audit::tiles::{
    Edges, TileKind, parse_bundle, parse_tile, push_entry, subtree, tile_bytes, tile_path,
};
use homing_core::audit::tree::{HashSource, range_root};
use homing_core::audit::{Checkpoint, Hash, NoteKey, SignedNote, begun, read_log};
use homing_types::{NodeId, Wall};

use crate::history::{Blocks, prove};
use crate::limits::UPLOAD_BYTES_MAX;
use crate::reader::{ReadError, damaged, read};
use crate::wal;

const LEVELS: std::ops::Range<u8> = 0..TILE_LEVELS_MAX as u8;

/// An upload whose delegation and checkpoint are its owner's.
pub(crate) struct Extension<'a> {
    upload: &'a Upload,
    key: NoteKey,
    head: Checkpoint,
    /// The checkpoint with no other signature than the log's.
    note: String,
    pub(crate) begun: Wall,
}

impl<'a> Extension<'a> {
    pub(crate) fn verify(owner: NodeId, upload: &'a Upload) -> Result<Self, Refusal> {
        let log = read_log(&upload.delegation).filter(|(signer, _)| *signer == owner);
        let (_, key) = log.ok_or(Refusal::Invalid)?;
        let mut note = SignedNote::parse(&upload.checkpoint).map_err(|_| Refusal::Invalid)?;
        let head = Checkpoint::verify(&note, &key).map_err(|_| Refusal::Invalid)?;
        if upload.entries.iter().any(|it| it.len() > ENTRY_BYTES_MAX) || !head.extensions.is_empty()
        {
            return Err(Refusal::Invalid);
        }
        note.signatures.retain(|line| line.is_by(&key));
        note.signatures.truncate(1);
        let begun = begun(&key.name).ok_or(Refusal::Invalid)?;
        Ok(Self { upload, key, head, note: note.to_string(), begun })
    }

    /// Returns whether there are entries, and they start where the copy ends. Keeps a conflict.
    pub(crate) fn follows(&self, copy: &mut LogCopy) -> Result<bool, Refusal> {
        let (head, count) = (&self.head, self.upload.entries.len() as u64);
        if (1..=copy.size).contains(&head.size)
            && range_root(copy, 0, head.size).map_err(storage)? != head.root
        {
            copy.keep_conflict(&self.note).map_err(storage)?;
            return Err(Refusal::Diverged);
        }
        Ok(count > 0 && copy.size + count == head.size)
    }

    pub(crate) fn append_to(&self, copy: &mut LogCopy) -> Result<(), Refusal> {
        if copy.size == 0 {
            copy.write("delegation", &self.upload.delegation).map_err(storage)?;
            copy.write("key", format!("{}\n", self.key).as_bytes()).map_err(storage)?;
        }
        let entries: Vec<&[u8]> = self.upload.entries.iter().map(|it| it.as_slice()).collect();
        let fits = copy.append(&entries, &self.head, &self.note).map_err(storage)?;
        if fits { Ok(()) } else { Err(Refusal::Diverged) }
    }
}

pub(crate) fn storage(error: ReadError) -> Refusal {
    tracing::warn!(%error, "cannot store a copy of an audit log");
    Refusal::Storage
}

pub(crate) struct LogCopy {
    dir: PathBuf,
    /// The signed checkpoint; empty if there is no copy yet.
    pub(crate) note: String,
    pub(crate) size: u64,
}

impl LogCopy {
    /// Opens the copy in `dir`, which need not exist.
    pub(crate) fn open(dir: PathBuf) -> Result<Self, ReadError> {
        let path = dir.join("checkpoint");
        let Some(bytes) = read(&path)? else {
            return Ok(Self { dir, note: String::new(), size: 0 });
        };
        let note = String::from_utf8_lossy_owned(bytes);
        let size = size_of_note(&note).ok_or_else(|| damaged(&path, "not a checkpoint"))?;
        Ok(Self { dir, note, size })
    }

    pub(crate) fn edges(&self) -> Result<Edges, ReadError> {
        let levels = LEVELS.map(|level| self.tile(level, count(level, self.size) / TILE_WIDTH));
        let edges = Edges::from_parts(self.size, levels.collect::<Result<_, _>>()?);
        edges.ok_or_else(|| damaged(&self.dir, "its tiles do not fit its size"))
    }

    /// Returns the next few entries from `first`, with the checkpoint of the whole copy.
    pub(crate) fn page(&mut self, first: u64) -> Result<Option<Upload>, ReadError> {
        let Some(delegation) = self.delegation()? else { return Ok(None) };
        let block = self.entries(first.min(self.size) / TILE_WIDTH)?;
        let mut bytes = 0;
        let fits = |entry: &Vec<u8>| {
            bytes += entry.len();
            first < self.size && bytes <= UPLOAD_BYTES_MAX
        };
        let rest = block.into_iter().skip((first % TILE_WIDTH) as usize);
        let entries = rest.take_while(fits).map(Into::into).collect();
        Ok(Some(Upload { delegation, checkpoint: self.note.clone(), entries }))
    }

    /// Appends entries if they lead to `head`, and returns whether they did.
    fn append(
        &mut self,
        entries: &[&[u8]],
        head: &Checkpoint,
        note: &str,
    ) -> Result<bool, ReadError> {
        // The new root is computed in memory, so that wrong entries never reach the disk.
        let mut edges = self.edges()?;
        let mut full = Vec::new();
        for entry in entries {
            edges.push(Hash::leaf(entry), &mut full);
        }
        if edges.size() != head.size || edges.frontier().root() != head.root {
            return Ok(false);
        }

        // The last bundle may be partial, and is then written again with the new entries.
        let first = self.size / TILE_WIDTH;
        let mut tail = self.entries(first)?;
        tail.extend(entries.iter().map(|entry| entry.to_vec()));
        for (n, block) in (first..).zip(tail.chunks(TILE_WIDTH as usize)) {
            let mut bundle = Vec::new();
            block.iter().for_each(|entry| push_entry(&mut bundle, entry));
            self.write(&tile_path(TileKind::Entries, n, block.len() as u64), &bundle)?;
        }

        for tile in full {
            let path = tile_path(TileKind::Hashes(tile.level), tile.n, TILE_WIDTH);
            self.write(&path, &tile_bytes(&tile.hashes))?;
        }
        let mut obsolete = vec![partial(TileKind::Entries, self.size)];
        for level in LEVELS.filter(|level| count(*level, self.size) != count(*level, head.size)) {
            obsolete.push(partial(TileKind::Hashes(level), count(level, self.size)));
            if let Some(path) = partial(TileKind::Hashes(level), count(level, head.size)) {
                self.write(&path, &tile_bytes(edges.level(level)))?;
            }
        }

        // The checkpoint makes the new size count. Until it is written, the old partial tiles are
        // still needed.
        self.write("checkpoint", note.as_bytes())?;
        (self.note, self.size) = (note.to_owned(), head.size);

        for path in obsolete.into_iter().flatten().map(|name| self.dir.join(name)) {
            // What cannot be removed only takes space.
            let _ = std::fs::remove_file(&path);
            let _ = path.parent().map(std::fs::remove_dir);
        }

        Ok(true)
    }

    /// Keeps the first checkpoint that contradicts the copy.
    fn keep_conflict(&self, note: &str) -> Result<(), ReadError> {
        if self.dir.join("conflict").exists() {
            return Ok(());
        }
        self.write("conflict", note.as_bytes())
    }

    /// Returns the copy's checkpoint, or `None` if there is no copy.
    pub(crate) fn head(&self) -> Result<Option<LogEvidence>, ReadError> {
        let delegation = self.delegation()?;
        Ok(delegation.map(|delegation| LogEvidence::of_checkpoint(&delegation, self.note.clone())))
    }

    /// Proves the copy's marks, its roots at `sizes` and any conflict.
    pub(crate) fn evidence(&mut self, sizes: &[u64]) -> Result<Option<LogEvidence>, ReadError> {
        let Some(delegation) = self.delegation()? else { return Ok(None) };
        let conflict = self.conflict()?;
        let mut wanted: Vec<u64> = conflict.iter().filter_map(|note| size_of_note(note)).collect();
        wanted.extend(sizes);
        let (note, size) = (self.note.clone(), self.size);
        let mut evidence = prove(self, &delegation, note, size, &wanted)?;
        evidence.checkpoints.extend(conflict);
        Ok(Some(evidence))
    }

    pub(crate) fn conflict(&self) -> Result<Option<String>, ReadError> {
        let conflict = read(&self.dir.join("conflict"))?;
        Ok(conflict.map(String::from_utf8_lossy_owned))
    }

    fn delegation(&self) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(read(&self.dir.join("delegation"))?.filter(|_| self.size > 0))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), ReadError> {
        let path = self.dir.join(name);
        let parent = path.parent().unwrap_or(&self.dir);
        let made = DirBuilder::new().recursive(true).mode(0o700).create(parent);
        let written = made.and_then(|()| wal::replace(&path, bytes));
        written.map_err(|source| ReadError::Io { path, source })
    }

    fn tile(&self, level: u8, n: u64) -> Result<Vec<Hash>, ReadError> {
        self.load(TileKind::Hashes(level), count(level, self.size), n, parse_tile)
    }

    /// Reads tile `n` of a row of `total` hashes or entries.
    fn load<T>(
        &self,
        kind: TileKind,
        total: u64,
        n: u64,
        parse: impl FnOnce(&[u8]) -> Option<Vec<T>>,
    ) -> Result<Vec<T>, ReadError> {
        let width = total.saturating_sub(n * TILE_WIDTH).min(TILE_WIDTH);
        if width == 0 {
            return Ok(Vec::new());
        }
        let path = self.dir.join(tile_path(kind, n, width));
        let items = read(&path)?.and_then(|bytes| parse(&bytes));
        let items = items.filter(|items| items.len() as u64 == width);
        items.ok_or_else(|| damaged(&path, "it is missing or has the wrong length"))
    }
}

impl HashSource for LogCopy {
    type Error = ReadError;

    fn hash(&mut self, level: u32, n: u64) -> Result<Hash, ReadError> {
        let tile_level = u8::try_from(level / 8).expect("a tree has at most 64 levels");
        let (first, width) = (n << (level % 8), 1_usize << (level % 8));
        let hashes = self.tile(tile_level, first / TILE_WIDTH)?;
        let at = (first % TILE_WIDTH) as usize;
        let part = hashes.get(at..at + width);
        part.map(subtree).ok_or(ReadError::NoEntry { index: first, size: self.size })
    }
}

impl Blocks for LogCopy {
    fn entries(&mut self, n: u64) -> Result<Vec<Vec<u8>>, ReadError> {
        self.load(TileKind::Entries, self.size, n, |bytes| {
            Some(parse_bundle(bytes)?.into_iter().map(<[u8]>::to_vec).collect())
        })
    }
}

/// Returns the number of hashes at a tile level of a tree of `size` leaves.
fn count(level: u8, size: u64) -> u64 {
    size >> (8 * u32::from(level))
}

/// Returns the path of the partial tile that ends a row of `total` items, if there is one.
fn partial(kind: TileKind, total: u64) -> Option<String> {
    let width = total % TILE_WIDTH;
    (width > 0).then(|| tile_path(kind, total / TILE_WIDTH, width))
}

fn size_of_note(note: &str) -> Option<u64> {
    Some(Checkpoint::parse(&SignedNote::parse(note).ok()?.text).ok()?.size)
}
