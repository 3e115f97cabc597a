//! Decides whether a member can leave the DHT and gossip to a public node.

use homing_base::Mono;

use crate::agent::state::State;
use crate::limits::RELAY_OUTAGE_MAX;

/// Tracks how long a member has been without a suitable public node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    since: Option<Mono>,
    /// Whether such a node has been linked in this run, or a relay promises one.
    is_expected: bool,
}

impl Outage {
    /// Returns the state after a look at the links.
    pub(super) fn observe(self, state: &State, is_linked: bool) -> Self {
        let has_relay =
            state.has_relay_node() || (state.instance.is_relayed() && !state.uses_public_relay());
        Self {
            since: (!is_linked).then_some(self.since.unwrap_or(state.now.mono)),
            is_expected: self.is_expected || is_linked || has_relay,
        }
    }

    /// Returns whether the node is linked or is still expected. This needs no timer of its own,
    /// because a member's parts tick in every round of the fleet protocol.
    pub(super) fn is_tolerable(self, now: Mono) -> bool {
        self.is_expected && self.since.is_none_or(|since| now.since(since) < RELAY_OUTAGE_MAX)
    }
}
