//! Tells by a peer's addresses whether it was last on this host, nearby or far away.
//!
//! Two hosts can swap their addresses, so having a peer's last address now proves nothing. A peer
//! on this host is recognised while it is linked, and gets loopback among its last addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use homing_types::ip::is_public;
use homing_types::{InstanceId, NodeId, RelayRef};

use super::state::State;

/// Lists the addresses of this agent's main door.
pub(super) fn own_addresses(state: &State) -> &[SocketAddr] {
    state.instance.facts.as_ref().map_or(&[], |facts| &facts.direct)
}

fn is_own(state: &State, ip: IpAddr) -> bool {
    ip.is_loopback() || own_addresses(state).iter().any(|own| own.ip() == ip)
}

pub(super) fn are_own(state: &State, addresses: &[SocketAddr]) -> bool {
    addresses.iter().all(|address| is_own(state, address.ip()))
}

pub(super) fn is_relay_here(state: &State, relay: &RelayRef) -> bool {
    let authority = relay.authority();
    let socket = authority.parse::<SocketAddr>().map(|socket| socket.ip());
    let ip = socket.or_else(|_| authority.trim_matches(['[', ']']).parse::<IpAddr>());
    ip.is_ok_and(|ip| is_own(state, ip)) || authority.split(':').next() == Some("localhost")
}

/// Returns the loopback address of a peer that was last on this host.
pub(super) fn loopback_of(state: &State, peer: NodeId) -> Option<SocketAddr> {
    state.connections.addresses.all(peer).into_iter().find(|it| it.ip().is_loopback())
}

/// Returns whether a peer was last on another host.
pub(super) fn is_elsewhere(state: &State, peer: NodeId) -> bool {
    !state.connections.addresses.all(peer).is_empty() && loopback_of(state, peer).is_none()
}

/// Returns the loopback address to keep beside `direct`, if a peer's main door is on this host.
pub(super) fn loopback_for(
    state: &State,
    peer: NodeId,
    endpoint: Option<InstanceId>,
    direct: &[SocketAddr],
) -> Option<SocketAddr> {
    // A run never changes its host, but may notice a new address before this agent does.
    let is_here = match state.connections.doors.get(&peer) {
        Some(door) if Some(door.endpoint) == endpoint => loopback_of(state, peer).is_some(),
        _ => state.settings.multicast_dns && are_own(state, direct),
    };
    let first = direct.first().filter(|it| is_here && !it.ip().is_loopback())?;
    Some((Ipv4Addr::LOCALHOST, first.port()).into())
}

/// Returns whether an address is private, or in a subnet of the usual size around `own`.
pub(super) fn is_nearby(ip: IpAddr, own: IpAddr) -> bool {
    let shares_subnet = match (ip, own) {
        (IpAddr::V4(ip), IpAddr::V4(own)) => ip.octets()[..3] == own.octets()[..3],
        (IpAddr::V6(ip), IpAddr::V6(own)) => ip.octets()[..8] == own.octets()[..8],
        _ => false,
    };
    shares_subnet || !is_public(ip)
}
