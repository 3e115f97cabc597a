//! The copies that a keeper stores for other agents, in `<dir>/<node ID>/<begun>/`.
//!
//! Nothing is deleted to make room, because an owner could then flush out its own past.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use homing_base::{Mono, NodeId, Wall};
use homing_core::audit::history::LogEvidence;
use homing_core::audit::history::wire::{Holdings, Refusal, Upload};
use homing_core::audit::limits::{ENTRY_BYTES_MAX, HISTORY_LOGS_MAX, TILE_WIDTH};
use homing_core::audit::tree::range_root;
use homing_core::audit::{Checkpoint, SignedNote, begun, read_log};

use crate::copy::LogCopy;
use crate::limits::{COPY_OVERHEAD_BYTES, ENTRY_OVERHEAD_BYTES, HEADS_LISTED_MAX, RECOUNT_AFTER};
use crate::reader::ReadError;
use crate::writer::disk_usage;

/// The space that copies may take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The limit for all logs of one agent.
    pub bytes_per_agent: u64,
    /// The limit for all copies.
    pub bytes_max: u64,
}

/// A directory of copies. It is created by the first upload.
#[derive(Debug)]
pub struct Copies {
    dir: PathBuf,
    quota: Quota,
    /// The bytes that each owner uses.
    used: BTreeMap<NodeId, u64>,
    /// When they were last measured on disk.
    counted: Option<Mono>,
}

impl Copies {
    /// Refers to the copies in `dir`.
    #[must_use]
    pub fn new(dir: PathBuf, quota: Quota) -> Self {
        Self { dir, quota, used: BTreeMap::new(), counted: None }
    }

    /// Lists the agents that have a copy here.
    #[must_use]
    pub fn owners(&self) -> Vec<NodeId> {
        names(&self.dir)
    }

    /// Lists when the owner's latest logs were begun, newest first.
    #[must_use]
    pub fn logs(&self, owner: NodeId) -> Vec<Wall> {
        let logs = names::<u64>(&self.dir.join(owner.to_string()));
        logs.into_iter().rev().take(HISTORY_LOGS_MAX).map(Wall).collect()
    }

    /// Describes the owner's copies.
    #[must_use]
    pub fn holdings(&self, owner: NodeId) -> Holdings {
        let copies = self.logs(owner);
        let heads = copies.iter().filter_map(|begun| self.open(owner, *begun).ok()?.head().ok()?);
        let kept = heads.take(HEADS_LISTED_MAX).collect();
        Holdings { copies, kept, witnessed: Vec::new() }
    }

    /// Proves the marks of a log and its roots at `sizes`, or returns `None` without a copy.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn evidence(
        &self,
        owner: NodeId,
        begun: Wall,
        sizes: &[u64],
    ) -> Result<Option<LogEvidence>, ReadError> {
        self.open(owner, begun)?.evidence(sizes)
    }

    /// Appends an upload that starts where the copy ends, and returns the size of the copy.
    ///
    /// # Errors
    /// The reason to give to the owner.
    pub fn store(&mut self, now: Mono, owner: NodeId, upload: &Upload) -> Result<u64, Refusal> {
        let log = read_log(&upload.delegation).filter(|(signer, _)| *signer == owner);
        let (_, key) = log.ok_or(Refusal::Invalid)?;
        let mut note = SignedNote::parse(&upload.checkpoint).map_err(|_| Refusal::Invalid)?;
        let head = Checkpoint::verify(&note, &key).map_err(|_| Refusal::Invalid)?;
        let entries: Vec<&[u8]> = upload.entries.iter().map(|entry| entry.as_slice()).collect();
        if entries.len() as u64 > TILE_WIDTH
            || entries.iter().any(|entry| entry.len() > ENTRY_BYTES_MAX)
            || !head.extensions.is_empty()
        {
            return Err(Refusal::Invalid);
        }
        note.signatures.retain(|line| line.is_by(&key));
        note.signatures.truncate(1);
        let note = note.to_string();
        let begun = begun(&key.name).ok_or(Refusal::Invalid)?;
        let mut copy = self.open(owner, begun).map_err(storage)?;
        if (1..=copy.size).contains(&head.size)
            && range_root(&mut copy, 0, head.size).map_err(storage)? != head.root
        {
            copy.keep_conflict(&note).map_err(storage)?;
            return Err(Refusal::Diverged);
        }
        if entries.is_empty() || copy.size + entries.len() as u64 != head.size {
            return Ok(copy.size);
        }
        let bytes = entries.iter().map(|entry| entry.len() as u64 + ENTRY_OVERHEAD_BYTES);
        let overhead = if copy.size == 0 { COPY_OVERHEAD_BYTES } else { 0 };
        self.reserve(now, owner, bytes.sum::<u64>() + overhead)?;
        if copy.size == 0 {
            copy.write("delegation", &upload.delegation).map_err(storage)?;
            copy.write("key", format!("{key}\n").as_bytes()).map_err(storage)?;
        }
        let fits = copy.append(&entries, &head, &note).map_err(storage)?;
        if fits { Ok(copy.size) } else { Err(Refusal::Diverged) }
    }

    /// Charges bytes to an owner. Before refusing, it looks for space that the operator has freed.
    fn reserve(&mut self, now: Mono, owner: NodeId, bytes: u64) -> Result<(), Refusal> {
        let is_stale = |at: Mono| !self.fits(owner, bytes) && now.since(at) >= RECOUNT_AFTER;
        if self.counted.is_none_or(is_stale) {
            self.used = self.owners().into_iter().map(|id| (id, self.measure(id))).collect();
            self.counted = Some(now);
        }
        if !self.fits(owner, bytes) {
            return Err(Refusal::Full);
        }
        *self.used.entry(owner).or_default() += bytes;
        Ok(())
    }

    fn fits(&self, owner: NodeId, bytes: u64) -> bool {
        self.used.get(&owner).unwrap_or(&0) + bytes <= self.quota.bytes_per_agent
            && self.used.values().sum::<u64>() + bytes <= self.quota.bytes_max
    }

    fn measure(&self, owner: NodeId) -> u64 {
        let dir = self.dir.join(owner.to_string());
        disk_usage(&dir) + names::<u64>(&dir).len() as u64 * COPY_OVERHEAD_BYTES
    }

    fn open(&self, owner: NodeId, begun: Wall) -> Result<LogCopy, ReadError> {
        LogCopy::open(self.dir.join(owner.to_string()).join(begun.0.to_string()))
    }
}

fn storage(error: ReadError) -> Refusal {
    tracing::warn!(%error, "cannot store a copy of an audit log");
    Refusal::Storage
}

/// Lists the names in a directory that parse, in ascending order.
fn names<T: FromStr + Ord>(dir: &Path) -> Vec<T> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<T> = entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect();
    names.sort();
    names
}
