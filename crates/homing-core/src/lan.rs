//! The signed notes with which peers find each other on a local network.
//!
//! The shell encrypts them and carries them in multicast DNS. See `spec/31-local-network.md`.

use std::net::SocketAddr;

use homing_types::fleet::limits::MEMBERSHIP_BYTES_MAX;
use homing_types::record::{decode_direct, encode_direct};
use homing_types::sign1::{self, Envelope};
use homing_types::{Certificate, IdentityKey, InstanceId, NodeId, PublicKey, Wall, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The addresses in a note. Its receiver also tries the one that the packet came from.
pub const ADDRESSES_MAX: usize = 6;
const BYTES_MAX: usize = MEMBERSHIP_BYTES_MAX + 400;

/// A question or an answer. Both say where their sender is.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Note {
    /// The sender's identity.
    #[n(1)]
    pub from: PublicKey,
    /// A random number, which the answer repeats.
    #[n(2)]
    pub id: u64,
    /// Whether this is the answer.
    #[n(3)]
    pub is_answer: bool,
    /// The time on the sender's clock.
    #[n(4)]
    pub issued: Wall,
    /// The key of the sender's main door.
    #[n(5)]
    pub endpoint: InstanceId,
    /// That door's best addresses.
    #[cbor(n(6), encode_with = "encode_direct", decode_with = "decode_direct")]
    pub direct: Vec<SocketAddr>,
    /// The sender's membership, for a receiver that has never met it.
    #[n(7)]
    pub membership: Option<ByteVec>,
}

impl Note {
    /// Signs the note for one receiver, who therefore cannot pass it on.
    #[must_use]
    pub fn sign(&self, key: &IdentityKey, to: NodeId) -> Vec<u8> {
        sign1::sign_with_aad(key, &aad(to), &cbor::encode(self))
    }

    /// Returns a valid note for `me`, with the certificate of the working key that signed it.
    #[must_use]
    pub fn verify(bytes: &[u8], me: NodeId) -> Option<(Self, Option<Certificate>)> {
        let envelope = Envelope::open(bytes, BYTES_MAX).ok()?;
        let note: Self = envelope.decode().ok()?;
        let certificate = envelope.verify_with_aad(&note.from, &aad(me)).ok()?;
        (note.direct.len() <= ADDRESSES_MAX).then_some((note, certificate))
    }
}

fn aad(to: NodeId) -> Vec<u8> {
    [b"homing lan note v1".as_slice(), to.0.as_slice()].concat()
}
