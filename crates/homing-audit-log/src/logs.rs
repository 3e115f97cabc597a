//! Reads all logs of one agent as one, oldest first, with one series of numbers for their entries.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use homing_core::audit::history::Link;
use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::{begun, epoch_of};
use homing_types::Wall;

use crate::earlier::earlier_logs;
use crate::history::mark;
use crate::reader::{ReadError, Reader};

/// The logs of one agent.
pub struct Logs {
    /// Each log with the number of its first entry. There is at least one.
    logs: Vec<(u64, Reader)>,
    /// Why some have been left out.
    unread: Vec<String>,
}

impl Logs {
    /// Opens the log in `dir` and the earlier ones of its home.
    ///
    /// # Errors
    /// [`ReadError`] if the log in `dir` cannot be read.
    pub fn open(dir: &Path) -> Result<Self, ReadError> {
        let mut earlier = earlier_logs(dir);
        earlier.reverse();
        Self::of(&earlier, dir)
    }

    /// Opens some logs, oldest first. An earlier one that cannot be read becomes a gap.
    ///
    /// # Errors
    /// [`ReadError`] if the last cannot be read.
    pub fn of(earlier: &[PathBuf], last: &Path) -> Result<Self, ReadError> {
        let (mut logs, mut unread, mut first) = (Vec::new(), Vec::new(), 0);
        for dir in earlier {
            match Reader::open(dir) {
                Ok(reader) => {
                    let size = reader.size();
                    logs.push((first, reader));
                    first += size;
                }
                Err(error) => unread.push(error.to_string()),
            }
        }
        logs.push((first, Reader::open(last)?));
        Ok(Self { logs, unread })
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.logs.last().map_or(0, |(first, reader)| first + reader.size())
    }

    /// Returns the number of the last log's first entry.
    #[must_use]
    pub fn first_of_last(&self) -> u64 {
        self.logs.last().map_or(0, |(first, _)| *first)
    }

    /// Loads the entries that the last log has gained.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn refresh(&mut self) -> Result<(), ReadError> {
        self.logs.last_mut().map_or(Ok(()), |(_, reader)| reader.refresh())
    }

    /// Returns the log that has an entry, and its index there.
    ///
    /// # Errors
    /// [`ReadError::NoEntry`].
    pub fn locate(&mut self, number: u64) -> Result<(&mut Reader, u64), ReadError> {
        let size = self.size();
        let log = self.logs.iter_mut().rfind(|(first, _)| (*first..size).contains(&number));
        let (first, reader) = log.ok_or(ReadError::NoEntry { index: number, size })?;
        Ok((reader, number - *first))
    }

    /// Returns up to 256 entries of one log that include this one, and the number of the first.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn block_with(&mut self, number: u64) -> Result<(u64, Vec<Vec<u8>>), ReadError> {
        let (reader, index) = self.locate(number)?;
        Ok((number - index % TILE_WIDTH, reader.block(index / TILE_WIDTH)?))
    }

    /// Returns the number of leading entries that are known to be older than `time`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn count_before(&mut self, time: Wall) -> Result<u64, ReadError> {
        for (first, reader) in &mut self.logs {
            let older = reader.count_before(time)?;
            if older < reader.size() {
                return Ok(*first + older);
            }
        }
        Ok(self.size())
    }

    /// Describes what the logs themselves show to be missing or doubtful.
    pub fn gaps(&mut self) -> Vec<String> {
        let name = |reader: &Reader| begun(&reader.key().name);
        let sizes: BTreeMap<_, _> = self.logs.iter().map(|(_, it)| (name(it), it.size())).collect();
        let epoch = |reader: &Reader| {
            epoch_of(&std::fs::read(reader.dir().join("delegation")).unwrap_or_default())
        };
        let latest = self.logs.last().map(|(_, reader)| epoch(reader));
        let mut gaps = self.unread.clone();
        let is_stolen = |(_, reader): &&(u64, Reader)| Some(epoch(reader)) < latest;
        if let Some((first, reader)) = self.logs.iter().rfind(is_stolen) {
            let end = first + reader.size();
            gaps.push(format!("the entries before {end} have a key that was reported stolen"));
        }
        for (first, reader) in &mut self.logs {
            // A link that was learnt after the first block shows only in the list of places.
            let block = reader.block(0).unwrap_or_default();
            let link = block.iter().filter_map(|entry| mark(entry)?.link()).max();
            if let Some(previous) = link.and_then(Link::previous)
                && sizes.get(&Some(previous.begun)).is_none_or(|size| *size < previous.size)
            {
                let log = previous.begun.0;
                gaps.push(format!("before entry {first}, there is no whole copy of log {log}"));
            }
        }
        gaps
    }
}
