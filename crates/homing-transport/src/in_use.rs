//! Finds the path that a connection sends on.

use std::net::SocketAddr;
use std::time::Duration;

use iroh::TransportAddr;
use iroh::endpoint::{Connection, Path, PathList};

use crate::detour::entry::is_direct;

/// Returns the selected path. While that is still being opened, QUIC sends on the oldest one.
#[must_use]
pub fn path<'a>(paths: &'a PathList<'_>) -> Option<Path<'a>> {
    paths.iter().find(Path::is_selected).or_else(|| paths.iter().next())
}

/// Returns its round trip.
#[must_use]
pub fn rtt(connection: &Connection) -> Duration {
    path(&connection.paths()).map_or_default(|path| path.rtt())
}

/// Returns its remote address, unless it passes a relay.
pub(crate) fn direct_address(connection: &Connection) -> Option<SocketAddr> {
    let paths = connection.paths();
    let used = path(&paths).filter(|it| is_direct(connection, it))?;
    let TransportAddr::Ip(address) = *used.remote_addr() else { return None };
    Some(address)
}
