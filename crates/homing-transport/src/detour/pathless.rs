//! Gives up the connections that have no path left, and that a punch cannot save.
//!
//! A change of network closes a dialler's direct path, which can be its only one. iroh then sends
//! every new handshake to that dead address until the last connection has closed, which would take
//! over two minutes. A move shows that the peer answers through the relay, so a new connection works.

use iroh::endpoint::Connection;

use crate::activity::signs_of_life;
use crate::spans;
use crate::stream::RESET_REFUSED;

/// The IDs of the connections that had no path at the previous move, with their signs of life.
#[derive(Default)]
pub(super) struct Pathless(Vec<(usize, u64)>);

impl Pathless {
    /// Closes those that have been silent since. The first move usually saves their streams.
    pub(super) fn on_move(&mut self, open: &[Connection]) {
        let before = std::mem::take(&mut self.0);
        let dialled = open.iter().filter(|it| it.side().is_client());
        for connection in dialled.filter(|it| it.paths().iter().next().is_none()) {
            let state = (connection.stable_id(), signs_of_life(connection));
            if before.contains(&state) {
                spans::close(connection, RESET_REFUSED, "no path is left");
            } else {
                self.0.push(state);
            }
        }
    }
}
