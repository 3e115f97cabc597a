//! Collects endpoints for a task that deals with them in batches.

use std::collections::HashSet;

use iroh::EndpointId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A set of endpoints with one reader.
#[derive(Default)]
pub(super) struct PendingEndpoints {
    endpoints: Mutex<HashSet<EndpointId>>,
    added: Notify,
}

impl PendingEndpoints {
    pub(super) fn add(&self, endpoints: &[EndpointId]) {
        self.endpoints.lock().extend(endpoints.iter().copied());
        self.added.notify_one();
    }

    /// Waits for an addition, and empties the set. Cancel-safe.
    pub(super) async fn take(&self) -> HashSet<EndpointId> {
        self.added.notified().await;
        std::mem::take(&mut *self.endpoints.lock())
    }
}
