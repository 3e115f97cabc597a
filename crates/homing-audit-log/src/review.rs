//! Verifies every entry, signature and tile of a live or exported log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use homing_core::audit::checkpoint::CheckpointError;
use homing_core::audit::limits::{TILE_LEVELS_MAX, TILE_WIDTH};
use homing_core::audit::review::{Fault, Review};
use homing_core::audit::tiles::{
    TileKind, parse_tile, partial_width, split_bundle, subtree, tile_path,
};
use homing_core::audit::{
    Checkpoint, Hash, NoteKey, PURPOSE_LOG, SignedNote, UnverifiedEntry, is_log_of,
};
use homing_types::NodeId;
use homing_types::derived::{Delegation, DelegationError};
use parking_lot::Mutex;

use crate::reader::{Cosigned, ReadError, Reader, damaged, read};

/// Blocks queued for signature verification.
const BLOCKS_WAITING_MAX: usize = 64;

/// The log to verify.
pub enum Source {
    /// The directory of a log that is being written.
    Live(Box<Reader>),
    /// A directory that [`crate::export()`] wrote, or any tlog-tiles mirror of it.
    Exported(PathBuf),
}

impl Source {
    /// Detects whether `dir` contains a live or an exported log.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn at(dir: &Path) -> Result<Self, ReadError> {
        if dir.join("wal").is_dir() {
            return Ok(Self::Live(Box::new(Reader::open(dir)?)));
        }
        // Accept an incomplete export here, so that verification can name the missing file.
        if ["checkpoint", "key", "tile"].iter().any(|name| dir.join(name).exists()) {
            return Ok(Self::Exported(dir.to_path_buf()));
        }
        Err(ReadError::Missing { dir: dir.to_path_buf() })
    }
}

/// The progress of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Entries read.
    pub entries: u64,
    /// Entries in the log.
    pub of: u64,
}

/// The result of a successful verification.
#[derive(Clone, Debug)]
pub struct ReviewSummary {
    /// The verified checkpoint.
    pub head: Checkpoint,
    /// The log's owner.
    pub owner: NodeId,
}

