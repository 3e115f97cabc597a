//! Reads from iroh's connections what the choice of a path needs.

use std::net::SocketAddr;
use std::time::Duration;

use homing_congestion::Meter;
use homing_types::InstanceId;
use iroh::TransportAddr;
use iroh::endpoint::{Connection, Path};

use super::entry::{first_direct, is_direct};
use crate::activity::signs_among;
use crate::choice::agreement::PeersPath;
use crate::choice::direct::Route;
use crate::in_use;
use crate::shared::Shared;

/// Returns the route of a connection, unless it is between two.
pub(super) fn route_of(connection: &Connection) -> Option<Route> {
    let paths = connection.paths();
    let used = in_use::path(&paths).filter(Path::is_selected)?;
    Some(match used.remote_addr() {
        TransportAddr::Ip(address) if is_direct(connection, &used) => Route::Direct(*address),
        TransportAddr::Ip(_) => Route::Detour,
        _ => Route::Relay,
    })
}

pub(super) fn has_left_relay(connection: &Connection) -> bool {
    route_of(connection).is_some_and(|route| route != Route::Relay)
}

/// Returns the connections with an endpoint on which a query would not depend on the relay.
pub(super) fn query_carriers(shared: &Shared, endpoint: InstanceId) -> Vec<Connection> {
    let mut open = shared.streams.connections_with(endpoint);
    open.retain(has_left_relay);
    open
}

/// Returns the direct path of the accepted connections that lack the selected one, unless it is
/// known only by a `former` address.
pub(super) fn peers_path(open: &[Connection], former: &[SocketAddr]) -> Option<PeersPath> {
    let accepted = open.iter().filter(|it| it.side().is_server() && route_of(it).is_none());
    let paths = accepted.filter_map(|connection| {
        let paths = connection.paths();
        let (path, address) = first_direct(connection, &paths)?;
        if former.contains(&address) {
            return None;
        }
        let stats = path.stats();
        Some(PeersPath { address, signs_of_life: signs_among(&stats.frame_rx), rtt: stats.rtt })
    });
    paths.reduce(|mut first, other| {
        if other.address == first.address {
            first.signs_of_life += other.signs_of_life;
        }
        first
    })
}

/// Returns the meter and the round trip of the path that a connection uses.
pub(super) fn meter_of(connection: &Connection) -> Option<(Meter, Duration)> {
    let paths = connection.paths();
    let used = in_use::path(&paths).filter(Path::is_selected)?;
    Some((Meter::of(connection.congestion_state(used.id())?)?, used.rtt()))
}
