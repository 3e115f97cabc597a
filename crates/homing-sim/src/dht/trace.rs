//! Hashes the events of a simulation so that runs can be compared.

use sha2::{Digest, Sha256};

/// Number of bytes buffered before hashing.
const PIECE_BYTES: usize = 4_096;

#[derive(Default)]
pub(crate) struct Trace {
    hasher: Sha256,
    pending: Vec<u8>,
}

impl Trace {
    /// Records an event at node `a`, with detail `b`, at the given microsecond.
    pub(crate) fn note(&mut self, kind: &[u8], a: u32, b: u32, at: u64) {
        self.pending.extend_from_slice(kind);
        self.pending.extend_from_slice(&a.to_be_bytes());
        self.pending.extend_from_slice(&b.to_be_bytes());
        self.pending.extend_from_slice(&at.to_be_bytes());
        if self.pending.len() >= PIECE_BYTES {
            self.hasher.update(&self.pending);
            self.pending.clear();
        }
    }

    pub(crate) fn hash(&self) -> String {
        let hash = self.hasher.clone().chain_update(&self.pending).finalize();
        hash.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
