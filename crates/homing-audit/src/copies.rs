//! The copies that a keeper stores for other agents, in `<dir>/<node ID>/<begun>/`.
//!
//! Nothing is deleted to make room, because an owner could then flush out its own past. After a
//! theft, the logs of earlier epochs take no more entries and leave the owner's quota free.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use homing_base::{Generation, Mono, NodeId, Wall};
use homing_core::audit::history::LogEvidence;
use homing_core::audit::history::wire::{Holdings, Refusal, Upload};
use homing_core::audit::limits::{ENTRY_BYTES_MAX, HISTORY_LOGS_MAX, TILE_WIDTH};
use homing_core::audit::tree::range_root;
use homing_core::audit::{Checkpoint, SignedNote, begun, epoch_of, read_log};

use crate::copy::LogCopy;
use crate::limits::{
    COPY_OVERHEAD_BYTES, ENTRY_OVERHEAD_BYTES, HEADS_LISTED_MAX, RECOUNT_AFTER, STOLEN_QUOTAS_MAX,
};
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
    /// The latest epoch of each owner that has uploaded since then.
    epochs: BTreeMap<NodeId, Epoch>,
}

#[derive(Clone, Copy, Debug)]
struct Epoch {
    latest: Generation,
    /// The bytes that the logs of earlier epochs use.
    stolen_bytes: u64,
}

impl Copies {
    /// Refers to the copies in `dir`.
    #[must_use]
    pub fn new(dir: PathBuf, quota: Quota) -> Self {
        Self { dir, quota, used: BTreeMap::new(), counted: None, epochs: BTreeMap::new() }
    }

    /// Lists the agents that have a copy here.
    #[must_use]
    pub fn owners(&self) -> Vec<NodeId> {
        names(&self.dir)
    }

    /// Lists when the owner's latest logs were begun: the latest epoch first, then the newest.
    #[must_use]
    pub fn logs(&self, owner: NodeId) -> Vec<Wall> {
        self.ranked(owner)
            .into_iter()
            .rev()
            .take(HISTORY_LOGS_MAX)
            .map(|(_, begun)| begun)
            .collect()
    }

    fn ranked(&self, owner: NodeId) -> Vec<(Generation, Wall)> {
        let logs = names::<u64>(&self.dir.join(owner.to_string())).into_iter().map(Wall);
        let mut logs: Vec<_> =
            logs.map(|begun| (self.epoch_of(owner, begun).unwrap_or_default(), begun)).collect();
        logs.sort_unstable();
        logs
    }

    fn epoch_of(&self, owner: NodeId, begun: Wall) -> Option<Generation> {
        Some(epoch_of(&std::fs::read(self.path(owner, begun).join("delegation")).ok()?))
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
        let epoch = epoch_of(&upload.delegation);
        if epoch < self.epoch(owner, epoch).latest {
            return Err(Refusal::Invalid);
        }
        self.displace_stolen(owner, begun, epoch).map_err(storage)?;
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
        self.reserve(now, owner, epoch, bytes.sum::<u64>() + overhead)?;
        if copy.size == 0 {
            copy.write("delegation", &upload.delegation).map_err(storage)?;
            copy.write("key", format!("{key}\n").as_bytes()).map_err(storage)?;
        }
        let fits = copy.append(&entries, &head, &note).map_err(storage)?;
        if fits { Ok(copy.size) } else { Err(Refusal::Diverged) }
    }

    /// Returns the owner's latest epoch, given that it has signed in `seen`.
    fn epoch(&mut self, owner: NodeId, seen: Generation) -> Epoch {
        if let Some(known) = self.epochs.get(&owner).filter(|known| known.latest >= seen) {
            return *known;
        }
        let logs = self.ranked(owner);
        let latest = logs.last().map_or(seen, |(stored, _)| seen.max(*stored));
        let mut epoch = Epoch { latest, stolen_bytes: 0 };
        if latest > Generation::ROOT {
            let own = logs.iter().filter(|(epoch, _)| *epoch == latest);
            let own =
                own.map(|(_, begun)| disk_usage(&self.path(owner, *begun)) + COPY_OVERHEAD_BYTES);
            epoch.stolen_bytes = self.measure(owner).saturating_sub(own.sum());
        }
        if !logs.is_empty() {
            self.epochs.insert(owner, epoch);
        }
        epoch
    }

    /// Renames a copy to which a thief has given the origin of the owner's new log.
    fn displace_stolen(
        &self,
        owner: NodeId,
        begun: Wall,
        epoch: Generation,
    ) -> Result<(), ReadError> {
        let Some(stolen) = self.epoch_of(owner, begun).filter(|held| *held < epoch) else {
            return Ok(());
        };
        let path = self.path(owner, begun);
        let renamed = std::fs::rename(&path, path.with_extension(format!("stolen-{stolen}")));
        renamed.map_err(|source| ReadError::Io { path, source })
    }

    /// Charges bytes to an owner. Before refusing, it looks for space that the operator has freed.
    fn reserve(
        &mut self,
        now: Mono,
        owner: NodeId,
        epoch: Generation,
        bytes: u64,
    ) -> Result<(), Refusal> {
        let fits = self.fits(owner, epoch, bytes);
        let is_stale = |at: Mono| !fits && now.since(at) >= RECOUNT_AFTER;
        if self.counted.is_none_or(is_stale) {
            self.used = self.owners().into_iter().map(|id| (id, self.measure(id))).collect();
            self.counted = Some(now);
            self.epochs.clear();
        }
        if !self.fits(owner, epoch, bytes) {
            return Err(Refusal::Full);
        }
        *self.used.entry(owner).or_default() += bytes;
        Ok(())
    }

    fn fits(&mut self, owner: NodeId, epoch: Generation, bytes: u64) -> bool {
        let quota = self.quota.bytes_per_agent;
        let excused =
            self.epoch(owner, epoch).stolen_bytes.min(quota.saturating_mul(STOLEN_QUOTAS_MAX));
        self.used.get(&owner).unwrap_or(&0) + bytes <= quota.saturating_add(excused)
            && self.used.values().sum::<u64>() + bytes <= self.quota.bytes_max
    }

    fn measure(&self, owner: NodeId) -> u64 {
        let dir = self.dir.join(owner.to_string());
        disk_usage(&dir) + names::<u64>(&dir).len() as u64 * COPY_OVERHEAD_BYTES
    }

    fn open(&self, owner: NodeId, begun: Wall) -> Result<LogCopy, ReadError> {
        LogCopy::open(self.path(owner, begun))
    }

    fn path(&self, owner: NodeId, begun: Wall) -> PathBuf {
        self.dir.join(owner.to_string()).join(begun.0.to_string())
    }
}

fn storage(error: ReadError) -> Refusal {
    tracing::warn!(%error, "cannot store a copy of an audit log");
    Refusal::Storage
}

/// Lists the names in a directory that parse, in ascending order.
pub(crate) fn names<T: FromStr + Ord>(dir: &Path) -> Vec<T> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<T> = entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect();
    names.sort();
    names
}
