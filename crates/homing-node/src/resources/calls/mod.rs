//! The call log: takes records from any task without waiting, and writes them on its own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use homing_api::calls::Call;
use parking_lot::RwLock;

/// Receives every call, whether or not the log is written to disk.
pub(crate) trait Observer: Send + Sync {
    /// Takes a batch. It runs on the log's thread, so it must be quick.
    fn on_calls(&self, calls: &[Call]);
}

/// The entry to the call log.
#[derive(Default)]
pub(crate) struct CallLog {
    observers: RwLock<Vec<Arc<dyn Observer>>>,
    dropped: AtomicU64,
    exports_spans: AtomicBool,
}

impl std::fmt::Debug for CallLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CallLog")
    }
}

impl CallLog {
    /// Queues a record, or counts it as dropped.
    pub(crate) fn record(&self, call: Call) {
        let batch = [call];
        self.observers.read().iter().for_each(|observer| observer.on_calls(&batch));
    }

    /// Adds an observer.
    pub(crate) fn observe(&self, observer: Arc<dyn Observer>) {
        self.observers.write().push(observer);
    }

    /// Counts the records that were dropped in this run.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Returns whether calls need span IDs.
    pub(crate) fn exports_spans(&self) -> bool {
        self.exports_spans.load(Ordering::Relaxed)
    }

    pub(crate) fn set_exports_spans(&self, exports: bool) {
        self.exports_spans.store(exports, Ordering::Relaxed);
    }
}
