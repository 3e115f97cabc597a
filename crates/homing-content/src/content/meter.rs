//! The progress of a publication, which the working threads write and the API reads.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// How far one stage has come, in bytes.
#[derive(Debug, Default)]
pub struct Meter {
    pub(super) done: AtomicU64,
    pub(super) total: AtomicU64,
    note: Mutex<Option<String>>,
}

impl Meter {
    /// Returns the bytes handled so far, and the total or else 0.
    pub fn read(&self) -> (u64, u64) {
        (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed))
    }

    /// Returns what the stage has last had to wait for.
    pub fn note(&self) -> Option<String> {
        self.note.lock().clone()
    }

    pub(super) fn set_note(&self, note: Option<String>) {
        *self.note.lock() = note;
    }
}
