//! The writer thread, which chains and signs entries and commits them in batches.
//!
//! Each batch becomes one frame and one `fdatasync`. A failed write is retried with the same bytes,
//! so two different checkpoints of one size are never signed. Acknowledgements wait until it
//! succeeds.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;

use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::review::{Chains, Fault};
use homing_core::audit::tiles::{Edges, Tile, push_entry};
use homing_core::audit::{Checkpoint, Entry, Hash, NoteSigner, SignedEntry, SignedNote};
use homing_types::{IdentityKey, Wall};

use crate::error::{LogError, io_error};
use crate::job::{Ack, Reply, VerifiedPayload, WriterJob};
use crate::limits::{AUTHORS_MAX, BATCH_VERIFIED_MAX, ENTRY_OVERHEAD_BYTES};
use crate::pending::{Pending, TimedFact};
use crate::retry::Retry;
use crate::tiler::{Tiler, Work};
use crate::wal::{self, Appender, Head};

/// Controls whether the log may sign.
pub(crate) enum Gate {
    Open,
    /// Facts stay pending until the witnesses respond.
    Held,
    /// Signing is disabled for the given reason.
    Refused(String),
    /// A write failed while the log was closing.
    Failed(String),
}

pub(crate) struct Writer {
    pub(crate) dir: PathBuf,
    pub(crate) identity: IdentityKey,
    pub(crate) signer: NoteSigner,
    pub(crate) origin: Hash,
    pub(crate) segment: Appender,
    pub(crate) retry: Retry,
    /// Disk usage, measured at the first append to keep the directory walk out of startup.
    pub(crate) bytes: Option<u64>,
    pub(crate) bytes_max: u64,
    pub(crate) edges: Edges,
    pub(crate) chains: Chains,
    /// The entries of the partial bundle.
    pub(crate) tail: Vec<Vec<u8>>,
    pub(crate) head: SignedNote,
    pub(crate) tiler: Tiler,
    pub(crate) pending: Pending,
    pub(crate) gate: Gate,
    pub(crate) on_commit: Box<dyn Fn(&SignedNote) + Send>,
}

/// A job whose entries are in the batch.
struct PendingAck {
    reply: Reply,
    first: u64,
    count: u64,
}

/// An entry that continues its author's chain.
struct ChainedEntry {
    entry: SignedEntry,
    leaf: Hash,
}

/// An uncommitted batch.
#[derive(Default)]
struct Draft {
    entries: Vec<ChainedEntry>,
    taken: Vec<PendingAck>,
}

impl Writer {
    pub(crate) fn run(mut self, admitted: &Receiver<Vec<WriterJob>>) {
        while let Ok(some) = admitted.recv() {
            let mut draft = Draft::default();
            let mut next = Some(some);
            let mut stop = false;
            while let Some(some) = next.take() {
                stop = self.serve(&mut draft, some);
                if stop || draft.entries.len() >= BATCH_VERIFIED_MAX {
                    break;
                }
                next = admitted.try_recv().ok();
            }
            self.commit(&mut draft);
            // Keep the segment while held: recovery uses it to detect facts already logged.
            if matches!(self.gate, Gate::Open)
                && self.segment.is_full()
                && let Err(error) = self.rotate()
            {
                self.gate = Gate::Failed(error.to_string());
            }
            if stop {
                return;
            }
        }
    }

    /// Processes jobs and returns whether the writer should stop.
    fn serve(&mut self, draft: &mut Draft, admitted: Vec<WriterJob>) -> bool {
        for one in admitted {
            match one {
                WriterJob::Append { what, reply } => self.admit(draft, what, reply),
                WriterJob::Release => {
                    self.commit(draft);
                    self.release(draft);
                }
                WriterJob::Begin(first) => {
                    self.commit(draft);
                    if self.edges.size() == 0 {
                        self.pending.prepend(*first);
                    }
                    self.release(draft);
                }
                WriterJob::Refuse(why) => {
                    self.commit(draft);
                    self.gate = Gate::Refused(why);
                }
                WriterJob::Stop => return true,
            }
        }
        false
    }

