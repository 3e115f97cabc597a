//! Remembers the addresses of called instances, which the core forgets at a takeover.

use std::collections::BTreeMap;

use homing_core::io::DialTarget;
use homing_types::InstanceId;

/// An endpoint's addresses are kept until at least this many others have been called.
const TARGETS_MAX: usize = 1_024;

/// Where the endpoints that this agent has called are found.
#[derive(Default)]
pub(crate) struct Targets {
    recent: BTreeMap<InstanceId, DialTarget>,
    /// What `recent` held when it was last full.
    older: BTreeMap<InstanceId, DialTarget>,
}

impl Targets {
    pub(crate) fn note(&mut self, target: &DialTarget) {
        let DialTarget::Endpoint { endpoint, .. } = target else { return };
        if self.recent.get(endpoint) != Some(target) {
            self.recent.insert(*endpoint, target.clone());
        }
        if self.recent.len() >= TARGETS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
    }

    pub(crate) fn find(&self, endpoint: InstanceId) -> Option<DialTarget> {
        self.recent.get(&endpoint).or_else(|| self.older.get(&endpoint)).cloned()
    }

    pub(crate) fn forget(&mut self, endpoint: InstanceId) {
        self.recent.remove(&endpoint);
        self.older.remove(&endpoint);
    }
}
