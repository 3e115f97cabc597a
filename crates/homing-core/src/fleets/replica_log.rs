//! Remembers which replicas have changed, so that a caller need not read the others again.

use std::collections::{BTreeSet, VecDeque};

use homing_types::NodeId;

/// The changes that are kept. A reader that has missed more lists all members again.
const ENTRIES_MAX: usize = 1_024;

/// The latest changes. Each raises the version by one.
#[derive(Default)]
pub(super) struct ReplicaLog {
    pub version: u64,
    /// The version of which the shell has been told.
    pub announced: u64,
    entries: VecDeque<NodeId>,
}

impl ReplicaLog {
    pub(super) fn note(&mut self, node: NodeId) {
        if self.entries.len() == ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(node);
        self.version += 1;
    }

    /// Notes a change that can affect any replica.
    pub(super) fn note_all(&mut self) {
        self.entries.clear();
        self.version += 1;
    }

    /// Returns the replicas that have changed after a version, or `None` if any may have.
    pub(super) fn since(&self, version: u64) -> Option<BTreeSet<NodeId>> {
        let missed = usize::try_from(self.version.checked_sub(version)?).ok()?;
        let first = self.entries.len().checked_sub(missed)?;
        Some(self.entries.range(first..).copied().collect())
    }
}
