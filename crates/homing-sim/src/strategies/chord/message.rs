//! Chord messages and their estimated wire sizes.

use homing_types::NodeId;

use super::ring::Peer;
use crate::dht::value::Token;
use homing_dht::Value;

/// Size of the request number, type and framing.
const HEAD_BYTES: usize = 8;
/// Size of a contact, the same as in the daemon's DHT.
const PEER_BYTES: usize = 76;
/// Size of a ring position or ID.
const KEY_BYTES: usize = 34;

#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(super) id: u32,
    pub(super) body: Body,
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    /// Requests the next hop towards `key`, excluding the given nodes.
    Step {
        key: u64,
        avoid: Vec<u32>,
    },
    /// Returns the replicas, owner first, if `done`, and otherwise the next hop.
    Next {
        done: bool,
        peers: Vec<Peer>,
    },
    Fetch {
        agent: NodeId,
    },
    Value {
        record: Option<Token>,
    },
    Store {
        record: Token,
    },
    Stored,
    /// Requests a node's predecessor and successors.
    AskLinks,
    Links {
        predecessor: Option<Peer>,
        successors: Vec<Peer>,
    },
    /// Proposes the sender as the recipient's predecessor.
    Notify,
    Ping,
    Pong,
}

impl Body {
    pub(super) fn is_answer(&self) -> bool {
        matches!(
            self,
            Body::Next { .. } | Body::Value { .. } | Body::Stored | Body::Links { .. } | Body::Pong
        )
    }
}

impl Message {
    pub(super) fn wire_len(&self) -> usize {
        let record = |r: &Token| Token::wire_len(r);
        HEAD_BYTES
            + match &self.body {
                Body::Step { avoid, .. } => KEY_BYTES + avoid.len() * KEY_BYTES,
                Body::Next { peers, .. } => 1 + peers.len() * PEER_BYTES,
                Body::Fetch { .. } => KEY_BYTES,
                Body::Value { record: held } => held.as_ref().map_or(1, record),
                Body::Store { record: held } => record(held),
                Body::Links { predecessor, successors } => {
                    (usize::from(predecessor.is_some()) + successors.len()) * PEER_BYTES
                }
                Body::Stored | Body::AskLinks | Body::Notify | Body::Ping | Body::Pong => 0,
            }
    }
}
