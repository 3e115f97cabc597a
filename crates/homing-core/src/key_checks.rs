//! The messages with which an agent asks its relays whether peers' keys have been replaced.
//!
//! See `spec/26-key-certificates.md`.

use homing_types::cbor::{self, CborError};
use homing_types::limits::{MESSAGE_BYTES_MAX, RECORDS_PER_MESSAGE_MAX};
use homing_types::{Generation, NodeId};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// A question or its answer, about at most [`RECORDS_PER_MESSAGE_MAX`] identities.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum KeyMessage {
    /// Lists identities with the latest generation that the sender knows.
    #[n(1)]
    Query(#[n(0)] Vec<(NodeId, Generation)>),
    /// Answers a query.
    #[n(2)]
    Reply {
        /// The identities of the query.
        #[n(0)]
        peers: Vec<NodeId>,
        /// A record, which may have expired, for each that has a later generation.
        #[n(1)]
        records: Vec<ByteVec>,
    },
}

impl KeyMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Fails if it is malformed or concerns too many identities.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let message = cbor::decode(bytes, MESSAGE_BYTES_MAX)?;
        let count = match &message {
            Self::Query(peers) => peers.len(),
            Self::Reply { peers, records } => peers.len().max(records.len()),
        };
        if count > RECORDS_PER_MESSAGE_MAX { Err(CborError::OutOfBounds) } else { Ok(message) }
    }
}
