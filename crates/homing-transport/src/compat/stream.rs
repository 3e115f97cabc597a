//! The released views of a stream's header and reply, which have what every version reads.

use homing_base::Service;
use homing_base::cbor::{self, CborError};
use homing_core::message::Refusal;
use minicbor::{Decode, Encode};

use crate::stream::{HEADER_BYTES_MAX, Header};

/// The request that opens a stream.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct StreamHeader {
    /// The requested service or port.
    #[n(1)]
    pub service: Service,
}

impl StreamHeader {
    /// Decodes a header.
    ///
    /// # Errors
    /// If the input is too long, is not deterministic CBOR, or has the wrong shape.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, HEADER_BYTES_MAX)
    }
}

impl From<StreamHeader> for Header {
    fn from(header: StreamHeader) -> Self {
        Self::new(header.service, false)
    }
}

/// The host's answer to a header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct StreamReply {
    /// The reason for a refusal. Absent if the stream is accepted.
    #[n(1)]
    pub refused: Option<Refusal>,
    /// The service's protocol number. Absent or unknown values mean raw bytes.
    #[n(2)]
    pub protocol: Option<u32>,
}

impl StreamReply {
    /// Decodes a reply.
    ///
    /// # Errors
    /// If the input is too long, is not deterministic CBOR, or has the wrong shape.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, HEADER_BYTES_MAX)
    }
}
