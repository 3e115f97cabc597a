//! The copies that a keeper stores for other agents, in `<dir>/<node ID>/<begun>/`.
//!
//! Only old copies are deleted to make room, or an owner could flush out what it has just done.
//! After a theft, the logs of earlier epochs take no more entries and leave the owner's quota free.
//! The file `<node ID>/fleet-<ID>` remembers a fleet that may later remove the owner, and its name
//! there.

use std::collections::BTreeMap;
use std::iter::repeat;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use homing_core::audit::epoch_of;
use homing_core::audit::history::LogEvidence;
use homing_core::audit::history::wire::{Holdings, Refusal, Upload};
use homing_core::audit::limits::{HISTORY_LOGS_MAX, TILE_WIDTH};
use homing_types::fleet::FleetId;
use homing_types::{Generation, Mono, NodeId, Now, Wall};

use crate::copy::{Extension, LogCopy, storage};
use crate::limits::{
    COPY_OVERHEAD_BYTES, ENTRY_OVERHEAD_BYTES, HEADS_LISTED_MAX, RECOUNT_AFTER, SIZES_LISTED_MAX,
    STOLEN_QUOTAS_MAX,
};
use crate::reader::{ReadError, is_copy};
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
    /// When a search for old copies last found none.
    searched: BTreeMap<Option<NodeId>, Mono>,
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
        let (used, counted, epochs, searched) = Default::default();
        Self { dir, quota, used, counted, epochs, searched }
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
        if upload.entries.len() as u64 > TILE_WIDTH {
            return Err(Refusal::Invalid);
        }
        self.extend(now, owner, upload)
    }

    /// Works like [`Self::store`], for any number of entries.
    ///
    /// # Errors
    /// Why they were not stored.
    pub fn extend(&mut self, now: Mono, owner: NodeId, upload: &Upload) -> Result<u64, Refusal> {
        let extension = Extension::verify(owner, upload)?;
        let epoch = epoch_of(&upload.delegation);
        if epoch < self.epoch(owner, epoch).latest {
            return Err(Refusal::Invalid);
        }
        self.displace_stolen(owner, extension.begun, epoch).map_err(storage)?;
        let mut copy = self.open(owner, extension.begun).map_err(storage)?;
        if extension.follows(&mut copy)? {
            let bytes = upload.entries.iter().map(|it| it.len() as u64 + ENTRY_OVERHEAD_BYTES);
            let overhead = if copy.size == 0 { COPY_OVERHEAD_BYTES } else { 0 };
            self.reserve(now, owner, epoch, bytes.sum::<u64>() + overhead)?;
            extension.append_to(&mut copy)?;
        }
        Ok(copy.size)
    }

    /// Lists the directories of the owner's copies, oldest first.
    #[must_use]
    pub fn directories(&self, owner: NodeId) -> Vec<PathBuf> {
        let all = self.ranked(owner).into_iter().map(|(_, begun)| self.path(owner, begun));
        all.filter(|dir| is_copy(dir)).collect()
    }

    /// Lists when the owner's latest logs were begun and the entries of each, oldest first.
    #[must_use]
    pub fn sizes(&self, owner: NodeId) -> Vec<(Wall, u64)> {
        let logs = self.ranked(owner);
        let latest = logs.iter().skip(logs.len().saturating_sub(SIZES_LISTED_MAX));
        let sizes = latest.map(|(_, begun)| (*begun, self.size(owner, *begun)));
        sizes.filter(|(_, size)| *size > 0).collect()
    }

    /// Returns the number of entries in a copy.
    #[must_use]
    pub fn size(&self, owner: NodeId, begun: Wall) -> u64 {
        self.open(owner, begun).map_or(0, |copy| copy.size)
    }

    /// Returns the next few entries of a copy with its checkpoint, and one that contradicts it.
    #[must_use]
    pub fn read(&self, owner: NodeId, begun: Wall, first: u64) -> Option<(Upload, Option<String>)> {
        let mut copy = self.open(owner, begun).ok()?;
        Some((copy.page(first).ok()??, copy.conflict().ok()?))
    }

    /// Remembers that the owner of some copies is a member of a fleet, as `NAME.FLEET`.
    pub fn note_fleet(&self, owner: NodeId, fleet: FleetId, name: &str) {
        let path = self.fleet_file(owner, fleet);
        if std::fs::read_to_string(&path).ok().is_none_or(|noted| noted != name) {
            // The next upload tries again.
            let _ = std::fs::write(path, name);
        }
    }

    /// Returns whether the owner last uploaded entries as `NAME` or `NAME.FLEET`.
    #[must_use]
    pub fn was_named(&self, owner: NodeId, name: &str) -> bool {
        let dir = self.dir.join(owner.to_string());
        let files = names::<String>(&dir).into_iter().filter(|file| file.starts_with("fleet-"));
        let mut noted = files.filter_map(|file| std::fs::read_to_string(dir.join(file)).ok());
        !name.is_empty() && noted.any(|it| it == name || it.split('.').next() == Some(name))
    }

    /// Returns whether the owner has uploaded entries as a member of a fleet.
    #[must_use]
    pub fn was_in(&self, owner: NodeId, fleet: FleetId) -> bool {
        self.fleet_file(owner, fleet).exists()
    }

    fn fleet_file(&self, owner: NodeId, fleet: FleetId) -> PathBuf {
        self.dir.join(owner.to_string()).join(format!("fleet-{}", fleet.0.node_id()))
    }

    /// Deletes the copy that has gone without an entry for longest, if that is more than
    /// `keep_for`, and returns whether it has. An owner that has filled its own quota gives up one
    /// of its own.
    pub fn make_room(
        &mut self,
        now: Now,
        owner: NodeId,
        upload: &Upload,
        keep_for: Duration,
    ) -> bool {
        let bytes = upload.entries.iter().map(|it| it.len() as u64 + ENTRY_OVERHEAD_BYTES);
        let bytes = bytes.sum::<u64>() + COPY_OVERHEAD_BYTES;
        let has_quota = self.has_quota(owner, epoch_of(&upload.delegation), bytes);
        let among = (!has_quota).then_some(owner);
        self.searched.retain(|_, at| now.mono.since(*at) < RECOUNT_AFTER);
        if self.searched.contains_key(&among) {
            return false;
        }
        let in_use = Extension::verify(owner, upload).ok().map(|it| self.path(owner, it.begun));
        let owners = among.map_or_else(|| self.owners(), |owner| vec![owner]);
        let copies =
            owners.iter().flat_map(|id| self.directories(*id).into_iter().zip(repeat(*id)));
        let copies = copies.filter(|(dir, _)| Some(dir) != in_use.as_ref());
        let oldest = copies.filter_map(|(dir, id)| Some((last_write(&dir)?, dir, id))).min();
        let oldest = oldest.filter(|(written, ..)| now.wall.since(*written) > keep_for);
        let Some((_, dir, id)) = oldest.filter(|(_, dir, _)| delete(dir).is_ok()) else {
            self.searched.insert(among, now.mono);
            return false;
        };
        tracing::info!(dir = %dir.display(), "deleted an old copy of an audit log to make room");
        self.used.insert(id, self.measure(id));
        self.epochs.remove(&id);
        true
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
        self.has_quota(owner, epoch, bytes)
            && self.used.values().sum::<u64>() + bytes <= self.quota.bytes_max
    }

    fn has_quota(&mut self, owner: NodeId, epoch: Generation, bytes: u64) -> bool {
        let quota = self.quota.bytes_per_agent;
        let excused =
            self.epoch(owner, epoch).stolen_bytes.min(quota.saturating_mul(STOLEN_QUOTAS_MAX));
        self.used.get(&owner).unwrap_or(&0) + bytes <= quota.saturating_add(excused)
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

/// Returns when a copy last grew, by this host's clock, since the owner's could be set back.
fn last_write(dir: &Path) -> Option<Wall> {
    let modified = std::fs::metadata(dir.join("checkpoint")).ok()?.modified().ok()?;
    Some(Wall(0).after(modified.duration_since(UNIX_EPOCH).ok()?))
}

/// Removes the checkpoint first, so that what a crash leaves counts as no copy.
fn delete(dir: &Path) -> std::io::Result<()> {
    std::fs::remove_file(dir.join("checkpoint"))?;
    std::fs::remove_dir_all(dir)
}

/// Lists the names in a directory that parse, in ascending order.
pub(crate) fn names<T: FromStr + Ord>(dir: &Path) -> Vec<T> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<T> = entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect();
    names.sort();
    names
}
