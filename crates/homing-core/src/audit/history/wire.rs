//! The messages between an agent and the nodes that keep or witness its logs.
//!
//! A request is about the sender's own logs, unless it has an administrator's [`Warrant`].
//!
//! ```text
//! 1 (request) or 2 (reply) | number u64 BE | deterministic CBOR
//! ```

use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::{NodeId, PublicKey, Wall, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::evidence::LogEvidence;

/// The payload of `Message::Keeper`. The number pairs a reply with its request.
#[derive(Clone, Debug, PartialEq)]
pub enum KeeperMessage {
    /// A request from a log's owner.
    Request(u64, Request),
    /// The reply to it.
    Reply(u64, Reply),
}

/// A request about the sender's logs.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Request {
    /// Asks which logs the receiver keeps or witnesses.
    #[n(1)]
    List,
    /// Asks for the marks of the log begun at this time, and for its roots at these sizes.
    #[n(2)]
    Prove(#[n(0)] Wall, #[n(1)] Vec<u64>),
    /// Extends a copy or, without entries, compares it with a checkpoint.
    #[n(3)]
    Store(#[n(0)] Upload),
    /// Asks for the size of each copy.
    #[n(4)]
    Sizes(#[n(0)] Option<Warrant>),
    /// Asks for the next entries, from this index, of the log begun at this time.
    #[n(5)]
    Read(#[n(0)] Wall, #[n(1)] u64, #[n(2)] Option<Warrant>),
}

/// An administrator's claim to read the logs of a member.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Warrant {
    /// The member.
    #[n(1)]
    pub owner: NodeId,
    /// The ID of the fleet.
    #[n(2)]
    pub fleet: PublicKey,
    /// The proof that the sender has a key that administers it (`spec/24-reports.md`).
    #[n(3)]
    pub proof: String,
}

/// Consecutive entries of a log, and the checkpoint that ends with them.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Upload {
    /// The delegation of the log's key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub delegation: Vec<u8>,
    /// The signed checkpoint.
    #[n(2)]
    pub checkpoint: String,
    /// Up to 256 signed entries.
    #[n(3)]
    pub entries: Vec<ByteVec>,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Reply {
    /// Answers [`Request::List`].
    #[n(1)]
    Logs(#[n(0)] Holdings),
    /// Answers [`Request::Prove`].
    #[n(2)]
    Proof(#[n(0)] Box<LogEvidence>),
    /// Answers [`Request::Store`] with the number of entries that are durable.
    #[n(3)]
    Stored(#[n(0)] u64),
    /// The request failed.
    #[n(4)]
    Refused(#[n(0)] Refusal),
    /// Answers [`Request::Sizes`] with when each log was begun and its entries, oldest first.
    #[n(5)]
    Sizes(#[n(0)] Vec<(Wall, u64)>),
    /// Answers [`Request::Read`]. The checkpoint is that of the whole copy, and the text one that
    /// contradicts it.
    #[n(6)]
    Entries(#[n(0)] Upload, #[n(1)] Option<String>),
}

/// What a node has of one agent's logs.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Holdings {
    /// When the logs of which it has a copy were begun, newest first.
    #[n(1)]
    pub copies: Vec<Wall>,
    /// The checkpoints of the newest copies.
    #[n(2)]
    pub kept: Vec<LogEvidence>,
    /// The checkpoints that it has cosigned.
    #[n(3)]
    pub witnessed: Vec<LogEvidence>,
}

/// The reason why a keeper refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum Refusal {
    /// The node is not a keeper.
    #[n(1)]
    #[error("it keeps no logs; its operator must set audit.keep")]
    NotKeeping,
    /// The sender may not store logs there.
    #[n(2)]
    #[error("it does not know this agent as a trusted peer or a member of its fleets")]
    NotAdmitted,
    /// One of the keeper's limits is reached.
    #[n(3)]
    #[error("it is full; its operator must raise audit.keep_bytes_per_agent or keep_bytes_max")]
    Full,
    /// The upload contradicts the copy.
    #[n(4)]
    #[error("it has a different version of this log; was the home copied or restored?")]
    Diverged,
    /// The upload is malformed or not signed by the sender's log.
    #[n(5)]
    #[error("it could not verify the upload")]
    Invalid,
    /// The copy cannot be read or written.
    #[n(6)]
    #[error("it cannot read or write its copy")]
    Storage,
}

impl KeeperMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, number, body) = match self {
            Self::Request(number, request) => (1_u8, number, cbor::encode(request)),
            Self::Reply(number, reply) => (2, number, cbor::encode(reply)),
        };
        [&[kind][..], &number.to_be_bytes()[..], &body[..]].concat()
    }

    /// Decodes a message, or returns `None` if it is too long, malformed or unknown.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let (number, body) = rest.split_first_chunk::<8>()?;
        let number = u64::from_be_bytes(*number);
        match kind {
            1 => Some(Self::Request(number, cbor::decode(body, MESSAGE_BYTES_MAX).ok()?)),
            2 => Some(Self::Reply(number, cbor::decode(body, MESSAGE_BYTES_MAX).ok()?)),
            _ => None,
        }
    }
}
