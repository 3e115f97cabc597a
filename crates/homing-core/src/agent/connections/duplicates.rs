//! Closes duplicate links, and takes the messages that were still on their way over them.

use homing_types::NodeId;

use super::Connections;
use crate::agent::context::Context;
use crate::io::LinkId;
use crate::links::{Link, duplicates};
use crate::message::{ByeReason, Message};

impl Connections {
    /// Returns the link on which to handle a message. That is the one on which it arrived, or the
    /// one that has stayed in its place.
    pub(crate) fn link_to_handle(&self, arrived_on: LinkId, message: &Message) -> LinkId {
        use Message::{Bye, Candidates, DialBack, Hello, Moved, Pace, Ping, Pong, Reached, Watch};

        // These are about the closed link, and the other one has its own.
        let concerns_link = matches!(
            message,
            Hello(_)
                | Bye(_)
                | Ping(_)
                | Pong(_)
                | Pace(_)
                | Watch(_)
                | Candidates(_)
                | DialBack(..)
                | Reached(_)
                | Moved
        );
        match self.closing.get(&arrived_on) {
            Some(kept) if !concerns_link => *kept,
            _ => arrived_on,
        }
    }
}

impl Context<'_, Connections> {
    pub(super) fn drop_duplicates(&mut self, peer: NodeId) {
        let links: Vec<&Link> = self.connections.links.of(peer).collect();
        if links.len() < 2 {
            return;
        }

        let main = self.connections.doors.get(&peer).map(|door| door.endpoint);
        for (closed, kept) in duplicates::redundant(self.now.mono, &links, self.me, peer, main) {
            self.close(closed, ByeReason::Duplicate);
            self.own().closing.insert(closed, kept);
        }

        let left: Vec<&Link> = self.connections.links.of(peer).collect();
        if duplicates::is_undecided(&left, self.me, peer, main) {
            self.doubt_links_of(peer);
        }
    }
}
