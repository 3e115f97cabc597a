//! Hints about where a peer is, which come from outside the mesh.

use std::net::SocketAddr;

use homing_base::pointer::Pointer;
use homing_base::{NodeId, Record};

/// Tells the agent where to look for a peer.
#[derive(Clone, Debug)]
pub enum LeadCommand {
    /// Makes a ticket's peer known, without joining through it.
    Ticket {
        /// The peer's record, which may have expired.
        record: Box<Record>,
        /// Its addresses.
        direct: Vec<SocketAddr>,
    },
    /// Adds a route to a peer.
    Pointer {
        /// The peer whose pointer was asked for.
        peer: NodeId,
        /// The pointer, which may be stale.
        pointer: Pointer,
    },
    /// Dials a pointer once, and answers with [`super::Answer::Met`].
    Meet(Pointer),
}
