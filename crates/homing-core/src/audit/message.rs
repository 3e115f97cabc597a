//! The wire messages of [`super::witness`].

use homing_types::cbor::{self, CborError};
use homing_types::limits::MESSAGE_BYTES_MAX;
use minicbor::{Decode, Encode};

use super::tree::Hash;

/// The payload of `Message::Audit`.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum WitnessMessage {
    /// Requests the latest checkpoint that the receiver cosigned for this origin.
    #[n(1)]
    Query(#[n(0)] String),
    /// Replies with the origin and that checkpoint, which is empty if there is none.
    #[n(2)]
    Latest(#[n(0)] String, #[n(1)] String),
    /// Requests a cosignature.
    #[n(3)]
    Submit(#[n(0)] Submission),
    /// Delivers a cosignature.
    #[n(4)]
    Cosigned(#[n(0)] Cosigned),
    /// Two checkpoints of one log that contradict each other.
    #[n(5)]
    Fork(#[n(0)] Fork),
    /// Shares a checkpoint of a third party's log for comparison.
    #[n(6)]
    Observation(#[n(0)] Observation),
}

/// A checkpoint for a witness to cosign.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Submission {
    /// Delegation of the log's key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub delegation: Vec<u8>,
    /// The signed checkpoint.
    #[n(2)]
    pub note: String,
    /// Size of the checkpoint that the witness holds.
    #[n(3)]
    pub old: u64,
    /// The consistency proof from that size, at most 63 hashes.
    #[n(4)]
    pub proof: Vec<Hash>,
}

/// A witness's answer.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Cosigned {
    /// The text that was cosigned.
    #[n(1)]
    pub text: String,
    /// The signature line.
    #[n(2)]
    pub line: String,
    /// Delegation of the cosigner's key.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub delegation: Vec<u8>,
}

/// A third party's checkpoint, or a hub's announcement.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Observation {
    /// Delegation of the log's key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub delegation: Vec<u8>,
    /// The signed checkpoint.
    #[n(2)]
    pub note: String,
    /// The 4-byte node ID prefixes of the owners whose logs the sender witnesses. Set in a hub's
    /// announcement, which has no checkpoint.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub owners: Option<Vec<u8>>,
}

/// Proof that a log was forked.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Fork {
    /// Delegation of the log's key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub delegation: Vec<u8>,
    /// The first checkpoint.
    #[n(2)]
    pub first: String,
    /// A checkpoint of the same size with a different root.
    #[n(3)]
    pub second: String,
}

impl WitnessMessage {
    /// Encodes the message as deterministic CBOR.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// [`CborError`] if it is too long, malformed or unknown.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, MESSAGE_BYTES_MAX)
    }
}
