//! A cache of verified records, keyed by digest.
//!
//! Stored records must pass [`UnverifiedRecord::verify_signature`] again (about 50 µs), while
//! hashing takes about 2 µs. The cache has two generations of [`GENERATION_MAX`] entries and drops
//! the old one when the young one is full.

use std::collections::HashMap;

use homing_types::{Record, UnverifiedRecord};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::StorageError;

/// Records per generation, about 1.5 kB each.
const GENERATION_MAX: usize = 8_192;

#[derive(Debug, Default)]
pub(crate) struct VerifiedCache(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<[u8; 32], Record>,
    old: HashMap<[u8; 32], Record>,
}

impl Generations {
    fn insert(&mut self, digest: [u8; 32], record: Record) {
        if self.young.len() >= GENERATION_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(digest, record);
    }

    fn find(&mut self, digest: &[u8; 32]) -> Option<Record> {
        if let Some(record) = self.young.get(digest) {
            return Some(record.clone());
        }
        let record = self.old.remove(digest)?;
        self.insert(*digest, record.clone());
        Some(record)
    }
}

impl VerifiedCache {
    /// Caches an already verified record.
    pub(crate) fn remember(&self, digest: [u8; 32], record: &Record) {
        self.0.lock().insert(digest, record.clone());
    }

    /// Parses and verifies a stored record, using the cache.
    pub(crate) fn read(&self, bytes: &[u8]) -> Result<Record, StorageError> {
        let digest: [u8; 32] = Sha256::digest(bytes).into();
        if let Some(record) = self.0.lock().find(&digest) {
            return Ok(record);
        }
        let record = UnverifiedRecord::parse(bytes)
            .and_then(UnverifiedRecord::verify_signature)
            .map_err(|e| damaged(&format!("a stored record is corrupt: {e}")))?;
        self.remember(digest, &record);
        Ok(record)
    }
}

/// Creates a non-retryable error for corrupt data or state.
pub(crate) fn damaged(what: &str) -> StorageError {
    StorageError::Database { what: what.to_owned(), retryable: false }
}