/// An error from verifying a log.
#[derive(Debug, thiserror::Error)]
pub enum ReviewError {
    /// A file is missing or malformed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The log was tampered with.
    #[error(transparent)]
    Fault(#[from] Fault),
    /// The log's checkpoint is invalid.
    #[error("invalid checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    /// An earlier checkpoint does not belong to this log.
    #[error("invalid earlier checkpoint: {0}")]
    Seen(#[source] CheckpointError),
    /// The delegation of the log's key is invalid.
    #[error(transparent)]
    Delegation(#[from] DelegationError),
    /// The delegation is for a different key or another identity's log.
    #[error("the delegation is for a different key, or was issued under another identity's name")]
    OtherKey,
    /// A higher-level tile does not match the entries.
    #[error("tile {path} does not match the entries, starting at entry {index}")]
    Tile {
        /// The tile's path.
        path: String,
        /// The first entry below the hash that differs.
        index: u64,
    },
}

/// Verifies a log against the earlier checkpoints in `known`, calling `progress` after each block.
///
/// # Errors
/// The first fault in entry order.
pub fn review(
    source: &mut Source,
    known: &[SignedNote],
    mut progress: impl FnMut(Progress),
) -> Result<ReviewSummary, ReviewError> {
    let (key, note) = source.head()?;
    let owner = source.owner(&key)?;
    let head = Checkpoint::verify(&note, &key)?;
    let known = known.iter().map(|note| Checkpoint::verify(note, &key));
    let mut known = known.collect::<Result<Vec<_>, _>>().map_err(ReviewError::Seen)?;
    known.extend(source.cosigned_head(&key)?);

    // Signatures are checked on other threads while this one walks through the entries.
    let review = Review::new(&head.origin, &known);
    let checked = Signatures::start();
    let mut levels = Levels::default();
    let entries = walk(source, &head, review, &checked, &mut levels, &mut progress);
    let entries = entries.map_err(|error| match error {
        ReviewError::Fault(fault) => moved(source, fault, head.size).into(),
        other => other,
    });

    // Report the earliest fault, whichever thread found it.
    match (checked.finish(), entries) {
        (Some(bad), Err(ReviewError::Fault(fault))) => {
            let first = if entry_of(&fault).is_some_and(|at| at < bad.0) { fault } else { bad.1 };
            Err(first.into())
        }
        (Some(bad), _) => Err(bad.1.into()),
        (None, Err(error)) => Err(error),
        (None, Ok(())) => {
            levels.compare(source, head.size)?;
            Ok(ReviewSummary { head, owner })
        }
    }
}

fn walk(
    source: &mut Source,
    head: &Checkpoint,
    mut review: Review,
    checked: &Signatures,
    levels: &mut Levels,
    progress: &mut impl FnMut(Progress),
) -> Result<(), ReviewError> {
    for n in 0..head.size.div_ceil(TILE_WIDTH) {
        let width = (head.size - n * TILE_WIDTH).min(TILE_WIDTH);
        let Some(entries) = source.entries(n, width)? else { break };
        let tile = source.leaves(n, width)?;

        let first = review.size();
        let mut block = Vec::with_capacity(entries.whole.len());
        let mut leaves = Vec::with_capacity(entries.whole.len());
        let mut fault = None;
        for (at, entry) in entries.whole.iter().enumerate() {
            let leaf = tile.as_ref().and_then(|tile| tile.get(at).copied());
            match review.take(entry, leaf) {
                Ok(taken) => block.push(taken),
                Err(found) => {
                    fault = Some(found);
                    break;
                }
            }
            leaves.push(Hash::leaf(entry));
        }

        let short = (block.len() as u64) < width;
        // Check even after a fault, because an earlier bad signature takes precedence.
        checked.check(first, block);
        if let Some(fault) = fault {
            return Err(fault.into());
        }
        if let Some(file) = entries.cut {
            let what = format!("entry {} is cut off, or its length was changed", review.size());
            return Err(ReadError::Damaged { file, what }.into());
        }

        levels.push(&leaves);
        progress(Progress { entries: review.size(), of: head.size });
        if short {
            break;
        }
    }

    Ok(review.finish(head)?)
}

/// Reclassifies a missing entry as reordered if it appears later in the log.
fn moved(source: &mut Source, fault: Fault, size: u64) -> Fault {
    let Fault::Missing { index, expected, got } = fault else { return fault };
    let blocks = index / TILE_WIDTH..size.div_ceil(TILE_WIDTH);
    let mut author = None;
    for n in blocks {
        let width = (size - n * TILE_WIDTH).min(TILE_WIDTH);
        let Ok(Some(block)) = source.entries(n, width) else { break };
        let from = usize::try_from(index.saturating_sub(n * TILE_WIDTH)).unwrap_or(usize::MAX);
        for bytes in block.whole.iter().skip(from) {
            let Ok(entry) = UnverifiedEntry::parse(bytes).and_then(UnverifiedEntry::verify) else {
                continue;
            };
            if *author.get_or_insert(entry.author) == entry.author && entry.sequence == expected {
                return Fault::OutOfOrder { index, expected, got };
            }
        }
    }
    fault
}

/// The entries of a bundle.
struct Block {
    whole: Vec<Vec<u8>>,
    /// The file's path, if it has trailing bytes.
    cut: Option<PathBuf>,
}

fn entry_of(fault: &Fault) -> Option<u64> {
    match fault {
        Fault::Entry { index, .. }
        | Fault::Leaf { index, .. }
        | Fault::OtherLog { index }
        | Fault::Missing { index, .. }
        | Fault::OutOfOrder { index, .. }
        | Fault::Backdated { index, .. } => Some(*index),
        _ => None,
    }
}

/// Threads that check signatures, one per core.
struct Signatures {
    blocks: std::sync::mpsc::SyncSender<(u64, Vec<UnverifiedEntry>)>,
    /// Each returns the earliest bad signature that it found.
    threads: Vec<std::thread::JoinHandle<Option<(u64, Fault)>>>,
}

impl Signatures {
    fn start() -> Self {
        let (blocks, queue) = sync_channel::<(u64, Vec<UnverifiedEntry>)>(BLOCKS_WAITING_MAX);
        let queue = Arc::new(Mutex::new(queue));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let spawn = |_| {
            let queue = queue.clone();
            let next = move || queue.lock().recv().ok();
            let bad = std::iter::from_fn(next).filter_map(|(first, block)| first_bad(first, block));
            std::thread::spawn(move || bad.min_by_key(|(index, _)| *index))
        };
        Self { threads: (0..cores).map(spawn).collect(), blocks }
    }

    fn check(&self, first: u64, block: Vec<UnverifiedEntry>) {
        let _ = self.blocks.send((first, block));
    }

    fn finish(self) -> Option<(u64, Fault)> {
        drop(self.blocks);
        let bad = self.threads.into_iter().filter_map(|thread| thread.join().ok().flatten());
        bad.min_by_key(|(index, _)| *index)
    }
}

fn first_bad(first: u64, block: Vec<UnverifiedEntry>) -> Option<(u64, Fault)> {
    for (index, entry) in (first..).zip(block) {
        if let Err(source) = entry.verify() {
            return Some((index, Fault::Entry { index, source }));
        }
    }
    None
}

/// The hashes of every tile level above the leaves.
#[derive(Default)]
struct Levels {
    roots: Vec<Hash>,
}

impl Levels {
    fn push(&mut self, leaves: &[Hash]) {
        if leaves.len() as u64 == TILE_WIDTH {
            self.roots.push(subtree(leaves));
        }
    }

    /// Compares the tiles above level 0 with the hashes computed from the entries.
    fn compare(self, source: &Source, size: u64) -> Result<(), ReviewError> {
        let mut row = self.roots;
        for level in 1..TILE_LEVELS_MAX as u8 {
            if row.is_empty() {
                return Ok(());
            }
            for (n, hashes) in (0_u64..).zip(row.chunks(TILE_WIDTH as usize)) {
                let width = hashes.len() as u64;
                let Some(tile) = source.tile(level, n, width)? else { continue };
                let differs = tile.iter().zip(hashes).position(|(tile, hash)| tile != hash);
                if let Some(at) = differs.or_else(|| (tile.len() != hashes.len()).then_some(0)) {
                    let path = tile_path(TileKind::Hashes(level), n, width);
                    let index = (n * TILE_WIDTH + at as u64) << (8 * u32::from(level));
                    return Err(ReviewError::Tile { path, index });
                }
            }
            debug_assert_eq!(partial_width(level, size), row.len() as u64 % TILE_WIDTH);
            let (full_tiles, _) = row.as_chunks::<{ TILE_WIDTH as usize }>();
            row = full_tiles.iter().map(|tile| subtree(tile)).collect();
        }
        Ok(())
    }
}

impl Source {
    fn dir(&self) -> &Path {
        match self {
            Self::Live(reader) => reader.dir(),
            Self::Exported(dir) => dir,
        }
    }

    fn head(&self) -> Result<(NoteKey, SignedNote), ReviewError> {
        let text = |name: &str| {
            let path = self.dir().join(name);
            let bytes = read(&path)?.ok_or_else(|| missing(&path))?;
            String::from_utf8(bytes).map_err(|_| damaged(&path, "it is not UTF-8 text"))
        };
        let dir = self.dir();
        let key: NoteKey =
            text("key")?.trim_end().parse().map_err(|e| damaged(&dir.join("key"), e))?;
        let note = match self {
            Self::Live(reader) => {
                reader.head().ok_or_else(|| damaged(&dir.join("wal"), "the log is empty"))?.clone()
            }
            Self::Exported(_) => SignedNote::parse(&text("checkpoint")?)
                .map_err(|e| damaged(&dir.join("checkpoint"), e))?,
        };
        Ok((key, note))
    }

    fn owner(&self, key: &NoteKey) -> Result<NodeId, ReviewError> {
        let path = self.dir().join("delegation");
        let bytes = read(&path)?.ok_or_else(|| missing(&path))?;
        let delegation = Delegation::verify(&bytes)?;
        let same = delegation.key == key.key
            && delegation.name == key.name
            && delegation.purpose == PURPOSE_LOG;
        if same && is_log_of(&delegation.name, &delegation.identity.node_id()) {
            Ok(delegation.identity.node_id())
        } else {
            Err(ReviewError::OtherKey)
        }
    }

    /// Returns the latest cosigned checkpoint, which the log must extend.
    fn cosigned_head(&self, key: &NoteKey) -> Result<Option<Checkpoint>, ReviewError> {
        let Some(cosigned) = Cosigned::load(self.dir())? else { return Ok(None) };
        let note = SignedNote::parse(&cosigned.note).map_err(CheckpointError::from)?;
        Ok(Some(Checkpoint::verify(&note, key)?))
    }

    fn entries(&mut self, n: u64, width: u64) -> Result<Option<Block>, ReviewError> {
        let dir = match self {
            Self::Live(reader) => {
                let mut block = reader.block(n)?;
                block.truncate(usize::try_from(width).unwrap_or(usize::MAX));
                return Ok(Some(Block { whole: block, cut: None }));
            }
            Self::Exported(dir) => dir,
        };
        let path = dir.join(tile_path(TileKind::Entries, n, width));
        let Some(bytes) = read(&path)? else { return Ok(None) };
        let (entries, rest) = split_bundle(&bytes);
        let whole = entries.into_iter().map(<[u8]>::to_vec).collect();
        Ok(Some(Block { whole, cut: (!rest.is_empty()).then_some(path) }))
    }

    fn leaves(&self, n: u64, width: u64) -> Result<Option<Vec<Hash>>, ReviewError> {
        match self {
            Self::Live(reader) => Ok(reader.leaves(n)?),
            Self::Exported(_) => self.tile(0, n, width),
        }
    }

    fn tile(&self, level: u8, n: u64, width: u64) -> Result<Option<Vec<Hash>>, ReviewError> {
        let live = matches!(self, Self::Live(_));
        if live && width < TILE_WIDTH {
            return Ok(None);
        }
        let path = self.dir().join(tile_path(TileKind::Hashes(level), n, width));
        let Some(bytes) = read(&path)? else {
            return if live { Ok(None) } else { Err(missing(&path).into()) };
        };
        let hashes = parse_tile(&bytes)
            .ok_or_else(|| damaged(&path, "its length is not a multiple of 32 bytes"))?;
        Ok(Some(hashes))
    }
}

fn missing(path: &Path) -> ReadError {
    damaged(path, "it is missing")
}
