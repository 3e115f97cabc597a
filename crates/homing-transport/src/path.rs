//! Describes a link's active and standby paths.

use std::net::SocketAddr;
use std::time::Duration;

use homing_types::RelayRef;
use iroh::TransportAddr;
use iroh::endpoint::{Connection, Path};

use crate::detour::entry::is_direct;
use crate::in_use;
use crate::shared::Shared;

/// A route to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Via {
    /// UDP between the two hosts.
    Direct(SocketAddr),
    /// UDP through a port found by prediction or a hop-limited punch.
    Predicted(SocketAddr),
    /// Through a relay.
    Relay(RelayRef),
}

/// A link's paths at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathView {
    /// The path in use.
    pub via: Via,
    /// Its smoothed round trip time.
    pub rtt: Duration,
    /// UDP payload bytes sent on it.
    pub bytes_sent: u64,
    /// UDP payload bytes received on it.
    pub bytes_received: u64,
    /// Open paths that are not in use, with their round trip times.
    pub others: Vec<(Via, Duration)>,
}

/// Returns the paths of a connection, or `None` while none is selected.
pub(crate) fn view(connection: &Connection, shared: &Shared) -> Option<PathView> {
    let paths = connection.paths();
    let used = in_use::path(&paths)?;
    let stats = used.stats();
    // A detour and iroh's own relayed path are the same way.
    let is_other = |it: &Path<'_>| {
        it.id() != used.id() && (is_direct(connection, it) || is_direct(connection, &used))
    };
    let others = paths.iter().filter(is_other);
    Some(PathView {
        via: via(&used, connection, shared)?,
        rtt: used.rtt(),
        bytes_sent: stats.udp_tx.bytes,
        bytes_received: stats.udp_rx.bytes,
        others: others.filter_map(|p| Some((via(&p, connection, shared)?, p.rtt()))).collect(),
    })
}

fn via(path: &Path<'_>, connection: &Connection, shared: &Shared) -> Option<Via> {
    match path.remote_addr() {
        TransportAddr::Ip(addr) if is_direct(connection, path) => {
            Some(match shared.ports.behind(*addr) {
                Some(peer) => Via::Predicted(peer),
                None => Via::Direct(*addr),
            })
        }
        _ => shared.relays.carrying(connection.remote_id()).map(Via::Relay),
    }
}
