//! Remembers recent changes of paths, locations and trust, in memory only.

use std::collections::VecDeque;

use homing_api::events::Event as ApiEvent;
use homing_base::NodeId;
use homing_core::io::Event;
use parking_lot::Mutex;

/// Events kept in total; the oldest is dropped first.
const EVENTS_MAX: usize = 1_024;
/// Events kept per peer, so that one unstable peer cannot displace all others.
const EVENTS_PER_PEER_MAX: usize = 64;
const KINDS: [&str; 9] = [
    "peer_connected",
    "peer_disconnected",
    "peer_moved",
    "peer_retired",
    "key_changed",
    "path_changed",
    "trust_changed",
    "relay_up",
    "relay_down",
];

/// The recent events, oldest first.
#[derive(Debug, Default)]
pub struct History(Mutex<VecDeque<ApiEvent>>);

impl History {
    /// Returns whether an event of the core belongs in the history.
    pub(crate) fn wants(event: &Event) -> bool {
        use Event::{KeyChanged, PeerConnected, PeerDisconnected, PeerMoved, TrustChanged};
        matches!(
            event,
            PeerConnected { .. }
                | PeerDisconnected { .. }
                | PeerMoved { .. }
                | TrustChanged { .. }
                | KeyChanged { .. }
        )
    }

    /// Adds an event, unless it is of another kind or repeats the peer's previous one.
    pub fn record(&self, event: &ApiEvent) {
        if !KINDS.contains(&event.kind.as_str()) {
            return;
        }
        let mut events = self.0.lock();
        let is_related = |other: &ApiEvent| peer_of(other) == peer_of(event);
        let previous = events.iter().rfind(|other| is_related(other));
        if previous.is_some_and(|last| last.kind == event.kind && last.detail == event.detail) {
            return;
        }
        if events.iter().filter(|other| is_related(other)).count() >= EVENTS_PER_PEER_MAX {
            let oldest = events.iter().position(is_related).unwrap_or_default();
            events.remove(oldest);
        } else if events.len() >= EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(event.clone());
    }

    /// Lists the events of one peer, or all of them.
    pub fn list(&self, peer: Option<NodeId>) -> Vec<ApiEvent> {
        let events = self.0.lock();
        events.iter().filter(|event| peer.is_none() || peer_of(event) == peer).cloned().collect()
    }
}

fn peer_of(event: &ApiEvent) -> Option<NodeId> {
    event.peer.as_ref().map(|peer| peer.node_id)
}
