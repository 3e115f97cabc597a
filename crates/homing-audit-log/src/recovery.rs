//! Rebuilds the writer's state from the write-ahead log.
//!
//! The work is bounded by the size of a segment. Frames have checksums, so only the last checkpoint
//! is verified; its root covers every entry.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use homing_core::audit::review::{Chains, Fault};
use homing_core::audit::tiles::{Edges, push_entry};
use homing_core::audit::{Checkpoint, EntryError, Hash, NoteSigner, SignedNote, UnverifiedEntry};

use crate::error::{LogError, io_error};
use crate::limits::PENDING_MAX;
use crate::pending::TimedFact;
use crate::tiler::{Work, load_edges};
use crate::wal::{self, Appender, Batch, FrameRead, Head, Segment, SegmentError};

pub(crate) struct RecoveredState {
    pub(crate) segment: Appender,
    pub(crate) edges: Edges,
    pub(crate) chains: Chains,
    pub(crate) tail: Vec<Vec<u8>>,
    pub(crate) head: SignedNote,
    /// Tiles that a crash may have lost, and segments that are due for deletion.
    pub(crate) work: Vec<Work>,
    /// Digests of the latest facts, so that no pending fact is logged twice.
    pub(crate) noted: BTreeSet<Hash>,
}

pub(crate) fn recover(dir: &Path, signer: &NoteSigner) -> Result<RecoveredState, LogError> {
    let io = |source| LogError::Io { dir: dir.to_path_buf(), source };
    for entry in std::fs::read_dir(dir.join("wal")).map_err(io)? {
        let path = entry.map_err(io)?.path();
        if path.extension().is_some_and(|e| e == "tmp") {
            std::fs::remove_file(path).map_err(io)?;
        }
    }
    let mut paths = wal::segments(dir).map_err(io)?;
    if paths.is_empty() {
        paths.push(wal::begin(dir, &Head::default(), &[]).map_err(io)?.path);
    }
    let mut replay = Replay::begin(dir, signer, &paths[0])?;
    let (last, earlier) = paths.split_last().expect("there is a last segment");
    for path in earlier {
        replay.segment(path, false)?;
        replay.work.push(Work::Retire { segment: path.clone() });
    }
    let offset = replay.segment(last, true)?;
    let segment = Appender::open(last, offset, replay.frames).map_err(io)?;
    replay.finish(segment)
}

struct Replay<'k> {
    dir: &'k Path,
    signer: &'k NoteSigner,
    edges: Edges,
    chains: Chains,
    tail: Vec<Vec<u8>>,
    head: String,
    frames: u64,
    work: Vec<Work>,
    noted: VecDeque<Hash>,
}

impl<'k> Replay<'k> {
    fn begin(dir: &'k Path, signer: &'k NoteSigner, first: &Path) -> Result<Self, LogError> {
        let io = |source| LogError::Io { dir: dir.to_path_buf(), source };
        let segment = Segment::open(first).map_err(|bad| segment_error(dir, first, bad))?;
        let edges = load_edges(dir, segment.head.base).map_err(io)?;
        let empty = Checkpoint::new(&signer.key().name, 0, Hash::empty());
        let mut chains = Chains::default();
        segment.head.authors.iter().for_each(|(key, last)| chains.set(*key, Some(*last)));
        Ok(Self {
            dir,
            signer,
            edges,
            chains,
            tail: Vec::new(),
            head: empty.sign(signer).to_string(),
            frames: 0,
            work: Vec::new(),
            noted: VecDeque::new(),
        })
    }

