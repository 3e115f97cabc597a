//! Hashes the steps of a simulation, so that any nondeterminism shows up as a different trace.

use sha2::{Digest, Sha256};

/// Number of bytes buffered before hashing.
const PIECE_BYTES: usize = 4_096;

#[derive(Default)]
pub(crate) struct Trace {
    hasher: Sha256,
    pending: Vec<u8>,
}

impl Trace {
    pub(crate) fn add<const N: usize>(&mut self, parts: [&[u8]; N]) {
        for part in parts {
            self.pending.extend_from_slice(part);
        }
        if self.pending.len() >= PIECE_BYTES {
            self.hasher.update(&self.pending);
            self.pending.clear();
        }
    }

    /// Returns the hash of all steps so far.
    pub(crate) fn hash(&self) -> String {
        hex(&self.hasher.clone().chain_update(&self.pending).finalize())
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
