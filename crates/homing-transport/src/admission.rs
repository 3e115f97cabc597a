//! The main door's allow-list: the proven endpoint keys of trusted peers.
//!
//! Only the core changes it (`Admit`, `Expel`), and the core's link limit bounds it.
//! [`Admission::wait_for`] covers peers that connect just before they are admitted.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{InstanceId, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The endpoints allowed to use the main door.
#[derive(Default)]
pub(crate) struct Admission(Mutex<Table>);

#[derive(Default)]
struct Table {
    owners: BTreeMap<InstanceId, NodeId>,
    endpoints: BTreeMap<NodeId, Vec<InstanceId>>,
    /// The endpoints that connections wait for. Dropping a sender wakes those connections.
    awaited: BTreeMap<InstanceId, watch::Sender<()>>,
}

impl Admission {
    pub(crate) fn admit(&self, endpoint: InstanceId, peer: NodeId) {
        let mut table = self.0.lock();
        table.remove(endpoint);
        table.owners.insert(endpoint, peer);
        table.endpoints.entry(peer).or_default().push(endpoint);
        table.awaited.remove(&endpoint);
    }

    pub(crate) fn expel(&self, endpoint: InstanceId) {
        self.0.lock().remove(endpoint);
    }

    pub(crate) fn holds(&self, endpoint: InstanceId) -> bool {
        self.peer_of(endpoint).is_some()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().owners.len()
    }

    pub(crate) fn peer_of(&self, endpoint: InstanceId) -> Option<NodeId> {
        self.0.lock().owners.get(&endpoint).copied()
    }

    pub(crate) fn endpoints_of(&self, peer: NodeId) -> Vec<InstanceId> {
        self.0.lock().endpoints.get(&peer).cloned().unwrap_or_default()
    }

    /// Returns the other endpoints of an endpoint's peer.
    pub(crate) fn siblings(&self, endpoint: InstanceId) -> Vec<InstanceId> {
        let mut all = self.peer_of(endpoint).map_or_default(|it| self.endpoints_of(it));
        all.retain(|other| *other != endpoint);
        all
    }

    /// Returns whether `endpoint` is admitted now or within `grace`.
    pub(crate) async fn wait_for(&self, endpoint: InstanceId, grace: Duration) -> bool {
        let mut admitted = {
            let mut table = self.0.lock();
            if table.owners.contains_key(&endpoint) {
                return true;
            }
            table.awaited.entry(endpoint).or_default().subscribe()
        };
        let _ = tokio::time::timeout(grace, admitted.changed()).await;
        drop(admitted);
        let mut table = self.0.lock();
        if table.awaited.get(&endpoint).is_some_and(watch::Sender::is_closed) {
            table.awaited.remove(&endpoint);
        }
        table.owners.contains_key(&endpoint)
    }
}

impl Table {
    fn remove(&mut self, endpoint: InstanceId) {
        let Some(peer) = self.owners.remove(&endpoint) else { return };
        let theirs = self.endpoints.entry(peer).or_default();
        theirs.retain(|other| *other != endpoint);
        if theirs.is_empty() {
            self.endpoints.remove(&peer);
        }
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
        let table = admission.0.lock();
        assert!(table.endpoints.is_empty() && table.awaited.is_empty());
    }
}
