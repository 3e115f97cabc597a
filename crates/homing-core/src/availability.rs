//! The message with which an agent tells its peers which calls it takes (`spec/04-mesh.md`).

use homing_types::cbor::{self, CborError};
use homing_types::limits::{MESSAGE_BYTES_MAX, SERVICES_MAX};
use minicbor::{Decode, Encode};

use crate::io::Availability;

/// The payload of `Message::Availability`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AvailabilityMessage {
    /// Counts the changes in the sender's run, because two links can deliver them out of order.
    #[n(1)]
    pub version: u64,
    /// Replaces what the sender has said before.
    #[n(2)]
    pub availability: Availability,
}

impl AvailabilityMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Fails if the message is malformed or names more services than a record can list.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let message: Self = cbor::decode(bytes, MESSAGE_BYTES_MAX)?;
        let is_within = message.availability.down.len() <= SERVICES_MAX;
        if is_within { Ok(message) } else { Err(CborError::OutOfBounds) }
    }
}
