//! Content transfer metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// A monotonic counter.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(super) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Bytes sent to peers, including proofs.
    pub(crate) served_bytes: Count,
    /// Uploads started, including interrupted ones.
    pub(crate) served: Count,
    /// Requests refused because too many were under way.
    pub(crate) busy: Count,
    /// Verified bytes received from peers.
    pub(crate) fetched_bytes: Count,
    /// Downloads that succeeded.
    pub(crate) fetched: Count,
    /// Downloads that failed.
    pub(crate) failed: Count,
    /// Requests to holders, including retries.
    pub(crate) asked: Count,
    /// Holders that sent invalid data.
    pub(crate) blamed: Count,
}
