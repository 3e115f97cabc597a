//! The memory that a daemon's windows may take beyond their first sizes.

use std::sync::Arc;

use parking_lot::Mutex;

use super::limits::{GROWTH_BYTES_MAX, STALLS_BYTES_MAX};

/// What a share is for. Each purpose has a part of the budget, so neither can starve the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A larger window for a long path.
    Growth,
    /// Room for other traffic beside stalled readers.
    Stalls,
}

/// The bytes that are free for each purpose.
pub(super) struct Budget {
    growth: Arc<Mutex<u64>>,
    stalls: Arc<Mutex<u64>>,
}

/// A part of the budget, which is returned when this is dropped.
#[derive(Debug)]
pub(super) struct Share {
    free: Arc<Mutex<u64>>,
    bytes: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            growth: Arc::new(Mutex::new(GROWTH_BYTES_MAX)),
            stalls: Arc::new(Mutex::new(STALLS_BYTES_MAX)),
        }
    }
}

impl Budget {
    /// Returns an empty share.
    pub(super) fn share(&self, purpose: Purpose) -> Share {
        let free = match purpose {
            Purpose::Growth => &self.growth,
            Purpose::Stalls => &self.stalls,
        };
        Share { free: free.clone(), bytes: 0 }
    }
}

impl Share {
    /// Comes as close to `wanted` bytes as the budget allows, and returns the new size.
    pub(super) fn resize(&mut self, wanted: u64) -> u64 {
        if wanted != self.bytes {
            let mut free = self.free.lock();
            let available = *free + self.bytes;
            self.bytes = wanted.min(available);
            *free = available - self.bytes;
        }
        self.bytes
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}
