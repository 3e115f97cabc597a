//! The state that the tasks behind detours share.

use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use homing_os::clock;
use homing_types::InstanceId;
use iroh::EndpointId;
use iroh::endpoint::Connection;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::entry::Entry;
use super::selector::Selector;
use crate::choice::PathFault;
use crate::choice::direct::Choice;
use crate::tasks::Tasks;

/// The peers that have a connection with the main door.
#[derive(Default)]
pub(crate) struct Detours {
    pub(crate) selector: Arc<Selector>,
    /// The peers' tasks, which carry the close of a connection and so stop after the doors.
    pub(crate) tasks: Tasks,
    pub(super) peers: Mutex<HashMap<EndpointId, Arc<Peer>>>,
    pub(super) punches: Punches,
}

/// What a peer's task shares with those that receive its connections and packets.
#[derive(Default)]
pub(super) struct Peer {
    pub(super) choice: Mutex<Choice>,
    pub(super) entry: Mutex<Option<Arc<Entry>>>,
    /// The connections that the task has not seen yet.
    pub(super) added: Mutex<Vec<Connection>>,
    /// Fires for a new connection or signal.
    pub(super) changed: Notify,
    /// Fires when the pair has left a direct path for the detour.
    pub(super) left_direct_path: Notify,
}

/// The requests for a punch. One punch serves all that wait.
#[derive(Default)]
pub(super) struct Punches {
    pub(super) moves: Notify,
    pub(super) searches: Notify,
}

impl Detours {
    /// Returns why the direct path to an endpoint was left, while there is none.
    pub(crate) fn fault(&self, endpoint: EndpointId) -> Option<PathFault> {
        self.peer(endpoint)?.choice.lock().fault()
    }

    /// Notes the pause between probes that an endpoint has asked for.
    pub(crate) fn on_pace(&self, endpoint: EndpointId, pace: Duration) {
        if let Some(peer) = self.peer(endpoint) {
            peer.choice.lock().on_pace(clock::since_boot(), pace);
        }
    }

    /// Waits until this node and a connected endpoint leave their direct path for the detour.
    pub(crate) async fn until_direct_path_left(&self, endpoint: InstanceId) {
        match EndpointId::from_bytes(&endpoint.0).ok().and_then(|it| self.peer(it)) {
            Some(peer) => peer.left_direct_path.notified().await,
            None => pending().await,
        }
    }

    /// Has iroh probe the addresses of its peers soon, in case another direct path works.
    pub(crate) fn search(&self) {
        self.punches.searches.notify_one();
    }

    pub(super) fn peer(&self, endpoint: EndpointId) -> Option<Arc<Peer>> {
        self.peers.lock().get(&endpoint).cloned()
    }

    /// Forgets a peer and returns `true`, unless it has just gained a connection.
    pub(super) fn forget(&self, endpoint: EndpointId) -> bool {
        let mut peers = self.peers.lock();
        let is_unused = peers.get(&endpoint).is_none_or(|peer| peer.added.lock().is_empty());
        if is_unused {
            peers.remove(&endpoint);
        }
        is_unused
    }
}
