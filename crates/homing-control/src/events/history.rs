//! Remembers recent changes of paths, locations and trust, in memory only.

use std::collections::{BTreeMap, VecDeque};

use homing_api::events::Event as ApiEvent;
use homing_core::io::Event;
use homing_types::NodeId;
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
pub struct History(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    events: BTreeMap<u64, ApiEvent>,
    /// The keys of each peer's events, oldest first.
    by_peer: BTreeMap<Option<NodeId>, VecDeque<u64>>,
}

impl Kept {
    fn drop_oldest_of(&mut self, peer: Option<NodeId>) {
        let Some(keys) = self.by_peer.get_mut(&peer) else { return };
        if let Some(key) = keys.pop_front() {
            self.events.remove(&key);
        }
        if keys.is_empty() {
            self.by_peer.remove(&peer);
        }
    }
}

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
        let kept = &mut *self.0.lock();
        let keys = kept.by_peer.entry(peer_of(event)).or_default();
        let previous = keys.back().and_then(|key| kept.events.get(key));
        if previous.is_some_and(|last| last.kind == event.kind && last.detail == event.detail) {
            return;
        }
        let key = kept.events.last_key_value().map_or(0, |(last, _)| last + 1);
        keys.push_back(key);
        kept.events.insert(key, event.clone());
        if keys.len() > EVENTS_PER_PEER_MAX {
            kept.drop_oldest_of(peer_of(event));
        } else if kept.events.len() > EVENTS_MAX {
            let oldest = kept.events.values().next().and_then(peer_of);
            kept.drop_oldest_of(oldest);
        }
    }

    /// Lists the events of one peer, or all of them.
    pub fn list(&self, peer: Option<NodeId>) -> Vec<ApiEvent> {
        let events = &self.0.lock().events;
        events.values().filter(|event| peer.is_none() || peer_of(event) == peer).cloned().collect()
    }
}

fn peer_of(event: &ApiEvent) -> Option<NodeId> {
    event.peer.as_ref().map(|peer| peer.node_id)
}
