//! Keeps a caller with one replica of a service that is exposed with `--sticky`.
//!
//! The caller takes the first in its own order, so its concurrent first calls agree, and it finds
//! the same one after a restart. It remembers its choice only so that a newcomer does not move it.

use homing_types::{Mono, NodeId};

use super::Chooser;
use crate::io::{Replica, ReplicaHealth};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stickiness {
    /// No replica has asked for it.
    Off,
    /// The next call chooses the replica.
    Undecided,
    With(NodeId),
}

impl Chooser {
    /// Returns the replica that gets all calls, unless it is draining or gone.
    #[must_use]
    pub fn sticky_member(&self) -> Option<NodeId> {
        // One that is silent and still has its link may only be slow.
        let is_slow = |it: &Replica| it.health == ReplicaHealth::Offline && it.link.is_some();
        let stays = |peer| self.is_usable(peer) || self.replica(peer).is_some_and(is_slow);
        match self.stickiness {
            Stickiness::With(peer) if stays(peer) => Some(peer),
            _ => None,
        }
    }

    /// Notes whether a replica that has accepted a stream asks its callers to stay.
    pub fn on_accepted(&mut self, peer: NodeId, is_sticky: bool) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        member.is_unsticky = !is_sticky;
        if is_sticky && self.stickiness == Stickiness::Off {
            self.stickiness = Stickiness::Undecided;
        } else if !is_sticky && self.sticky_member().is_none_or(|chosen| chosen == peer) {
            self.stickiness = Stickiness::Off;
        }
    }

    /// Leaves a replica that takes no streams. A failed request alone does not move the caller.
    pub fn on_unreachable(&mut self, peer: NodeId) {
        if self.stickiness == Stickiness::With(peer) {
            self.stickiness = Stickiness::Undecided;
        }
    }

    /// Returns the caller's replica or, for a call that avoids it, the one that would follow it.
    pub(super) fn choose_sticky(&mut self, now: Mono, avoid: &[NodeId]) -> Option<NodeId> {
        if self.stickiness == Stickiness::Off {
            return None;
        }
        let current = self.sticky_member();
        if current.is_some_and(|peer| !avoid.contains(&peer)) {
            return current;
        }
        let first = self
            .usable
            .iter()
            .map(|rank| rank.peer)
            // While the option is being rolled out, only some replicas have it.
            .filter(|peer| !avoid.contains(peer) && !self.members[peer].is_unsticky)
            .min_by_key(|peer| self.members[peer].failures.is_paused(now, self.turns))?;
        self.stickiness = Stickiness::With(current.unwrap_or(first));
        Some(first)
    }
}
