//! Reads a log from any process, whether or not a writer is running.
//!
//! Full bundles are read from disk. Newer entries come from the write-ahead log and are kept in
//! memory until their bundle is written. [`Reader::refresh`] picks up new entries. A copy
//! or an export has no write-ahead log, and ends in partial tiles instead.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use homing_core::audit::bundle::BUNDLE_SCHEMA;
use homing_core::audit::limits::{NOTE_SIGNATURES_MAX, TILE_WIDTH};
use homing_core::audit::note::KeyType;
use homing_core::audit::tiles::{Edges, TileKind, parse_bundle, subtree, tile_path};
use homing_core::audit::tree::{HashSource, consistency_proof, inclusion_proof};
use homing_core::audit::{
    Checkpoint, Consistency, Hash, Inclusion, NoteKey, ProofBundle, SignedNote, TlogProof,
    UnverifiedEntry,
};
use homing_types::Wall;
use homing_types::derived::Delegation;
use serde::{Deserialize, Serialize};

use crate::copy::LogCopy;
use crate::history::Blocks;
use crate::tiler::{has_block, load_edges, read_tile};
use crate::wal::{self, Batch, FrameRead, Segment, SegmentError};

/// How often opening is retried, because the writer may delete a segment meanwhile.
const RETRIES: usize = 8;

/// The newest checkpoint that witnesses cosigned (`cosigned.json`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cosigned {
    /// The signed note with its cosignatures.
    pub note: String,
    /// The witnesses' keys (vkeys).
    pub witnesses: Vec<String>,
    /// The witnesses' delegations, in base64.
    pub delegations: Vec<String>,
}

impl Cosigned {
    /// Combines a cosigned checkpoint with the delegations of its cosigners.
    #[must_use]
    pub fn new(note: &SignedNote, delegations: &[Delegation]) -> Self {
        let key = |d: &Delegation| NoteKey::new(&d.name, KeyType::CosignatureV1, d.key);
        Self {
            note: note.to_string(),
            witnesses: delegations.iter().filter_map(key).map(|key| key.to_string()).collect(),
            delegations: delegations.iter().map(|d| BASE64.encode(d.bytes())).collect(),
        }
    }

    /// Reads `cosigned.json` in `dir`, if there is one.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, ReadError> {
        let path = dir.join("cosigned.json");
        let Some(bytes) = read(&path)? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|error| damaged(&path, error))
    }

    /// Atomically replaces `cosigned.json` in `dir`.
    ///
    /// # Errors
    /// [`ReadError::Io`].
    pub fn save(&self, dir: &Path) -> Result<(), ReadError> {
        let path = dir.join("cosigned.json");
        let json = serde_json::to_vec_pretty(self).expect("plain strings serialise");
        wal::replace(&path, &json).map_err(at(&path))
    }
}

/// A log, open for reading.
pub struct Reader {
    dir: PathBuf,
    key: NoteKey,
    /// `None` for a copy.
    segment: Option<Segment>,
    edges: Edges,
    head: Option<SignedNote>,
    /// Index of the first entry of `tail`, a multiple of 256.
    tail_start: u64,
    tail: VecDeque<Vec<u8>>,
}

