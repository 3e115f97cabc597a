//! The main door's allow-list: the proven endpoint keys of trusted peers.
//!
//! Only the core changes it (`Admit`, `Expel`), and the core's link limit bounds it.
//! [`Admission::wait_for`] covers peers that connect just before they are admitted.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::{InstanceId, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The endpoints allowed to use the main door.
#[derive(Default)]
pub(crate) struct Admission {
    admitted: Mutex<BTreeMap<InstanceId, NodeId>>,
    changed: Notify,
}

impl Admission {
    pub(crate) fn admit(&self, endpoint: InstanceId, peer: NodeId) {
        self.table().insert(endpoint, peer);
        self.changed.notify_waiters();
    }

    pub(crate) fn expel(&self, endpoint: InstanceId) {
        self.table().remove(&endpoint);
    }

    pub(crate) fn holds(&self, endpoint: InstanceId) -> bool {
        self.table().contains_key(&endpoint)
    }

    pub(crate) fn peer_of(&self, endpoint: InstanceId) -> Option<NodeId> {
        self.table().get(&endpoint).copied()
    }

    pub(crate) fn endpoints_of(&self, peer: NodeId) -> Vec<InstanceId> {
        self.table().iter().filter(|(_, p)| **p == peer).map(|(e, _)| *e).collect()
    }

    /// Returns whether `endpoint` is admitted now or within `grace`.
    pub(crate) async fn wait_for(&self, endpoint: InstanceId, grace: Duration) -> bool {
        let admitted = async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                changed.as_mut().enable();
                if self.holds(endpoint) {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(grace, admitted).await.is_ok()
    }

    fn table(&self) -> parking_lot::MutexGuard<'_, BTreeMap<InstanceId, NodeId>> {
        self.admitted.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_knock_just_before_the_admission_is_let_in() {
        let admission = std::sync::Arc::new(Admission::default());
        let endpoint = InstanceId([7; 32]);
        let waiting = tokio::spawn({
            let admission = admission.clone();
            async move { admission.wait_for(endpoint, Duration::from_secs(5)).await }
        });
        tokio::task::yield_now().await;
        admission.admit(endpoint, NodeId([1; 32]));
        assert!(waiting.await.unwrap());
        admission.expel(endpoint);
        assert!(!admission.wait_for(endpoint, Duration::from_millis(5)).await);
    }
}
