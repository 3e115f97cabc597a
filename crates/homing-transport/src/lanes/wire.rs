//! The messages on a lane's control stream. See `spec/27-lanes.md`.

use std::net::SocketAddr;

use homing_types::cbor;
use homing_types::limits::DIRECT_ADDRESSES_MAX;
use homing_types::record::{decode_direct, encode_direct};
use minicbor::{Decode, Encode};

use super::records::SEALED_BYTES_MAX;
use crate::stream::HEADER_BYTES_MAX;

/// Asks for a lane in place of a stream's header, or agrees to it. It names no service, so a
/// version without lanes refuses it.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Offer {
    /// The QUIC ID of the stream.
    #[n(4)]
    pub(super) stream: u64,
    /// Where the sender listens; empty if it dials.
    #[cbor(n(5), encode_with = "encode_direct", decode_with = "decode_direct")]
    pub(super) addresses: Vec<SocketAddr>,
}

impl Offer {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let offer: Self = cbor::decode(bytes, HEADER_BYTES_MAX).ok()?;
        (offer.addresses.len() <= DIRECT_ADDRESSES_MAX).then_some(offer)
    }
}

/// The size of a frame: its kind and a number.
pub(super) const FRAME_BYTES: usize = 9;

/// The kind of a frame. Except in `Start`, its number counts bytes of ciphertext.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The sender's records follow this many bytes of the QUIC stream.
    Start = 1,
    /// The sender has read this much.
    Ack = 2,
    /// The sender has written this much, not all of which is acknowledged.
    Written = 3,
    /// The sender's records end here, and the rest is on the QUIC stream.
    End = 4,
    /// The sender has left TCP, and needs everything from here on in `Data` frames.
    Resume = 5,
    /// This much ciphertext follows the frame.
    Data = 6,
    /// The sender will read no more.
    Gone = 7,
}

impl Kind {
    pub(super) fn append(self, number: u64, frames: &mut Vec<u8>) {
        frames.push(self as u8);
        frames.extend(number.to_be_bytes());
    }

    /// Returns how many bytes follow a frame, or `None` if they are too many.
    pub(super) fn data_bytes(self, number: u64) -> Option<usize> {
        let length = if self == Self::Data { usize::try_from(number).ok()? } else { 0 };
        (length <= SEALED_BYTES_MAX).then_some(length)
    }

    pub(super) fn parse([kind, number @ ..]: [u8; FRAME_BYTES]) -> Option<(Self, u64)> {
        use Kind::{Ack, Data, End, Gone, Resume, Start, Written};
        let mut all = [Start, Ack, Written, End, Resume, Data, Gone].into_iter();
        Some((all.find(|known| *known as u8 == kind)?, u64::from_be_bytes(number)))
    }
}
