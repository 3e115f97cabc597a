//! The streams and traffic of each peer, so that an event about one does not go through all.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_types::NodeId;

use super::entry::Entry;

/// A peer's totals are kept until at least this many others have had streams since.
const TOTALS_MAX: usize = 4_096;

/// The sum of streams that have ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Total {
    pub received: u64,
    pub sent: u64,
    pub highest_id: u64,
}

impl Total {
    pub(super) fn with(self, entry: &Arc<Entry>) -> Self {
        let (received, sent) = entry.bytes();
        Self {
            received: self.received + received,
            sent: self.sent + sent,
            highest_id: self.highest_id.max(entry.id),
        }
    }
}

/// An index of streams by peer.
#[derive(Debug, Default)]
pub(super) struct PeerStreams {
    pub open: BTreeMap<NodeId, BTreeMap<u64, Arc<Entry>>>,
    totals: BTreeMap<NodeId, Total>,
    /// What `totals` held when it was last full.
    older_totals: BTreeMap<NodeId, Total>,
    pub total_of_all: Total,
}

impl PeerStreams {
    /// Adds a stream, and returns whether it is its peer's only one.
    pub(super) fn insert(&mut self, entry: Arc<Entry>) -> bool {
        let open = self.open.entry(entry.peer).or_default();
        open.insert(entry.id, entry);
        open.len() == 1
    }

    /// Moves a stream to the totals, and returns whether it was its peer's last one.
    pub(super) fn remove(&mut self, entry: &Arc<Entry>) -> bool {
        self.total_of_all = self.total_of_all.with(entry);
        let total = self.total(entry.peer).with(entry);
        self.totals.insert(entry.peer, total);
        if self.totals.len() >= TOTALS_MAX {
            self.older_totals = std::mem::take(&mut self.totals);
        }
        let Some(open) = self.open.get_mut(&entry.peer) else { return false };
        open.remove(&entry.id);
        open.is_empty() && self.open.remove(&entry.peer).is_some()
    }

    /// Lists the open streams of one peer, or of all, ordered by peer.
    pub(super) fn of(&self, peer: Option<NodeId>) -> impl Iterator<Item = &Arc<Entry>> {
        let range = peer.unwrap_or(NodeId([0; 32]))..=peer.unwrap_or(NodeId([0xff; 32]));
        self.open.range(range).flat_map(|(_, open)| open.values())
    }

    pub(super) fn total(&self, peer: NodeId) -> Total {
        self.totals.get(&peer).or_else(|| self.older_totals.get(&peer)).copied().unwrap_or_default()
    }
}