    /// Replays a segment and returns the end of its last complete frame.
    fn segment(&mut self, path: &Path, is_last: bool) -> Result<u64, LogError> {
        let dir = self.dir;
        let bad = |bad| segment_error(dir, path, bad);
        let mut segment = Segment::open(path).map_err(bad)?;
        self.frames = 0;
        let known = segment.head.size;
        loop {
            match segment.next().map_err(bad)? {
                FrameRead::Batch(batch) => self.batch(path, batch, known)?,
                FrameRead::End => return Ok(segment.offset),
                FrameRead::Torn => {
                    let size = self.edges.size();
                    if !is_last || segment.is_damaged(size).map_err(io_error(dir))? {
                        let what = format!("the frame after entry {size} was changed");
                        return Err(LogError::Damaged { file: path.to_path_buf(), what });
                    }
                    tracing::info!(
                        size,
                        "discarding an incomplete write at the end of the audit log"
                    );
                    return Ok(segment.offset);
                }
            }
        }
    }

    fn batch(&mut self, path: &Path, batch: Batch, known: u64) -> Result<(), LogError> {
        let damaged = |what: String| LogError::Damaged { file: path.to_path_buf(), what };
        let size = self.edges.size();
        let skip = size.saturating_sub(batch.first);
        if batch.first > size {
            return Err(damaged(format!("entries {size} to {} are missing", batch.first)));
        }
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        for entry in batch.entries.into_iter().skip(skip) {
            self.entry(path, entry, known)?;
        }
        self.head = batch.checkpoint;
        self.frames += 1;
        Ok(())
    }

    fn entry(&mut self, path: &Path, bytes: Vec<u8>, known: u64) -> Result<(), LogError> {
        let index = self.edges.size();
        let damaged = |what: String| LogError::Damaged { file: path.to_path_buf(), what };
        let entry = UnverifiedEntry::parse(&bytes);
        let entry = entry.map_err(|error| match error {
            EntryError::UnknownKind(_) => Fault::Entry { index, source: error }.into(),
            _ => damaged(format!("entry {index}: {error}")),
        })?;

        let (claimed, leaf) = (entry.claimed(), Hash::leaf(&bytes));
        if index >= known {
            let taken = self.chains.take(index, claimed, leaf);
            taken.map_err(|fault| damaged(fault.to_string()))?;
        }

        // These digests keep a pending fact that has reached the log from being logged twice.
        let noted = TimedFact { time: claimed.time, fact: claimed.fact.clone() };
        self.noted.push_back(noted.digest());
        if self.noted.len() > PENDING_MAX {
            self.noted.pop_front();
        }

        let mut full = Vec::new();
        self.edges.push(leaf, &mut full);
        self.tail.push(bytes);

        // The entry may complete a block, whose files the previous run may not have written.
        let Some(n) = full.first().map(|tile| tile.n) else { return Ok(()) };
        let mut bundle = Vec::new();
        self.tail.drain(..).for_each(|entry| push_entry(&mut bundle, &entry));
        self.work.push(Work::Block { n, bundle, tiles: full });
        Ok(())
    }

    fn finish(self, segment: Appender) -> Result<RecoveredState, LogError> {
        let Self { edges, chains, tail, head, work, noted, signer, .. } = self;
        let damaged = |what: String| LogError::Damaged { file: segment.path.clone(), what };
        let head = SignedNote::parse(&head).map_err(|error| damaged(error.to_string()))?;
        let checkpoint = Checkpoint::verify(&head, signer.key());
        let checkpoint = checkpoint.map_err(|error| damaged(error.to_string()))?;
        let (signed, size) = (checkpoint.size, edges.size());
        if signed != size || checkpoint.root != edges.frontier().root() {
            return Err(damaged(format!(
                "its {size} entries do not match the checkpoint of size {signed}"
            )));
        }
        Ok(RecoveredState {
            segment,
            edges,
            chains,
            tail,
            head,
            work,
            noted: noted.into_iter().collect(),
        })
    }
}

fn segment_error(dir: &Path, path: &Path, bad: SegmentError) -> LogError {
    match bad {
        SegmentError::Io(source) => LogError::Io { dir: dir.to_path_buf(), source },
        SegmentError::Damaged(what) => {
            LogError::Damaged { file: path.to_path_buf(), what: what.into() }
        }
    }
}
