//! Lists the ways to reach a peer, and explains why there is none.

use std::net::SocketAddr;
use std::time::Duration;

use homing_types::pointer::Pointer;
use homing_types::{NodeId, Record};

use super::dialer::{Seed, SeedTarget};
use super::locality;
use super::protocols::fleets;
use super::state::State;
use crate::io::{DialTarget, Door, PeerHint, PeerRef};
use crate::limits::{MAIN_DIAL_BY_CALLER, MAIN_DIAL_DELAY};
use crate::links::redial::Goal;

/// A dial target and its description for error messages.
pub(super) type Route = (DialTarget, String);

/// Lists all current routes to a peer.
pub(super) fn to_peer(state: &State, peer: NodeId) -> Vec<Route> {
    let (admitted, door) = (state.is_admitted(peer), state.connections.doors.get(&peer));
    let mut routes = Vec::from_iter(to_main_door(state, peer).filter(|_| admitted));
    let has_main = !routes.is_empty();
    let is_main_door = |record: &&Record| {
        has_main && !state.has_two_doors() && door.is_some_and(|d| d.endpoint == record.instance)
    };
    let record = state.directory.known.valid(state.now, peer).filter(|r| !is_main_door(r));
    routes.extend(record.and_then(|record| to_instance(state, record)));
    // A peer that restarted without its store has a new endpoint key and will not dial us.
    // Without a relay, the only way to learn that key is to ask at the old addresses.
    let has_failed = state.dialer.goals.get(&Goal::Peer(peer)).is_some_and(|it| it.failures() > 0);
    let restarted = has_failed && door.is_some_and(|door| door.relays.is_empty());
    // The addresses of a member that was never met are only for when its relay does not help.
    let is_reserve = state.has_relay_node()
        && !has_failed
        && !state.connections.last_seen.contains_key(&peer)
        && !state.is_pairwise(peer);
    if is_worth_last_addresses(state, peer, has_main)
        || (admitted && !is_reserve && (!has_main || restarted))
    {
        routes.extend(to_last_addresses(state, peer));
    }
    with_leads(state, peer, routes)
}

/// Lists the routes to a stand-in that need no relay.
pub(super) fn to_stand_in(state: &State, peer: NodeId) -> Vec<Route> {
    with_leads(state, peer, Vec::from_iter(to_last_addresses(state, peer)))
}

/// Lists the routes to try while a member's welcome is awaited.
pub(super) fn beside_introduction(state: &State, peer: NodeId) -> Vec<Route> {
    let mut routes = Vec::from_iter(to_main_door(state, peer));
    if is_worth_last_addresses(state, peer, !routes.is_empty()) {
        routes.extend(to_last_addresses(state, peer));
    }
    routes
}

/// Returns whether a member has to be reached without its relay, and its main door will not do.
fn is_worth_last_addresses(state: &State, peer: NodeId, has_main: bool) -> bool {
    // A dial that is still open or has failed may be for an earlier run at the same addresses.
    let goal = state.dialer.goals.get(&Goal::Peer(peer));
    let was_tried = goal.is_some_and(|it| it.failures() > 0 || !it.is_idle());
    let has_moved = state.connections.addresses.has_report(peer);
    (!has_main || was_tried || has_moved) && fleets::is_stranded(state, peer)
}

fn to_last_addresses(state: &State, peer: NodeId) -> Option<Route> {
    to_sockets(&state.connections.addresses.all(peer))
}

/// Adds the routes that a ticket, a pointer or a note suggests, unless they are among `routes`.
fn with_leads(state: &State, peer: NodeId, mut routes: Vec<Route>) -> Vec<Route> {
    let Some(lead) = state.dialer.leads.get(&peer) else { return routes };
    let record = state.directory.known.valid(state.now, peer);
    let pointer = lead.pointer.as_ref().filter(|pointer| {
        !record.is_some_and(|record| {
            record.instance == pointer.instance
                && pointer.relays.iter().all(|relay| record.relays.contains(relay))
        })
    });
    // This dial shows our addresses, and trust may have ended since the note.
    let may_dial = || {
        state.is_admitted(peer)
            || state.dialer.is_seed(peer)
            || state.access(state.now, peer).is_away()
    };
    let nearby = lead.nearby.clone().filter(|_| may_dial());
    let nearby = nearby.map(|door| (door, "the address it gave on the local network".to_owned()));
    for route in pointer.map(to_pointer).into_iter().chain(to_sockets(&lead.direct)).chain(nearby) {
        if !routes.contains(&route) {
            routes.push(route);
        }
    }
    routes
}

pub(super) fn to_pointer(pointer: &Pointer) -> Route {
    let target = DialTarget::Endpoint {
        endpoint: pointer.instance,
        from: Door::Front,
        relays: pointer.relays.clone(),
        direct: Vec::new(),
    };
    (target, format!("the instance {:.10} that its pointer names", pointer.instance.to_string()))
}

