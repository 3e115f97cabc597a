//! Builds uploads from an agent's own log, and proves the marks of that log or of a copy.

use data_encoding::BASE64;
use homing_core::audit::history::wire::Upload;
use homing_core::audit::history::{CopyProof, EntryProof, LogEvidence, Mark, PrefixProof};
use homing_core::audit::limits::{HISTORY_PROOFS_MAX, LINK_ENTRIES_MAX, TILE_WIDTH};
use homing_core::audit::tree::{HashSource, consistency_proof, inclusion_proof, range_root};
use homing_core::audit::{Checkpoint, Hash, UnverifiedEntry};

use crate::limits::UPLOAD_BYTES_MAX;
use crate::log::LogKeys;
use crate::reader::{ReadError, Reader, read};

/// The entries and hashes of a log.
pub(crate) trait Blocks: HashSource<Error = ReadError> {
    /// Returns up to 256 entries, starting at index `256·n`.
    fn entries(&mut self, n: u64) -> Result<Vec<Vec<u8>>, ReadError>;
}

impl Blocks for Reader {
    fn entries(&mut self, n: u64) -> Result<Vec<Vec<u8>>, ReadError> {
        self.block(n)
    }
}

impl Reader {
    /// Builds the upload of the next few entries in `first..end`, which must be durable. Its
    /// checkpoint covers a prefix of the log, so it cannot contradict any other.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn upload(&mut self, keys: &LogKeys, first: u64, end: u64) -> Result<Upload, ReadError> {
        if first > end || end > self.size() {
            return Err(ReadError::NoEntry { index: first.max(end), size: self.size() });
        }
        let block = self.block(first / TILE_WIDTH)?.into_iter().skip((first % TILE_WIDTH) as usize);
        let (mut entries, mut bytes, mut size) = (Vec::new(), 0, first);
        for entry in block {
            bytes += entry.len();
            if size == end || bytes > UPLOAD_BYTES_MAX {
                break;
            }
            entries.push(entry.into());
            size += 1;
        }
        let head = Checkpoint::new(&keys.key().name, size, range_root(self, 0, size)?);
        let delegation = keys.delegation().bytes().to_vec();
        Ok(Upload { delegation, checkpoint: head.sign(&keys.signer).to_string(), entries })
    }

    /// Lists the entries that begin or link this log.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn links(&mut self) -> Result<Vec<Mark>, ReadError> {
        let size = self.size();
        Ok(links(self, size)?.iter().filter_map(|(_, entry)| mark(entry)).collect())
    }

    /// Proves the log's marks, and its roots at `sizes`. Returns `None` if it is empty.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn evidence(&mut self, sizes: &[u64]) -> Result<Option<LogEvidence>, ReadError> {
        let (head, size) = (self.head().map(ToString::to_string), self.size());
        let delegation = read(&self.dir().join("delegation"))?;
        let (Some(head), Some(delegation), 1..) = (head, delegation, size) else { return Ok(None) };
        prove(self, &delegation, head, size, sizes).map(Some)
    }
}

/// Proves the marks of a log of `size` entries, which must not be zero.
pub(crate) fn prove(
    log: &mut impl Blocks,
    delegation: &[u8],
    checkpoint: String,
    size: u64,
    sizes: &[u64],
) -> Result<LogEvidence, ReadError> {
    let mut marks = links(log, size)?;
    let last = log.entries((size - 1) / TILE_WIDTH)?.pop().unwrap_or_default();
    let last_entry_ms = UnverifiedEntry::parse(&last).map_or(0, |entry| entry.claimed().time.0);
    if mark(&last) == Some(Mark::Stopped) {
        marks.push((size - 1, last));
    }
    let mut copy =
        CopyProof { checkpoint, entries: Vec::new(), prefixes: Vec::new(), last_entry_ms };
    for (index, entry) in marks {
        let path = base64(&inclusion_proof(log, index, size)?);
        copy.entries.push(EntryProof { index, entry: BASE64.encode(&entry), path });
    }
    for old in sizes.iter().copied().filter(|old| (1..size).contains(old)).take(HISTORY_PROOFS_MAX)
    {
        let root = range_root(log, 0, old)?.base64();
        let path = base64(&consistency_proof(log, old, size)?);
        copy.prefixes.push(PrefixProof { size: old, root, path });
    }
    let delegation = BASE64.encode(delegation);
    Ok(LogEvidence { delegation, copy: Some(copy), ..LogEvidence::default() })
}

/// Finds the first link and the latest ones, leaving room for a stop.
fn links(log: &mut impl Blocks, size: u64) -> Result<Vec<(u64, Vec<u8>)>, ReadError> {
    let mut found = Vec::new();
    for n in 0..size.min(LINK_ENTRIES_MAX).div_ceil(TILE_WIDTH) {
        for (index, entry) in (n * TILE_WIDTH..).zip(log.entries(n)?) {
            if mark(&entry).is_some_and(|mark| mark.link().is_some()) {
                found.push((index, entry));
            }
            if found.len() == HISTORY_PROOFS_MAX {
                found.remove(1);
            }
        }
    }
    Ok(found)
}

pub(crate) fn mark(entry: &[u8]) -> Option<Mark> {
    Mark::of(&UnverifiedEntry::parse(entry).ok()?.claimed().fact)
}

fn base64(path: &[Hash]) -> Vec<String> {
    path.iter().map(Hash::base64).collect()
}