    /// Adds a request to the batch, or replies immediately.
    fn admit(&mut self, draft: &mut Draft, what: VerifiedPayload, reply: Reply) {
        match self.take(draft, what) {
            Ok(Some((first, count))) => draft.taken.push(PendingAck { reply, first, count }),
            Ok(None) => reply(Ok(Ack { first: None, size: self.edges.size() })),
            Err(error) => reply(Err(error)),
        }
    }

    fn take(
        &mut self,
        draft: &mut Draft,
        what: VerifiedPayload,
    ) -> Result<Option<(u64, u64)>, LogError> {
        let what = match (&self.gate, what) {
            (Gate::Open, what) => what,
            (Gate::Failed(why), _) => return Err(LogError::Failed { why: why.clone() }),
            (Gate::Held | Gate::Refused(_), VerifiedPayload::Facts(facts)) => {
                return self.keep(facts);
            }
            (Gate::Held, _) => return Err(LogError::Held),
            (Gate::Refused(why), _) => return Err(LogError::Refused { why: why.clone() }),
        };
        let room = what.bytes() as u64 + what.len() as u64 * ENTRY_OVERHEAD_BYTES;
        let bytes = *self.bytes.get_or_insert_with(|| disk_usage(&self.dir)) + room;
        if bytes > self.bytes_max {
            return Err(LogError::Full { max: self.bytes_max });
        }
        let first = self.edges.size() + draft.entries.len() as u64;
        let entries = match what {
            VerifiedPayload::Facts(facts) => self.sign_all(first, facts)?,
            VerifiedPayload::Verified(entries) => self.chain_all(first, entries)?,
        };
        let count = entries.len() as u64;
        draft.entries.extend(entries);
        self.bytes = Some(bytes);
        Ok(Some((first, count)))
    }

    fn keep(&mut self, facts: Vec<TimedFact>) -> Result<Option<(u64, u64)>, LogError> {
        for noted in &facts {
            noted.fact.check()?;
        }
        let kept = self.retry.run(|| self.pending.push(&facts)).map_err(io_error(&self.dir))?;
        if kept { Ok(None) } else { Err(LogError::Held) }
    }

    /// Signs facts as the owner's next entries. Their times never decrease.
    fn sign_all(
        &mut self,
        first: u64,
        facts: Vec<TimedFact>,
    ) -> Result<Vec<ChainedEntry>, LogError> {
        for noted in &facts {
            noted.fact.check()?;
        }
        let author = self.identity.public();
        let mut signed = Vec::with_capacity(facts.len());
        for (index, noted) in (first..).zip(facts) {
            let last = self.chains.last(&author);
            let entry = Entry {
                log: self.origin,
                author,
                sequence: last.map_or(0, |last| last.sequence + 1),
                previous: last.map(|last| last.leaf),
                time: noted.time.max(last.map_or(Wall(0), |last| last.time)),
                fact: noted.fact,
            };
            let entry = entry.sign(&self.identity)?;
            let leaf = entry.leaf();
            self.chains.take(index, &entry, leaf)?;
            signed.push(ChainedEntry { entry, leaf });
        }
        Ok(signed)
    }

    /// Adds entries to their authors' chains, rolling back if any of them does not fit.
    fn chain_all(
        &mut self,
        first: u64,
        entries: Vec<SignedEntry>,
    ) -> Result<Vec<ChainedEntry>, LogError> {
        let mut undo = Vec::with_capacity(entries.len());
        let mut chained = Vec::with_capacity(entries.len());
        for (index, entry) in (first..).zip(entries) {
            let (author, leaf) = (entry.author, entry.leaf());
            let before = self.chains.last(&author);
            if let Err(error) = self.chain(index, &entry, leaf, before.is_none()) {
                for (author, before) in undo.into_iter().rev() {
                    self.chains.set(author, before);
                }
                return Err(error);
            }
            undo.push((author, before));
            chained.push(ChainedEntry { entry, leaf });
        }
        Ok(chained)
    }

    fn chain(
        &mut self,
        index: u64,
        entry: &SignedEntry,
        leaf: Hash,
        is_new: bool,
    ) -> Result<(), LogError> {
        if entry.log != self.origin {
            return Err(LogError::Chain(Fault::OtherLog { index }));
        }
        if is_new && self.chains.authors().len() >= AUTHORS_MAX {
            return Err(LogError::Authors);
        }
        self.chains.take(index, entry, leaf).map_err(LogError::Chain)
    }

