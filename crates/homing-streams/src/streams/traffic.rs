//! Reports which peers have streams, and how many bytes those have carried.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_os::{boxed, clock};
use homing_transport::Transport;
use homing_types::NodeId;
use tokio::time::sleep;

use super::Streams;
use super::peers::Total;
use crate::activity::SILENCE;

/// The delay of a report to the core; well below the time after which it closes an idle link.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// The same once a silent stream carries bytes again, and so needs to know soon if its peer is gone.
const RESUME_DELAY: Duration = Duration::from_millis(100);

impl Streams {
    /// Keeps the core informed of the peers that have open streams, whose links it must keep. It
    /// knows of a short stream from the call that opened it.
    #[boxed]
    pub async fn report_peers(self: Arc<Self>, transport: Transport) {
        let mut reported = (Vec::new(), Vec::new());
        loop {
            tokio::select! {
                () = self.peers_changed.notified().then(|()| sleep(REPORT_DELAY)) => {}
                () = self.resumed.notified().then(|()| sleep(RESUME_DELAY)) => {}
                () = sleep(SILENCE), if !reported.0.is_empty() => {}
            }
            let current = self.open_and_silent_peers();
            if current != reported {
                reported.clone_from(&current);
                let (peers, silent) = current;
                transport.set_silent_peers(&silent);
                let report = FleetCommand::InUse { peers, silent };
                let _ = self.agent.raw_command(Command::Fleet(report)).await;
            }
        }
    }

    fn open_and_silent_peers(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let (now, streams) = (clock::since_boot(), &self.tables().peers);
        let mut peers: Vec<NodeId> = streams.open.keys().copied().collect();
        peers.retain(|peer| *peer != self.agent.node_id);
        let is_silent =
            |peer: &NodeId| streams.of(Some(*peer)).all(|it| it.activity.silence(now) >= SILENCE);
        let silent = peers.iter().copied().filter(is_silent).collect();
        (peers, silent)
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
