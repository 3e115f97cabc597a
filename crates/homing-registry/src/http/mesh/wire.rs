//! The messages between registries (`spec/10-registry.md`, "The mesh").

use homing_types::cbor::{self, CborError};
use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::{NodeId, PublicKey};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// A request or its reply, which has the same number.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Message {
    /// A request.
    #[n(1)]
    Request(#[n(0)] u64, #[n(1)] Request),
    /// A reply.
    #[n(2)]
    Reply(#[n(0)] u64, #[n(1)] Reply),
}

/// What one registry asks of another.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub enum Request {
    /// Asks for the journal after this number. The reply may wait for a change.
    #[n(1)]
    Journal(#[n(0)] u64),
    /// Asks for an agent's card from this offset on.
    #[n(2)]
    Card(#[n(0)] NodeId, #[n(1)] u32),
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Reply {
    /// A part of the journal, and the number after which to go on.
    #[n(1)]
    Journal(#[n(0)] Vec<Item>, #[n(1)] u64),
    /// A part of a card, which is its last if it is not full. It is empty if there is no card.
    #[n(2)]
    Card(#[n(0)] ByteVec),
}

/// The current state of something that has changed.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Item {
    /// An agent record, its latest heartbeat or no bytes, and whether the sender gives out its card.
    #[n(1)]
    Entity(#[n(0)] ByteVec, #[n(1)] ByteVec, #[n(2)] bool),
    /// The key of an IPNS name, and its record.
    #[n(2)]
    Reference(#[n(0)] PublicKey, #[n(1)] ByteVec),
}

impl Message {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message. What it carries is not verified.
    ///
    /// # Errors
    /// [`CborError`] if it is too long or malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, MESSAGE_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_bytes_of_the_specification() {
        let entity = Item::Entity(vec![1].into(), vec![].into(), true);
        for (message, hex) in [
            (Message::Request(7, Request::Journal(9)), "8201820782018109"),
            (
                Message::Reply(7, Reply::Journal(vec![entity], 9)),
                "8202820782018281820183410140f509",
            ),
            (Message::Reply(7, Reply::Card(vec![2].into())), "820282078202814102"),
        ] {
            let bytes = message.encode();
            assert_eq!(data_encoding::HEXLOWER.encode(&bytes), hex);
            assert_eq!(Message::decode(&bytes).unwrap(), message);
            assert!((0..bytes.len()).all(|cut| Message::decode(&bytes[..cut]).is_err()));
        }
    }
}
