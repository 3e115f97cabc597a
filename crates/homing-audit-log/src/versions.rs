//! Finds the entries about a reference in all logs of this agent, reading each entry only once.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use homing_core::audit::entry::ReferenceUpdate;
use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::{Fact, Hash, UnverifiedEntry, begun};
use homing_types::Wall;

use crate::earlier::earlier_logs;
use crate::reader::{ReadError, Reader};

/// A version of a reference, with the signed entry that logs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedVersion {
    /// The version.
    pub update: ReferenceUpdate,
    /// The entry.
    pub bytes: Vec<u8>,
}

impl LoggedVersion {
    /// Reads an entry without checking its signature. Returns `None` for any other kind.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        match &UnverifiedEntry::parse(bytes).ok()?.claimed().fact {
            Fact::Reference(update) => Some(Self { update: update.clone(), bytes: bytes.to_vec() }),
            _ => None,
        }
    }
}

/// Where a version is logged.
#[derive(Clone, Copy)]
struct Position {
    /// The log's place in [`VersionIndex::logs`], where 0 is the present one.
    log: usize,
    index: u64,
    value: Hash,
}

struct Scanned {
    dir: PathBuf,
    size: u64,
    /// When a copy had last grown.
    modified: Option<SystemTime>,
}

/// The positions of the versions in a home's logs. It is built at its first use.
pub struct VersionIndex {
    logs: Vec<Scanned>,
    /// Stays open, because opening replays the write-ahead log.
    present: Option<Reader>,
    /// When the oldest of the earlier logs was begun.
    since: Option<Wall>,
    /// By IPNS name and sequence.
    positions: BTreeMap<String, BTreeMap<u64, Position>>,
}

impl VersionIndex {
    /// Refers to the log in `dir` and the earlier ones of its home.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        let logs = vec![Scanned { dir: dir.to_owned(), size: 0, modified: None }];
        Self { logs, present: None, since: None, positions: BTreeMap::new() }
    }

    /// Reads the new entries. What cannot be read is left for the next time.
    pub fn update(&mut self) {
        for dir in earlier_logs(&self.logs[0].dir).into_iter().rev() {
            let modified = std::fs::metadata(dir.join("checkpoint")).and_then(|it| it.modified());
            let modified = Some(modified.unwrap_or(SystemTime::UNIX_EPOCH));
            let log = self.logs.iter().position(|log| log.dir == dir).unwrap_or_else(|| {
                self.logs.push(Scanned { dir, size: 0, modified: None });
                self.logs.len() - 1
            });
            if self.logs[log].modified != modified
                && let Ok(mut reader) = Reader::open(&self.logs[log].dir)
                && self.scan(log, &mut reader).is_ok()
            {
                self.logs[log].modified = modified;
                self.since = self.since.into_iter().chain(begun(&reader.key().name)).min();
            }
        }
        let present = self.present.take().or_else(|| Reader::open(&self.logs[0].dir).ok());
        if let Some(mut reader) = present
            && reader.refresh().and_then(|()| self.scan(0, &mut reader)).is_ok()
        {
            self.present = Some(reader);
        }
    }

    fn scan(&mut self, log: usize, reader: &mut Reader) -> Result<(), ReadError> {
        let first = self.logs[log].size;
        for n in first / TILE_WIDTH..reader.size().div_ceil(TILE_WIDTH) {
            let entries = (n * TILE_WIDTH..).zip(reader.block(n)?);
            for (index, bytes) in entries.filter(|(index, _)| *index >= first) {
                let Some(LoggedVersion { update, .. }) = LoggedVersion::parse(&bytes) else {
                    continue;
                };
                let position = Position { log, index, value: value_digest(&update.value) };
                self.positions.entry(update.name).or_default().insert(update.sequence, position);
            }
        }
        self.logs[log].size = reader.size();
        Ok(())
    }

    /// Returns the time from which there are earlier logs.
    #[must_use]
    pub fn earlier_since(&self) -> Option<Wall> {
        self.since
    }

    /// Returns whether a version is logged.
    #[must_use]
    pub fn has(&self, ipns: &str, sequence: u64) -> bool {
        self.position(ipns, sequence).is_some()
    }

    /// Returns whether a version is in an earlier log.
    #[must_use]
    pub fn has_earlier(&self, ipns: &str, sequence: u64) -> bool {
        self.position(ipns, sequence).is_some_and(|position| position.log > 0)
    }

    fn position(&self, ipns: &str, sequence: u64) -> Option<&Position> {
        self.positions.get(ipns)?.get(&sequence)
    }

    /// Finds an IPNS name that has had a value in an earlier log.
    #[must_use]
    pub fn earlier_name_of(&self, value: &str) -> Option<&str> {
        let value = value_digest(value);
        let has_it = |all: &BTreeMap<u64, Position>| {
            all.values().any(|position| position.log > 0 && position.value == value)
        };
        self.positions.iter().find(|(_, all)| has_it(all)).map(|(name, _)| name.as_str())
    }

    /// Reads the latest `max` versions under some IPNS names, except for the sequences in `skip`.
    pub fn read(&mut self, names: &[String], max: usize, skip: &[u64]) -> Vec<LoggedVersion> {
        let all = names.iter().filter_map(|name| self.positions.get(name)).flatten();
        let all: BTreeMap<_, _> = all.collect();
        let latest = all.into_iter().rev().take(max).filter(|(it, _)| !skip.contains(it));
        let mut blocks = BTreeMap::<_, Vec<_>>::new();
        for (_, Position { log, index, .. }) in latest {
            blocks.entry((*log, index / TILE_WIDTH)).or_default().push(index % TILE_WIDTH);
        }
        let mut versions = Vec::new();
        for ((log, n), offsets) in blocks {
            let block = match &mut self.present {
                Some(reader) if log == 0 => reader.block(n),
                _ => Reader::open(&self.logs[log].dir).and_then(|mut reader| reader.block(n)),
            };
            let block = block.unwrap_or_default();
            let entries = offsets.into_iter().filter_map(|at| block.get(at as usize));
            versions.extend(entries.filter_map(|bytes| LoggedVersion::parse(bytes)));
        }
        versions
    }
}

/// A folder's value ends in `/`, which does not change the content that it names.
fn value_digest(value: &str) -> Hash {
    Hash::digest(value.trim_end_matches('/').as_bytes())
}