/// Returns the route to a record's instance, from the front door if a relay can hide our address.
pub(super) fn to_instance(state: &State, record: &Record) -> Option<Route> {
    if record.relays.is_empty() && record.direct.is_empty() {
        return None;
    }
    // A relay that is connected or only configured is a reason to hide our address.
    let has_relay = state.has_relay() || state.instance.is_relayed();
    let hidden = has_relay && !record.relays.is_empty();
    let direct = if hidden && state.has_two_doors() { Vec::new() } else { record.direct.clone() };
    let relays = record.relays.iter().map(|relay| relay.url.clone());
    let places: Vec<String> = relays.chain(direct.iter().map(SocketAddr::to_string)).collect();
    let target = DialTarget::Endpoint {
        endpoint: record.instance,
        from: if hidden { Door::Front } else { Door::Main },
        relays: record.relays.clone(),
        direct,
    };
    let short = &record.instance.to_string()[..10];
    Some((target, format!("its instance {short} at {}", places.join(", "))))
}

pub(super) fn to_main_door(state: &State, peer: NodeId) -> Option<Route> {
    let door = state.connections.doors.get(&peer)?;
    if door.relays.is_empty() && state.connections.addresses.of_run(peer).is_empty() {
        return None;
    }
    let target = state.connections.target_of(peer, door);
    Some((target, "the addresses that it sent to this agent".to_owned()))
}

/// Returns how long to wait before the first dial of a main door, so that only one side dials.
pub(super) fn main_dial_delay(state: &State, peer: NodeId) -> Duration {
    let links = state.connections.links.of(peer);
    let link = links.max_by_key(|link| link.dial).filter(|_| state.fleets.is_contact(peer));
    match link {
        Some(link) if link.dial.is_some() => Duration::ZERO,
        Some(_) if !state.requests.needs_link(peer) => MAIN_DIAL_BY_CALLER,
        _ if state.me > peer => MAIN_DIAL_DELAY,
        _ => Duration::ZERO,
    }
}

pub(super) fn to_seed(state: &State, seed: &Seed) -> Vec<Route> {
    let routes: Vec<Route> = match &seed.target {
        SeedTarget::Relay(relay) => {
            return vec![(DialTarget::Relay(relay.clone()), format!("the relay {}", relay.url))];
        }
        // A stand-in that has moved is followed, as the peer of a ticket is.
        SeedTarget::Hint(PeerHint::At { direct, peer: Some(PeerRef::NodeId(peer)) }) => {
            let newest = state.directory.known.valid(state.now, *peer);
            let has_moved = |record: &&Record| !direct.iter().any(|it| record.direct.contains(it));
            let moved = newest.filter(has_moved).and_then(|record| to_instance(state, record));
            moved.into_iter().chain(to_sockets(direct)).collect()
        }
        SeedTarget::Hint(PeerHint::At { direct, .. }) => to_sockets(direct).into_iter().collect(),
        SeedTarget::Hint(PeerHint::Named { host, port, .. }) => {
            vec![(DialTarget::Host { host: host.clone(), port: *port }, format!("{host}:{port}"))]
        }
        SeedTarget::Hint(PeerHint::Ticket { record, direct }) => {
            let newest = state.directory.known.valid(state.now, record.node_id());
            let route = newest.and_then(|record| to_instance(state, record));
            let here = locality::loopback_of(state, record.node_id());
            let here = here.filter(|_| !locality::are_own(state, direct));
            let direct: Vec<_> = here.into_iter().chain(direct.iter().copied()).collect();
            route.into_iter().chain(to_sockets(&direct)).collect()
        }
    };

    match seed.peer {
        Some(peer) => with_leads(state, peer, routes),
        None => routes,
    }
}

fn to_sockets(direct: &[SocketAddr]) -> Option<Route> {
    let places: Vec<String> = direct.iter().map(SocketAddr::to_string).collect();
    let target = DialTarget::Sockets { direct: direct.to_vec() };
    (!direct.is_empty()).then(|| (target, format!("its last addresses {}", places.join(", "))))
}

/// Describes what is missing for a route to the peer.
pub(super) fn missing(state: &State, peer: NodeId) -> String {
    let neighbours = state.connections.links.peers().filter(|p| *p != peer).count();
    let record = match state.directory.known.record(peer) {
        None => "no record of the peer is known",
        Some(r) if r.relays.is_empty() && r.direct.is_empty() => {
            "the peer's record has no relay or address"
        }
        Some(r) if r.is_withdrawn() => "the peer's record is withdrawn",
        Some(_) => "the peer's last record has expired",
    };
    let relay =
        if state.has_relay() { "no configured relay answers" } else { "no relay is configured" };
    let asked = match neighbours {
        0 => "no other peer is connected to ask".to_owned(),
        1 => "the only connected peer has no newer record".to_owned(),
        n => format!("{n} connected peers have no newer record"),
    };
    format!("{record}, no last address works, {relay}, {asked}")
}
