//! Keeps a peer out of the MCP sessions that a web server has opened for other peers.
//!
//! To the server all callers are one local client, so it accepts any session's ID from any of them.
//! An ID that is not remembered passes, because sessions outlive the daemon. The table spans all
//! services, since one server can have several names. [`super::bridge`] guards its sessions itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use homing_api::exposures::Target;
use homing_mcp::headers::SESSION_ID;
use homing_types::NodeId;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use parking_lot::Mutex;

use super::limits::SESSIONS_MAX;

static OWNERS: LazyLock<Mutex<Owners>> = LazyLock::new(Mutex::default);

/// Returns whether a request names a session that the server has given only to others.
pub(super) fn is_of_another(peer: NodeId, server: &Target, request: &HeaderMap) -> bool {
    request.get_all(SESSION_ID).iter().any(|id| OWNERS.lock().is_of_another(peer, server, id))
}

/// Returns whether a request names a session that the server has given to this peer.
pub(super) fn is_held(peer: NodeId, server: &Target, request: &HeaderMap) -> bool {
    let owners = OWNERS.lock();
    request
        .get(SESSION_ID)
        .is_some_and(|id| owners.pairs.contains(&(owners.hash(server, id), peer)))
}

/// Remembers the session that a response gives to a peer.
pub(super) fn note(peer: NodeId, server: &Target, response: &HeaderMap) {
    if let Some(id) = response.get(SESSION_ID) {
        OWNERS.lock().note(peer, server, id);
    }
}

/// The hashes of sessions and their peers. A server may give one ID to several peers.
#[derive(Default)]
struct Owners {
    hasher: RandomState,
    pairs: BTreeSet<(u64, NodeId)>,
    /// Each peer's sessions, oldest first.
    by_peer: BTreeMap<NodeId, VecDeque<u64>>,
}

impl Owners {
    fn is_of_another(&self, peer: NodeId, server: &Target, id: &HeaderValue) -> bool {
        let session = self.hash(server, id);
        let next = self.pairs.range((session, NodeId([0; 32]))..).next();
        next.is_some_and(|(known, _)| *known == session) && !self.pairs.contains(&(session, peer))
    }

    fn note(&mut self, peer: NodeId, server: &Target, id: &HeaderValue) {
        let session = self.hash(server, id);
        if self.pairs.insert((session, peer)) {
            self.by_peer.entry(peer).or_default().push_back(session);
        }
        // The peer with the most sessions loses one, so that nobody can push out another's.
        if self.pairs.len() > SESSIONS_MAX
            && let Some((&busiest, all)) = self.by_peer.iter_mut().max_by_key(|(_, all)| all.len())
            && let Some(oldest) = all.pop_front()
        {
            self.pairs.remove(&(oldest, busiest));
            self.by_peer.retain(|_, all| !all.is_empty());
        }
    }

    fn hash(&self, server: &Target, id: &HeaderValue) -> u64 {
        self.hasher.hash_one((server.port(), id.as_bytes().trim_ascii()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_cannot_free_the_session_of_another_by_opening_many() {
        let [owner, other] = [1, 2].map(|byte| NodeId([byte; 32]));
        let server = Target::Url { url: "http://localhost:1/mcp".into() };
        let id = HeaderValue::from_static("a");
        let mut owners = Owners::default();
        assert!(!owners.is_of_another(other, &server, &id));
        owners.note(owner, &server, &id);
        for number in 0..=SESSIONS_MAX {
            owners.note(other, &server, &number.into());
        }
        assert_eq!(owners.pairs.len(), SESSIONS_MAX);
        assert!(owners.is_of_another(other, &server, &id));
        assert!(!owners.is_of_another(owner, &server, &id));
    }
}
