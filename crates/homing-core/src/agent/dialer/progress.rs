//! Says how far the dials have come: whether a goal is reached, is still to come, or has no route.

use homing_types::NodeId;

use super::{Seed, SeedTarget, leads};
use crate::agent::protocols::fleets;
use crate::agent::state::State;
use crate::agent::{naming, routes};
use crate::io::{DialId, PeerHint, PeerRef};
use crate::links::redial::{Goal, Redial};
use crate::message::LookupKey;

pub(in crate::agent) fn is_reached(state: &State, goal: Goal) -> bool {
    let connections = &state.connections;
    match goal {
        Goal::Peer(peer) => connections.links.carries(peer),
        Goal::Main(peer) => connections.main_links(peer).any(|link| {
            let is_ours_to_replace = link.needs_replacing() && link.dial.is_some();
            !link.liveness.is_suspected() && !is_ours_to_replace
        }),
        Goal::Dht(_) | Goal::Inquiry => true,
        Goal::Seed(id) => state.dialer.seed(id).is_some_and(|seed| {
            let is_there = |peer| peer == state.me || connections.links.carries(peer);
            seed.peer.is_some_and(|peer| is_there(peer) && !is_astray(state, seed, peer))
        }),
    }
}

/// Returns whether a host name has led to an outsider or to this agent, while one of its fleets is out
/// of reach.
///
/// Clouds reuse addresses, so a token's name can point at somebody else's agent until its owner
/// corrects it. Such a seed is dialled again, and each dial looks up the name.
fn is_astray(state: &State, seed: &Seed, peer: NodeId) -> bool {
    matches!(seed.target, SeedTarget::Hint(PeerHint::Named { peer: None, .. }))
        && !seed.is_public
        && state.fleets.machine.is_stranded_with(peer)
}

/// Returns whether the peer that answered a dial is the one that was meant.
pub(in crate::agent) fn is_expected(state: &State, dial: DialId, peer: NodeId) -> bool {
    let seed = match state.dialer.dials.get(&dial) {
        None | Some(Goal::Peer(_)) => return true,
        Some(Goal::Main(expected) | Goal::Dht(expected)) => return *expected == peer,
        // An ordinary link serves such a node, and its `Hello` has brought its own record.
        Some(Goal::Inquiry) => {
            return !state.dialer.needs(peer) && !state.connections.links.has_persistent(peer);
        }
        Some(Goal::Seed(id)) => state.dialer.seed(*id),
    };

    let Some(seed) = seed else { return true };
    let named = match &seed.target {
        SeedTarget::Relay(_) => return true,
        SeedTarget::Hint(PeerHint::Ticket { record, .. }) => return record.node_id() == peer,
        SeedTarget::Hint(PeerHint::At { peer, .. } | PeerHint::Named { peer, .. }) => peer,
    };

    // A hint that names nobody accepts any node, unless its host name has led to the wrong one.
    let Some(named) = named else {
        let is_linked = seed.peer == Some(peer) && state.connections.links.carries(peer);
        return !(is_linked && is_astray(state, seed, peer));
    };

    match (named, naming::resolve(state, state.now, named, 0)) {
        (PeerRef::NodeId(id), _) => *id == peer,
        (PeerRef::Address(address), _) => address.matches(&peer),
        (_, Ok(found)) => found.peer == peer,
        (PeerRef::Member(_), Err(_)) => false,
        (PeerRef::Name(name), Err(_)) => {
            // A name that does not resolve is compared with what the peer itself claims.
            let record = state.directory.known.record(peer);
            record.is_some_and(|record| record.name.as_ref() == Some(name))
                || peer.to_string().starts_with(name.as_str())
        }
    }
}

/// Returns whether the first dial of any seed is pending, in which case neighbours may appear.
pub(in crate::agent) fn is_joining(state: &State) -> bool {
    let is_pending = |goal| {
        !is_reached(state, goal) && state.dialer.goals.get(&goal).is_none_or(|r| !r.attempted)
    };
    state.is_active() && state.dialer.seeds.iter().map(|seed| Goal::Seed(seed.id)).any(is_pending)
}

/// Returns whether the peer has no running attempt and no route left to try.
pub(in crate::agent) fn is_unroutable(state: &State, peer: NodeId) -> bool {
    !state.connections.links.is_connected(peer)
        && state.dialer.goals.get(&Goal::Peer(peer)).is_none_or(Redial::is_idle)
        && !state.dialer.is_seed(peer)
        && routes::to_peer(state, peer).is_empty()
        && !state.dialer.inquiries.values().any(|inquiry| inquiry.is_about(peer))
        && !state.dialer.lan.searches.contains_key(&peer)
        && leads::pointer_key(state, peer).is_none()
        && !state.lookups.resolver.is_in_flight(&LookupKey::NodeId(peer))
        && !fleets::awaits_stand_in(state, Some(&LookupKey::NodeId(peer)))
        && !is_joining(state)
        && state.instance.own.record().is_some()
}
