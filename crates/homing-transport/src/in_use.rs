//! Finds the path that a connection sends on.

use std::time::Duration;

use iroh::endpoint::{Connection, Path, PathList};

/// Returns the selected path. While that is still being opened, QUIC sends on the oldest one.
#[must_use]
pub fn path<'a>(paths: &'a PathList<'_>) -> Option<Path<'a>> {
    paths.iter().find(Path::is_selected).or_else(|| paths.iter().next())
}

/// Returns its round trip.
#[must_use]
pub fn rtt(connection: &Connection) -> Duration {
    path(&connection.paths()).map(|path| path.rtt()).unwrap_or_default()
}
