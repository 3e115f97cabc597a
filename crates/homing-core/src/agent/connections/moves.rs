//! Replaces a link whose dialler has got another address.
//!
//! ```text
//! dialler ─── packets from a new address ───► host      QUIC follows, and says nothing
//!         ◄── Moved ─────────────────────────
//!         ─── a new link ───────────────────►           `Hello` tells both the new address
//! ```
//! The old link carries the messages until the new one is confirmed, and is then its duplicate.

use homing_types::NodeId;

use super::Connections;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::{DialTarget, LinkId};
use crate::links::redial::Goal;
use crate::message::{ByeReason, Message};

impl Context<'_, Connections> {
    /// Asks the peer to dial another link, so that the transport takes up its present address.
    pub(crate) fn on_peer_moved(&mut self, id: LinkId) {
        let Some(link) = self.link_mut(id) else { return };

        // Whoever needs such a link dials it again.
        let Some(peer) = link.peer().filter(|_| !link.brief) else {
            return self.close(id, ByeReason::Idle);
        };

        link.has_moved = true;
        self.send(id, Message::Moved);
        self.emit(Change::PeerChanged(peer));
    }

    /// Dials a link in place of one whose peer sees this agent at another address.
    pub(crate) fn on_own_move(&mut self, id: LinkId, peer: NodeId) {
        let Some(link) = self.link_mut(id).filter(|it| it.dial.is_some() && !it.has_moved) else {
            return;
        };
        link.has_moved = true;
        let (endpoint, from, direct) = (link.remote, link.door, link.dial_back.theirs);
        self.emit(Change::PeerChanged(peer));

        // The dialer keeps up the links between main doors by itself.
        if !self.dialer.goals.contains_key(&Goal::Main(peer)) {
            let relays = self.directory.known.record(peer).map_or_default(|it| it.relays.clone());
            let direct = Vec::from_iter(direct);
            let target = DialTarget::Endpoint { endpoint, from, relays, direct };
            self.emit(Change::Dial(Goal::Main(peer), target));
        }
    }
}
