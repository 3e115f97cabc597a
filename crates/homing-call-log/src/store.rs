//! Appends to the log's files, seals batches, and keeps the log within its size and age.
//!
//! Ages are measured on a clock of the store's own. It follows the boot-time clock while the daemon
//! runs and the wall clock while it does not, so setting the time removes nothing.

use std::collections::VecDeque;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_api::calls::Call;
use homing_core::audit::Fact;
use homing_home::config::CallsConfig;
use homing_os::clock::{self, Clock};
use homing_os::disk;
use homing_types::{Mono, Wall};
use serde::{Deserialize, Serialize};

use crate::batch::{Batch, Part};
use crate::files::{self, Segment, if_present};
use crate::limits::{
    BATCH_AGE_MAX, BATCH_PARTS_MAX, CHUNK_BYTES, IDS_RESERVED, SEGMENT_BYTES_MAX, SEGMENTS_PER_LOG,
    SPACE_CHECK_INTERVAL,
};

/// Hands a fact to the audit log without waiting.
pub type Commit = Box<dyn Fn(Wall, Fact) + Send>;

pub(crate) struct Store {
    home: PathBuf,
    config: CallsConfig,
    commit: Option<Commit>,
    /// Whether the audit log has had its last batch of this run.
    has_sealed_last: bool,
    clock: Clock,
    /// The store's time when `clock` started.
    started: Wall,
    state: State,
    segments: VecDeque<Segment>,
    next_id: u64,
    /// The ID of the last call on disk.
    last_id: u64,
    /// The number of calls written in this run.
    appended: usize,
    /// The length of the active segment after the last write.
    length: u64,
    /// That segment, and its inode.
    active: Option<(File, u64)>,
    space_check_due: Wall,
    seal_due: Option<Wall>,
}

/// The contents of `state.json`. The log works without it, but loses the open batch.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    /// Every ID on disk is below this one.
    reserved: u64,
    /// The store's time and the wall clock when this was saved.
    time_ms: u64,
    wall_ms: u64,
    /// When the active segment got its first call.
    begun_ms: Option<u64>,
    /// The last ID that is in a part.
    hashed: u64,
    /// The parts of the open batch.
    parts: Vec<Part>,
}

impl Store {
    /// Reads what earlier runs have left. Nothing is created before the first call.
    pub(crate) fn open(home: &Path, config: CallsConfig, commit: Option<Commit>) -> Self {
        let saved = std::fs::read(files::state(home)).unwrap_or_default();
        let mut state: State = serde_json::from_slice(&saved).unwrap_or_default();
        let started = Wall(state.time_ms).after(clock::wall().since(Wall(state.wall_ms)));

        let mut segments = VecDeque::from(files::segments(home).unwrap_or_default());
        for segment in &mut segments {
            segment.begun = segment.begun.min(started);
        }

        // The scan starts at the newest call, so it can stop at once.
        let mut last_id = 0;
        let _ = files::scan(home, u64::MAX, &mut |id, _| {
            last_id = id;
            false
        });
        let has_active = files::active(home).metadata().is_ok_and(|file| file.len() > 0);
        state.begun_ms = has_active.then(|| state.begun_ms.unwrap_or(started.0));

        let mut store = Self {
            home: home.to_owned(),
            config,
            commit,
            has_sealed_last: false,
            clock: Clock::start(),
            started,
            next_id: state.reserved.max(last_id + 1),
            last_id,
            appended: 0,
            length: 0,
            active: None,
            space_check_due: started,
            seal_due: None,
            state,
            segments,
        };

        if has_active {
            // The first write tries again, and reports the error.
            let _ = store.open_active();
        }

        // What the previous run left unsealed is due at once.
        let is_unsealed = last_id > store.state.hashed || !store.state.parts.is_empty();
        store.seal_due = is_unsealed.then_some(started);

        // The limits may have been lowered.
        let _ = store.prune();

        store
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    /// Counts the calls that were written in this run.
    pub(crate) fn appended(&self) -> usize {
        self.appended
    }

    /// Writes calls, up to the first error.
    pub(crate) fn append<'a>(&mut self, calls: impl Iterator<Item = &'a Call>) -> io::Result<()> {
        let (mut lines, mut count, mut last) = (Vec::new(), 0, 0);
        for call in calls {
            let start = lines.len();
            serde_json::to_writer(&mut lines, call)?;
            lines.push(b'\n');
            let overflows = self.length + lines.len() as u64 > self.segment_bytes();
            if overflows || start >= CHUNK_BYTES {
                self.write(&lines[..start], count, last)?;
                lines.drain(..start);
                count = 0;
            }
            if overflows {
                self.rotate()?;
            }
            (count, last) = (count + 1, call.id);
        }
        self.write(&lines, count, last)
    }

