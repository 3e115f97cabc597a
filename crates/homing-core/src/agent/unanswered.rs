//! Lists where unlinked peers are dialled, as `HOST:PORT`, so that a diagnosis can name the port.

use std::net::SocketAddr;

use homing_types::NodeId;

use super::dialer;
use super::routes::{Route, to_peer, to_seed};
use super::state::State;
use crate::io::DialTarget;
use crate::links::redial::Goal;

pub(super) fn of_seeds(state: &State) -> Vec<String> {
    let seeds = state.dialer.seeds.iter();
    let silent = seeds.filter(|seed| !dialer::is_reached(state, Goal::Seed(seed.id)));
    silent.flat_map(|seed| only_direct(to_seed(state, seed))).collect()
}

pub(super) fn of_peer(state: &State, peer: NodeId) -> Vec<String> {
    if peer == state.me || state.connections.links.is_connected(peer) {
        return Vec::new();
    }
    let seeds = state.dialer.seeds.iter().filter(|seed| seed.peer == Some(peer));
    let as_seed = seeds.flat_map(|seed| to_seed(state, seed));
    only_direct(to_peer(state, peer).into_iter().chain(as_seed))
}

/// Returns the routes' addresses, or none if a route has a relay, which needs no open port.
fn only_direct(routes: impl IntoIterator<Item = Route>) -> Vec<String> {
    let mut addresses = Vec::new();
    for (target, _) in routes {
        let direct = match target {
            DialTarget::Endpoint { relays, direct, .. } if relays.is_empty() => direct,
            DialTarget::Sockets { direct } => direct,
            DialTarget::Host { host, port } => {
                addresses.push(format!("{host}:{port}"));
                continue;
            }
            _ => return Vec::new(),
        };
        addresses.extend(direct.iter().map(SocketAddr::to_string));
    }
    addresses
}
