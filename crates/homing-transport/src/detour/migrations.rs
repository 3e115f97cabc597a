//! Notices that the peer of an accepted connection sends from another address.
//!
//! QUIC follows such a peer by itself, so the connection goes on working. But iroh does not learn the
//! new address, and sends every handshake to the former one. Nor does the peer know that it has moved.
//! Only a new connection from the peer tells both, and the core asks for one when it hears of this.
//!
//! noq reports no migration. It does give the path a new congestion controller, which a [`Meter`] sees.

use std::net::SocketAddr;
use std::task::Waker;

use homing_congestion::Meter;
use iroh::TransportAddr;
use iroh::endpoint::{Connection, PathId};

use super::entry::is_direct;

/// The direct paths of the connections that one peer has dialled.
#[derive(Default)]
pub(super) struct Migrations {
    paths: Vec<Watched>,
}

struct Watched {
    /// The connection's stable ID.
    connection: usize,
    id: PathId,
    /// The address at which the path began, and at which iroh believes it to be.
    address: SocketAddr,
    meter: Meter,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Unmoved,
    Moved,
    /// It has moved, but a later path has shown that its first address leads to the peer again.
    Returned,
}

impl Migrations {
    /// Returns the connections that have migrated since the last call, and wakes `bell` at the next.
    pub(super) fn review(&mut self, open: &[Connection], bell: &Waker) -> Vec<Connection> {
        let connection_of = |path: &Watched| {
            let connection = open.iter().find(|it| it.stable_id() == path.connection)?;
            connection.paths().get(path.id).is_some().then_some(connection)
        };
        self.paths.retain(|path| connection_of(path).is_some());
        for connection in open.iter().filter(|it| it.side().is_server()) {
            self.watch_new_paths(connection);
        }

        // iroh removes a closed path from its list before the controller is dropped.
        let mut migrated = Vec::new();
        for path in self.paths.iter_mut().filter(|it| it.stage == Stage::Unmoved) {
            if path.meter.is_abandoned(bell) {
                path.stage = Stage::Moved;
                migrated.extend(connection_of(path).cloned());
            }
        }
        migrated
    }

    /// Lists the addresses that the peer has left.
    pub(super) fn former(&self) -> impl Iterator<Item = SocketAddr> {
        self.paths.iter().filter(|it| it.stage == Stage::Moved).map(|it| it.address)
    }

    fn watch_new_paths(&mut self, connection: &Connection) {
        for path in connection.paths().iter().filter(|it| is_direct(connection, it)) {
            let (id, stable_id) = (path.id(), connection.stable_id());
            if self.paths.iter().any(|it| it.connection == stable_id && it.id == id) {
                continue;
            }
            let TransportAddr::Ip(address) = *path.remote_addr() else { continue };
            let Some(meter) = connection.congestion_state(id).and_then(Meter::of) else { continue };

            for earlier in &mut self.paths {
                if earlier.address == address && earlier.stage == Stage::Moved {
                    earlier.stage = Stage::Returned;
                }
            }
            let stage = Stage::Unmoved;
            self.paths.push(Watched { connection: stable_id, id, address, meter, stage });
        }
    }
}