/// An error from reading a log.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// There is no log.
    #[error("there is no audit log in {dir}")]
    Missing {
        /// The directory that was searched.
        dir: PathBuf,
    },
    /// A file cannot be read.
    #[error("{path}: {source}")]
    Io {
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file is corrupt.
    #[error("{file} was damaged: {what}")]
    Damaged {
        /// The corrupt file.
        file: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// No such entry.
    #[error("entry {index} does not exist; the log's size is {size}")]
    NoEntry {
        /// The requested index.
        index: u64,
        /// Entries in the log.
        size: u64,
    },
}

impl Reader {
    /// Opens the log in `dir`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn open(dir: &Path) -> Result<Self, ReadError> {
        let unreadable = |error: io::Error| match error.kind() {
            io::ErrorKind::PermissionDenied => at(&dir.join("key"))(error),
            _ => ReadError::Missing { dir: dir.to_path_buf() },
        };
        let key = std::fs::read_to_string(dir.join("key")).map_err(unreadable)?;
        let key: NoteKey = key.trim_end().parse().map_err(|e| damaged(&dir.join("key"), e))?;
        let mut tries = 0;
        loop {
            match Self::begin(dir, &key).and_then(|mut reader| reader.follow().map(|()| reader)) {
                Err(_) if tries < RETRIES => tries += 1,
                ended => return ended,
            }
        }
    }

    fn begin(dir: &Path, key: &NoteKey) -> Result<Self, ReadError> {
        if is_copy(dir) {
            return Self::of_copy(dir, key);
        }
        let paths = wal::segments(dir).map_err(at(dir))?;
        let first = paths.first().ok_or(ReadError::Missing { dir: dir.to_path_buf() })?;
        let segment = Segment::open(first).map_err(|bad| segment_error(first, bad))?;
        let base = segment.head.base;
        let edges = load_edges(dir, base).map_err(at(dir))?;
        let (dir, key, segment) = (dir.to_path_buf(), key.clone(), Some(segment));
        Ok(Self { dir, key, segment, edges, head: None, tail_start: base, tail: VecDeque::new() })
    }

    fn of_copy(dir: &Path, key: &NoteKey) -> Result<Self, ReadError> {
        let mut copy = LogCopy::open(dir.to_path_buf())?;
        let last = copy.size / TILE_WIDTH;
        Ok(Self {
            dir: dir.to_path_buf(),
            key: key.clone(),
            segment: None,
            edges: copy.edges()?,
            head: SignedNote::parse(&copy.note).ok(),
            tail_start: last * TILE_WIDTH,
            tail: copy.entries(last)?.into(),
        })
    }

    /// Loads the entries appended since the last call.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn refresh(&mut self) -> Result<(), ReadError> {
        // The writer may have deleted segments that this reader never saw. Real damage fails again.
        if self.segment.is_none() || self.follow().is_err() {
            *self = Self::open(&self.dir)?;
        }
        Ok(())
    }

    fn follow(&mut self) -> Result<(), ReadError> {
        let Some(mut segment) = self.segment.take() else { return Ok(()) };
        let followed = self.follow_from(&mut segment);
        self.segment = Some(segment);
        followed
    }

    fn follow_from(&mut self, segment: &mut Segment) -> Result<(), ReadError> {
        loop {
            self.take_all(segment)?;
            let paths = wal::segments(&self.dir).map_err(at(&self.dir))?;
            let Some(next) = paths.iter().find(|path| **path > segment.path) else { return Ok(()) };
            // The writer starts a new segment once the previous one is complete.
            self.take_all(segment)?;
            *segment = Segment::open(next).map_err(|bad| segment_error(next, bad))?;
        }
    }

    fn take_all(&mut self, segment: &mut Segment) -> Result<(), ReadError> {
        while let FrameRead::Batch(batch) =
            segment.next().map_err(|bad| segment_error(&segment.path, bad))?
        {
            self.take(batch, &segment.path)?;
        }
        Ok(())
    }

    fn take(&mut self, batch: Batch, file: &Path) -> Result<(), ReadError> {
        let size = self.edges.size();
        if batch.first > size {
            return Err(damaged(file, format!("entries {size} to {} are missing", batch.first)));
        }
        let skip = usize::try_from(size - batch.first).unwrap_or(usize::MAX);
        let mut full = Vec::new();
        for entry in batch.entries.into_iter().skip(skip) {
            self.edges.push(Hash::leaf(&entry), &mut full);
            self.tail.push_back(entry);
        }
        self.trim();
        let note = SignedNote::parse(&batch.checkpoint).map_err(|e| damaged(file, e))?;
        let size = Checkpoint::parse(&note.text).map_or(0, |head| head.size);
        if size == self.edges.size() {
            self.head = Some(note);
        }
        Ok(())
    }

    /// Drops cached entries that are now stored in bundles.
    fn trim(&mut self) {
        while self.tail.len() as u64 >= TILE_WIDTH
            && has_block(&self.dir, self.tail_start / TILE_WIDTH)
        {
            self.tail.drain(..TILE_WIDTH as usize);
            self.tail_start += TILE_WIDTH;
        }
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.edges.size()
    }

    /// Returns the log's public key; its name is the origin.
    #[must_use]
    pub fn key(&self) -> &NoteKey {
        &self.key
    }

    /// Returns the directory of the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the latest signed checkpoint, or `None` if the log is empty.
    #[must_use]
    pub fn head(&self) -> Option<&SignedNote> {
        self.head.as_ref()
    }

    /// Returns up to 256 entries, starting at index `256·n`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn block(&mut self, n: u64) -> Result<Vec<Vec<u8>>, ReadError> {
        let start = n * TILE_WIDTH;
        if start >= self.tail_start {
            let skip = usize::try_from(start - self.tail_start).unwrap_or(usize::MAX);
            return Ok(self.tail.iter().skip(skip).take(TILE_WIDTH as usize).cloned().collect());
        }
        let path = self.dir.join(tile_path(TileKind::Entries, n, TILE_WIDTH));
        let bytes = std::fs::read(&path).map_err(at(&path))?;
        let entries = parse_bundle(&bytes).filter(|entries| entries.len() as u64 == TILE_WIDTH);
        let entries = entries.ok_or_else(|| damaged(&path, "not a bundle of 256 entries"))?;
        Ok(entries.into_iter().map(<[u8]>::to_vec).collect())
    }

    /// Returns the stored leaf hashes of block `n`, or `None` if its tile is not written yet.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn leaves(&self, n: u64) -> Result<Option<Vec<Hash>>, ReadError> {
        if (n + 1) * TILE_WIDTH > self.edges.size() {
            return Ok(Some(self.edges.level(0).to_vec()));
        }
        read_tile(&self.dir, 0, n).map_err(at(&self.dir))
    }

    /// Returns the signed bytes of one entry.
    ///
    /// # Errors
    /// [`ReadError::NoEntry`].
    pub fn entry(&mut self, index: u64) -> Result<Vec<u8>, ReadError> {
        let no_entry = ReadError::NoEntry { index, size: self.size() };
        if index >= self.size() {
            return Err(no_entry);
        }
        let block = self.block(index / TILE_WIDTH)?;
        block.into_iter().nth((index % TILE_WIDTH) as usize).ok_or(no_entry)
    }

    /// Returns the number of leading entries that are known to be older than `time`.
    ///
    /// Uses binary search. Times are only ordered per author, so a log with several yields zero.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn count_before(&mut self, time: Wall) -> Result<u64, ReadError> {
        let (mut low, mut high) = (0, self.size());
        if high == 0 || self.parsed(high - 1)?.claimed().sequence != high - 1 {
            return Ok(0);
        }
        while low < high {
            let middle = low.midpoint(high);
            match self.parsed(middle)?.claimed().time < time {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }

    fn parsed(&mut self, index: u64) -> Result<UnverifiedEntry, ReadError> {
        UnverifiedEntry::parse(&self.entry(index)?)
            .map_err(|error| damaged(&self.dir, format!("entry {index}: {error}")))
    }

    /// Builds the inclusion proof for entry `index` in the tree of `size` entries.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn inclusion(&mut self, index: u64, size: u64) -> Result<Inclusion, ReadError> {
        let have = self.size();
        if index >= size || size > have {
            return Err(ReadError::NoEntry { index: index.max(size), size: have });
        }
        Ok(Inclusion { index, path: inclusion_proof(self, index, size)? })
    }

    /// Builds the consistency proof from size `old` to `size`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn consistency(&mut self, old: u64, size: u64) -> Result<Consistency, ReadError> {
        let have = self.size();
        if old > size || size > have {
            return Err(ReadError::NoEntry { index: old.max(size), size: have });
        }
        Ok(Consistency { old, path: consistency_proof(self, old, size)? })
    }

    /// Returns the latest checkpoint cosigned by peers, if any.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn cosigned(&self) -> Result<Option<Cosigned>, ReadError> {
        Cosigned::load(&self.dir)
    }

    /// Stores a checkpoint with the cosignatures of external witnesses, for use in proofs.
    ///
    /// # Errors
    /// [`ReadError::Io`].
    pub fn save_witnessed(&self, note: &SignedNote) -> Result<(), ReadError> {
        let path = self.dir.join("witnessed");
        wal::replace(&path, note.to_string().as_bytes()).map_err(at(&path))
    }

    /// Returns a checkpoint that covers entry `index`, its size, and the peers that cosigned it.
    ///
    /// Prefers one cosigned by external witnesses, then one cosigned by peers, then the latest.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn checkpoint_with(&self, index: u64) -> Result<(SignedNote, u64, Cosigned), ReadError> {
        let parse = |text: &str| {
            let note = SignedNote::parse(text).ok()?;
            let size = Checkpoint::parse(&note.text).ok()?.size;
            (index < size && size <= self.size()).then_some((note, size))
        };
        let external = std::fs::read_to_string(self.dir.join("witnessed"));
        let external = external.ok().and_then(|text| parse(&text));

        // Signatures can share a note only if they are for the same checkpoint.
        if let Some(cosigned) = self.cosigned()?
            && let Some((mut note, size)) = parse(&cosigned.note)
            && external.as_ref().is_none_or(|(other, _)| other.text == note.text)
        {
            for line in external.into_iter().flat_map(|(other, _)| other.signatures) {
                let is_new = note
                    .signatures
                    .iter()
                    .all(|held| (&held.name, held.id) != (&line.name, line.id));
                if is_new && note.signatures.len() < NOTE_SIGNATURES_MAX {
                    note.signatures.push(line);
                }
            }
            return Ok((note, size, cosigned));
        }

        if let Some((note, size)) = external {
            return Ok((note, size, Cosigned::default()));
        }

        let no_entry = ReadError::NoEntry { index, size: self.size() };
        let head = self.head.clone().filter(|_| index < self.size()).ok_or(no_entry)?;
        Ok((head, self.size(), Cosigned::default()))
    }

    /// Builds a self-contained offline proof for entry `index`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn prove(&mut self, index: u64) -> Result<ProofBundle, ReadError> {
        let (checkpoint, size, cosigned) = self.checkpoint_with(index)?;
        let inclusion = self.inclusion(index, size)?;
        let proof = TlogProof { extra: None, inclusion, checkpoint };
        let path = self.dir.join("delegation");
        let delegation = std::fs::read(&path).map_err(at(&path))?;
        let mut delegations = vec![BASE64.encode(&delegation)];
        delegations.extend(cosigned.delegations);
        Ok(ProofBundle {
            schema: BUNDLE_SCHEMA.into(),
            entry: BASE64.encode(&self.entry(index)?),
            proof: proof.to_string(),
            log_key: self.key.to_string(),
            delegations,
            witnesses: cosigned.witnesses,
            anchors: Vec::new(),
        })
    }
}

