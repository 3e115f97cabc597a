//! Hints about where a peer is, which come from outside the mesh.

use std::net::{IpAddr, SocketAddr};

use homing_types::pointer::Pointer;
use homing_types::{NodeId, PublicKey, Record};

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
    /// Delivers a note from the local network.
    Note {
        /// The note, decrypted but not verified.
        note: Vec<u8>,
        /// The address that its packet came from.
        source: IpAddr,
    },
}

/// What the shell does on the local network.
#[derive(Clone, Debug)]
pub enum LanRequest {
    /// Listens on the interfaces that the host has now.
    Listen,
    /// Does the same, and sends a note on them.
    Send {
        /// The key to encrypt it to.
        to: PublicKey,
        /// The random number of the question.
        id: u64,
        /// Whether it answers that question.
        is_answer: bool,
        /// The signed note.
        note: Vec<u8>,
    },
}
