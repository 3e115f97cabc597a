//! A keeper's copy of one log, stored as an export that grows.
//!
//! The checkpoint is replaced last, so a crash leaves the copy at its previous size. A checkpoint
//! that contradicts the copy is kept in `conflict`.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use homing_core::audit::history::LogEvidence;
use homing_core::audit::limits::{TILE_LEVELS_MAX, TILE_WIDTH};
use homing_core::audit::tiles::{
    Edges, TileKind, parse_bundle, parse_tile, push_entry, subtree, tile_bytes, tile_path,
};
use homing_core::audit::tree::HashSource;
use homing_core::audit::{Checkpoint, Hash, SignedNote};

use crate::history::{Blocks, prove};
use crate::reader::{ReadError, damaged, read};
use crate::wal;

const LEVELS: std::ops::Range<u8> = 0..TILE_LEVELS_MAX as u8;

pub(crate) struct LogCopy {
    dir: PathBuf,
    /// The signed checkpoint; empty if there is no copy yet.
    note: String,
    pub(crate) size: u64,
}

impl LogCopy {
    /// Opens the copy in `dir`, which need not exist.
    pub(crate) fn open(dir: PathBuf) -> Result<Self, ReadError> {
        let path = dir.join("checkpoint");
        let Some(bytes) = read(&path)? else {
            return Ok(Self { dir, note: String::new(), size: 0 });
        };
        let note = String::from_utf8_lossy(&bytes).into_owned();
        let size = size_of_note(&note).ok_or_else(|| damaged(&path, "not a checkpoint"))?;
        Ok(Self { dir, note, size })
    }

    /// Appends entries if they lead to `head`, and returns whether they did.
    pub(crate) fn append(
        &mut self,
        entries: &[&[u8]],
        head: &Checkpoint,
        note: &str,
    ) -> Result<bool, ReadError> {
        let levels = LEVELS.map(|level| self.tile(level, count(level, self.size) / TILE_WIDTH));
        let edges = Edges::from_parts(self.size, levels.collect::<Result<_, _>>()?);
        let mut edges = edges.ok_or_else(|| damaged(&self.dir, "its tiles do not fit its size"))?;
        let mut full = Vec::new();
        for entry in entries {
            edges.push(Hash::leaf(entry), &mut full);
        }
        if edges.size() != head.size || edges.frontier().root() != head.root {
            return Ok(false);
        }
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
    pub(crate) fn keep_conflict(&self, note: &str) -> Result<(), ReadError> {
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
        let conflict = read(&self.dir.join("conflict"))?;
        let conflict = conflict.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let mut wanted: Vec<u64> = conflict.iter().filter_map(|note| size_of_note(note)).collect();
        wanted.extend(sizes);
        let (note, size) = (self.note.clone(), self.size);
        let mut evidence = prove(self, &delegation, note, size, &wanted)?;
        evidence.checkpoints.extend(conflict);
        Ok(Some(evidence))
    }

    fn delegation(&self) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(read(&self.dir.join("delegation"))?.filter(|_| self.size > 0))
    }

    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), ReadError> {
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