    /// Makes the batch durable, acknowledges it and queues full tiles.
    fn commit(&mut self, draft: &mut Draft) {
        let Draft { entries, taken } = std::mem::take(draft);
        if entries.is_empty() {
            let size = self.edges.size();
            taken.into_iter().for_each(|taken| (taken.reply)(Ok(Ack { first: None, size })));
            return;
        }
        match self.append(entries) {
            Ok(()) => {
                let size = self.edges.size();
                for PendingAck { reply, first, count } in taken {
                    reply(Ok(Ack { first: (count > 0).then_some(first), size }));
                }
                (self.on_commit)(&self.head);
            }
            Err(error) => {
                let why = error.to_string();
                tracing::warn!(%error, "the audit log closed with unwritten entries");
                self.gate = Gate::Failed(why.clone());
                for PendingAck { reply, .. } in taken {
                    reply(Err(LogError::Failed { why: why.clone() }));
                }
            }
        }
    }

    fn append(&mut self, entries: Vec<ChainedEntry>) -> io::Result<()> {
        let first = self.edges.size();
        let mut full = Vec::new();
        for chained in &entries {
            self.edges.push(chained.leaf, &mut full);
        }
        let root = self.edges.frontier().root();
        let origin = &self.signer.key().name;
        self.head = Checkpoint::new(origin, self.edges.size(), root).sign(&self.signer);
        let bytes = entries.iter().map(|chained| chained.entry.bytes());
        let frame = wal::batch_frame(first, bytes, &self.head);
        self.retry.run(|| self.segment.append(&frame))?;
        for chained in entries {
            self.tail.push(chained.entry.into_bytes());
            self.queue_block(&mut full);
        }
        Ok(())
    }

    /// Queues the current bundle and its tiles once the bundle is full.
    fn queue_block(&mut self, full: &mut Vec<Tile>) {
        if (self.tail.len() as u64) < TILE_WIDTH {
            return;
        }
        let mut bundle = Vec::with_capacity(self.tail.iter().map(|e| e.len() + 2).sum());
        self.tail.drain(..).for_each(|entry| push_entry(&mut bundle, &entry));
        // Tiles come in order: one of level 0, then the higher ones that it completed.
        let end =
            full.iter().skip(1).position(|tile| tile.level == 0).map_or(full.len(), |at| at + 1);
        let tiles: Vec<Tile> = full.drain(..end).collect();
        let n = tiles.first().map_or(0, |tile| tile.n);
        self.tiler.enqueue(Work::Block { n, bundle, tiles });
    }

    fn rotate(&mut self) -> io::Result<()> {
        let size = self.edges.size();
        let base = size - self.tail.len() as u64;
        let head = Head { base, size, authors: self.chains.authors().collect() };
        let carried = self.tail.iter().map(Vec::as_slice);
        let carried = wal::batch_frame(base, carried, &self.head);
        let next = self.retry.run(|| wal::begin(&self.dir, &head, &carried))?;
        let old = std::mem::replace(&mut self.segment, next);
        self.tiler.enqueue(Work::Retire { segment: old.path });
        Ok(())
    }

    /// Opens the gate and logs the pending facts.
    fn release(&mut self, draft: &mut Draft) {
        if !matches!(self.gate, Gate::Held) {
            return;
        }
        self.gate = Gate::Open;
        let facts = self.pending.facts().to_vec();
        if facts.is_empty() && !self.pending.has_file() {
            return;
        }
        // Facts that exceed the size limit stay pending.
        match self.take(draft, VerifiedPayload::Facts(facts)) {
            Ok(taken) => draft.taken.extend(taken.map(|(first, count)| PendingAck {
                reply: Box::new(|_| {}),
                first,
                count,
            })),
            Err(error) => return tracing::warn!(%error, "pending facts cannot be logged yet"),
        }
        self.commit(draft);
        if !matches!(self.gate, Gate::Open) {
            return;
        }
        if let Err(error) = self.retry.run(|| self.pending.clear()) {
            tracing::warn!(%error, "cannot remove the file of pending facts");
        }
    }
}

/// Sums the file sizes under `dir`, skipping files that the tiler renames or deletes meanwhile.
pub(crate) fn disk_usage(dir: &Path) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(size).sum()
}
