//! Content transfer metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub(super) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// Returns the counter's current value.
    pub fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counters of content uploads and downloads since startup.
#[derive(Debug, Default)]
pub struct Counts {
    /// Bytes sent to peers, including proofs.
    pub served_bytes: Count,
    /// Uploads started, including interrupted ones.
    pub served: Count,
    /// Requests refused because too many were under way.
    pub busy: Count,
    /// Verified bytes received from peers.
    pub fetched_bytes: Count,
    /// Downloads that succeeded.
    pub fetched: Count,
    /// Downloads that failed.
    pub failed: Count,
    /// Requests to holders, including retries.
    pub asked: Count,
    /// Holders that sent invalid data.
    pub blamed: Count,
}