    /// Checks whether a call could be written.
    pub(crate) fn probe(&mut self) -> io::Result<()> {
        disk::check_space(&self.home, CHUNK_BYTES as u64).map_err(io::Error::other)?;
        self.open_active()?;
        self.save()
    }

    /// Returns the time until [`Store::maintain`] has something to do.
    pub(crate) fn due_in(&self) -> Option<Duration> {
        let due = [self.seal_due, self.rotation_due(), self.removal_due()];
        Some(due.into_iter().flatten().min()?.since(self.now()))
    }

    /// Does what time has made due. Removal comes first, because it also works on a full disk.
    pub(crate) fn maintain(&mut self) -> io::Result<()> {
        let now = self.now();
        let is_due = |due: Option<Wall>| due.is_some_and(|due| due <= now);
        if is_due(self.removal_due()) {
            self.prune()?;
        }
        if is_due(self.seal_due) {
            self.seal()?;
        }
        if is_due(self.rotation_due()) {
            self.rotate()?;
        }
        Ok(())
    }

    /// Closes the open batch and hands its root to the audit log.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        if self.commit.is_some() && !self.has_sealed_last && self.seal_due.is_some() {
            self.close_part()?;
            let batch = Batch { sealed_ms: clock::wall().0, parts: self.state.parts.clone() };
            if let Some(part) = batch.parts.last() {
                let path = files::batch(&self.home, part.last);
                self.replace(&path, &serde_json::to_vec(&batch)?)?;
                self.commit(Wall(batch.sealed_ms), batch.fact());
            }
            self.state.parts.clear();
            self.save()?;
        }
        self.seal_due = None;
        Ok(())
    }

    /// Seals, and leaves any later calls to the next run.
    pub(crate) fn seal_last(&mut self) -> io::Result<()> {
        let sealed = self.seal();
        self.has_sealed_last = true;
        sealed
    }

    pub(crate) fn commit(&self, time: Wall, fact: Fact) {
        if let Some(commit) = &self.commit {
            commit(time, fact);
        }
    }

    /// Seals, and gives back the reserved IDs.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        self.seal()?;
        if self.state.reserved == 0 {
            return Ok(());
        }
        self.state.reserved = self.next_id;
        self.save()
    }

    fn now(&self) -> Wall {
        self.started.after(self.clock.mono().since(Mono::default()))
    }

    fn segment_bytes(&self) -> u64 {
        (self.config.max_bytes / u64::from(SEGMENTS_PER_LOG)).min(SEGMENT_BYTES_MAX)
    }

    fn rotation_due(&self) -> Option<Wall> {
        Some(Wall(self.state.begun_ms?).after(self.config.max_age / SEGMENTS_PER_LOG))
    }

    fn removal_due(&self) -> Option<Wall> {
        Some(self.segments.front()?.begun.after(self.config.max_age))
    }

    /// Closes the active segment, so that deleting it frees its space.
    pub(crate) fn release_file(&mut self) {
        self.active = None;
    }

    /// Appends `count` lines, the last of which has the ID `last`.
    fn write(&mut self, lines: &[u8], count: usize, last: u64) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }

        let now = self.now();
        if now >= self.space_check_due {
            disk::check_space(&self.home, lines.len() as u64).map_err(io::Error::other)?;
            self.space_check_due = now.after(SPACE_CHECK_INTERVAL);
        }

        // IDs are reserved on disk before they are written, so that none is used again after a loss
        // of power. If that fails, the state in memory must not claim otherwise.
        if last >= self.state.reserved || self.state.begun_ms.is_none() {
            let before = (self.state.reserved, self.state.begun_ms);
            self.state.reserved = self.next_id.saturating_add(IDS_RESERVED);
            self.state.begun_ms.get_or_insert(now.0);
            if let Err(error) = self.save() {
                (self.state.reserved, self.state.begun_ms) = before;
                return Err(error);
            }
        }

        // A failed write may leave half a line, which would run into the next one.
        let (mut file, inode) = self.take_active()?;
        if let Err(error) = file.write_all(lines) {
            let _ = file.set_len(self.length);
            return Err(error);
        }

        self.active = Some((file, inode));
        self.length += lines.len() as u64;
        self.appended += count;
        self.last_id = last;
        self.seal_due.get_or_insert(now.after(BATCH_AGE_MAX));
        Ok(())
    }

    /// Returns the file of the last write, unless that has been deleted, moved or cut since.
    fn take_active(&mut self) -> io::Result<(File, u64)> {
        let found = files::active(&self.home).metadata().map(|it| (it.ino(), it.len())).ok();
        if let Some(active) = self.active.take().filter(|it| found == Some((it.1, self.length))) {
            return Ok(active);
        }
        let file = self.open_active()?;
        let inode = file.metadata()?.ino();
        Ok((file, inode))
    }

    /// Opens the active segment and removes a torn line.
    fn open_active(&mut self) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true).mode(0o600);
        let file = options.open(files::active(&self.home))?;
        if file.metadata()?.len() != self.length {
            let length = files::complete_length(&file)?;
            file.set_len(length)?;
            self.length = length;
        }
        Ok(file)
    }

    /// Adds the calls since the last part to the open batch, once they are durable.
    fn close_part(&mut self) -> io::Result<()> {
        if self.commit.is_some() && self.last_id > self.state.hashed {
            self.open_active()?.sync_data()?;
            let part = Part::new(&self.home, self.state.hashed + 1, self.last_id)?;
            self.state.parts.extend(part);
        }
        self.state.hashed = self.state.hashed.max(self.last_id);
        Ok(())
    }

    /// Moves the active segment to the earlier ones.
    fn rotate(&mut self) -> io::Result<()> {
        self.close_part()?;
        if self.state.parts.len() >= BATCH_PARTS_MAX {
            self.seal()?;
        }
        self.save()?;
        let mut first = None;
        files::scan_file(&self.open_active()?, &mut |id, _| {
            first = Some(id);
            true
        })?;
        let active = files::active(&self.home);
        if let Some(first) = first {
            let begun = self.state.begun_ms.map_or(self.now(), Wall);
            let path = files::segment(&self.home, first, begun);
            std::fs::rename(active, &path)?;
            self.segments.push_back(Segment { first, begun, bytes: self.length, path });
        } else {
            std::fs::remove_file(active)?;
        }
        (self.length, self.active, self.state.begun_ms) = (0, None, None);
        self.prune()
    }

    /// Removes the oldest segments and their batches. It leaves room for the active segment, and
    /// as much again for the batches that are sealed while it fills.
    fn prune(&mut self) -> io::Result<()> {
        let batches = files::batches(&self.home)?;
        let small = batches.iter().map(|last| files::batch(&self.home, *last));
        let small = small.chain([files::state(&self.home)]).filter_map(|path| path.metadata().ok());
        let kept = 2 * self.segment_bytes() + small.map(|file| file.len()).sum::<u64>();
        let room = self.config.max_bytes.saturating_sub(kept);
        let mut bytes: u64 = self.segments.iter().map(|segment| segment.bytes).sum();
        let mut removed_up_to = 0;
        while let Some(oldest) = self.segments.front()
            && (bytes > room || self.removal_due() <= Some(self.now()))
        {
            if let Some(file) = if_present(File::open(&oldest.path))? {
                files::scan_file(&file, &mut |id, _| {
                    removed_up_to = id;
                    false
                })?;
            }
            if_present(std::fs::remove_file(&oldest.path))?;
            bytes -= oldest.bytes;
            self.segments.pop_front();
        }
        for last in batches.into_iter().filter(|last| *last <= removed_up_to) {
            if_present(std::fs::remove_file(files::batch(&self.home, last)))?;
        }
        Ok(())
    }

    fn save(&mut self) -> io::Result<()> {
        (self.state.time_ms, self.state.wall_ms) = (self.now().0, clock::wall().0);
        self.replace(&files::state(&self.home), &serde_json::to_vec(&self.state)?)
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        // Not recursive, so that a home that was deleted stays deleted.
        match DirBuilder::new().mode(0o700).create(files::dir(&self.home)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => disk::replace_file(path, bytes),
        }
    }
}
