//! Decides who may learn from a member where its fellows are.
//!
//! Without a relay, records hold IP addresses, and every member has them all. Anyone who finds one
//! member's port can link to it and claim to be a registry, and a borrower is trusted pairwise. So
//! such a member keeps the DHT and gossip to its fleets, and gives outsiders no fellow's record.
//! With a relay or a registry, records hold no addresses, and whoever knows a name may look it up.

use homing_types::NodeId;

use super::state::State;

/// Returns whether this agent keeps its fellows' records from outsiders.
pub(super) fn is_closed(state: &State) -> bool {
    state.fleets.has_joined()
        && !state.settings.public
        && !state.settings.is_dht_open
        && !state.has_carrier()
}

/// Returns whether a peer may take part in the DHT and in gossip with this agent.
pub(super) fn may_learn_all(state: &State, peer: NodeId) -> bool {
    !is_closed(state)
        || state.access(state.now, peer).on_return().is_member()
        || (state.dialer.is_seed(peer) && state.connections.is_public(peer))
}

/// Returns whether a peer may be given the record of `owner`.
pub(super) fn may_learn(state: &State, peer: NodeId, owner: NodeId) -> bool {
    owner == peer
        || may_learn_all(state, peer)
        || owner == state.me
        || state.fleets.machine.claims_of(owner).next().is_none()
}
