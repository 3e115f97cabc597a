//! The streams and traffic of each peer, so that an event about one does not go through all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_base::NodeId;
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_system::boxed;

use super::Streams;
use super::entry::Entry;

/// A peer's totals are kept until at least this many others have had streams since.
const TOTALS_MAX: usize = 4_096;
/// The delay of a report to the core; well below the time after which it closes an idle link.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// The sum of streams that have ended.
#[derive(Clone, Copy, Debug, Default)]
struct Total {
    received: u64,
    sent: u64,
    highest_id: u64,
}

impl Total {
    fn with(self, entry: &Arc<Entry>) -> Self {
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
    open: BTreeMap<NodeId, BTreeMap<u64, Arc<Entry>>>,
    totals: BTreeMap<NodeId, Total>,
    /// What `totals` held when it was last full.
    older_totals: BTreeMap<NodeId, Total>,
    total_of_all: Total,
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

    fn total(&self, peer: NodeId) -> Total {
        self.totals.get(&peer).or_else(|| self.older_totals.get(&peer)).copied().unwrap_or_default()
    }
}

impl Streams {
    /// Keeps the core informed of the peers that have open streams, whose links it must keep. It
    /// knows of a short stream from the call that opened it.
    #[boxed]
    pub async fn report_peers(self: Arc<Self>) {
        let mut reported = Vec::new();
        loop {
            self.peers_changed.notified().await;
            tokio::time::sleep(REPORT_DELAY).await;
            let peers: Vec<NodeId> = self.tables().peers.open.keys().copied().collect();
            if peers != reported {
                reported.clone_from(&peers);
                let _ = self.agent.raw_command(Command::Fleet(FleetCommand::InUse(peers))).await;
            }
        }
    }

    /// Returns whether a stream with `peer` has opened since [`Self::next_id`] was `first`.
    pub(crate) fn has_opened(&self, peer: NodeId, first: u64) -> bool {
        let peers = &self.tables().peers;
        peers.open.get(&peer).is_some_and(|open| open.range(first..).next().is_some())
            || peers.total(peer).highest_id >= first
    }

    /// Counts open streams with `peer`, and bytes received from and sent to it in this run.
    pub fn traffic(&self, peer: NodeId) -> (u32, u64, u64) {
        let peers = &self.tables().peers;
        let total = peers.of(Some(peer)).fold(peers.total(peer), Total::with);
        (peers.open.get(&peer).map_or(0, BTreeMap::len) as u32, total.received, total.sent)
    }

    /// Counts open streams, and bytes received and sent in this run.
    pub fn traffic_of_all(&self) -> (usize, u64, u64) {
        let tables = self.tables();
        let total = tables.open.values().fold(tables.peers.total_of_all, Total::with);
        (tables.open.len(), total.received, total.sent)
    }
}
