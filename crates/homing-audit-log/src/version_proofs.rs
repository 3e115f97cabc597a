//! Proves every version of a reference in a log, for a history bundle.

use data_encoding::BASE64;
use homing_core::audit::history::{EntryProof, LogVersions, PrefixProof};
use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::tree::range_root;
use homing_core::audit::{Fact, Hash, UnverifiedEntry, begun};

use crate::reader::{ReadError, Reader, damaged};

impl Reader {
    /// Proves the updates among the first `size` entries, and the root at size `anchored`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn versions(&mut self, size: u64, anchored: u64) -> Result<LogVersions, ReadError> {
        if size > self.size() {
            return Err(ReadError::NoEntry { index: size - 1, size: self.size() });
        }
        let base64 = |path: Vec<Hash>| path.iter().map(Hash::base64).collect();
        let begun = begun(&self.key().name).ok_or_else(|| damaged(self.dir(), "invalid origin"))?;
        let mut versions = LogVersions { begun: begun.0, entries: Vec::new(), anchored: None };
        for n in 0..size.div_ceil(TILE_WIDTH) {
            for (index, bytes) in (n * TILE_WIDTH..size).zip(self.block(n)?) {
                let entry = UnverifiedEntry::parse(&bytes)
                    .map_err(|error| damaged(self.dir(), format!("entry {index}: {error}")))?;
                if matches!(entry.claimed().fact, Fact::Reference(_)) {
                    let path = base64(self.inclusion(index, size)?.path);
                    versions.entries.push(EntryProof { index, entry: BASE64.encode(&bytes), path });
                }
            }
        }
        if (1..size).contains(&anchored) {
            let root = range_root(self, 0, anchored)?.base64();
            let path = base64(self.consistency(anchored, size)?.path);
            versions.anchored = Some(PrefixProof { size: anchored, root, path });
        }
        Ok(versions)
    }
}