impl HashSource for Reader {
    type Error = ReadError;

    fn hash(&mut self, level: u32, n: u64) -> Result<Hash, ReadError> {
        let (tile_level, within) = (level / 8, level % 8);
        let tile_level = u8::try_from(tile_level).expect("a tree has at most 64 levels");
        let first = n << within;
        let (tile, at) = (first / TILE_WIDTH, (first % TILE_WIDTH) as usize);
        let hashes = self.hashes(tile_level, tile)?;
        let part = hashes.get(at..at + (1 << within));
        let size = self.size();
        part.map(subtree).ok_or(ReadError::NoEntry { index: first, size })
    }
}

impl Reader {
    /// Returns a tile's hashes, computing them from the level below if it is not on disk.
    pub(crate) fn hashes(&mut self, level: u8, n: u64) -> Result<Vec<Hash>, ReadError> {
        let end = self.size() >> (8 * u32::from(level));
        if (n + 1) * TILE_WIDTH > end {
            return Ok(self.edges.level(level).to_vec());
        }
        if let Some(hashes) = read_tile(&self.dir, level, n).map_err(at(&self.dir))? {
            return Ok(hashes);
        }
        if level == 0 {
            return Ok(self.block(n)?.iter().map(|entry| Hash::leaf(entry)).collect());
        }
        let below = n * TILE_WIDTH..(n + 1) * TILE_WIDTH;
        below.map(|n| Ok(subtree(&self.hashes(level - 1, n)?))).collect()
    }
}

/// Returns whether `dir` has a copy or an export with entries.
pub(crate) fn is_copy(dir: &Path) -> bool {
    !dir.join("wal").is_dir() && dir.join("checkpoint").exists()
}

/// Reads a file, or returns `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, ReadError> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(at(path)),
    }
}

pub(crate) fn damaged(file: &Path, what: impl std::fmt::Display) -> ReadError {
    ReadError::Damaged { file: file.to_path_buf(), what: what.to_string() }
}

pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> ReadError + use<> {
    let path = path.to_path_buf();
    move |source| ReadError::Io { path, source }
}

fn segment_error(path: &Path, bad: SegmentError) -> ReadError {
    match bad {
        SegmentError::Io(source) => at(path)(source),
        SegmentError::Damaged(what) => damaged(path, what),
    }
}
