//! The messages with which a relay's node introduces two members.
//!
//! See `spec/04-mesh.md`.

use homing_types::cbor::{self, CborError};
use homing_types::fleet::{FleetId, NoticeId};
use homing_types::sign1::{self, Envelope};
use homing_types::{IdentityKey, InstanceId, NodeId, Record, Seq};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::limits::INTRODUCTION_BYTES_MAX;
use crate::message::{Candidates, Hello};

const WELCOME_AAD: &[u8] = b"homing welcome v1";

/// One leg of a step's way from one member to another.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum IntroductionMessage {
    /// Asks a relay's node to pass a step on to this member.
    #[n(1)]
    To(#[n(0)] NodeId, #[n(1)] Step),
    /// Delivers a step of this member.
    #[n(2)]
    From(#[n(0)] NodeId, #[n(1)] Step),
}

/// A caller's request, or an answer to it.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Step {
    /// Asks the host to admit the caller's main door, and to show its own.
    #[n(1)]
    Request(#[n(0)] Request),
    /// Says that the host will answer after other callers.
    #[n(2)]
    Queued,
    /// Holds the host's signed [`Welcome`].
    #[n(3)]
    Welcome(#[n(0)] ByteVec),
    /// Sends the caller to the front door.
    #[n(4)]
    Declined,
    /// The caller will not use its welcome, so the next one can have its turn.
    #[n(5)]
    Withdrawn,
}

/// What a host needs to admit a caller. It contains no address.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Request {
    /// A fleet of both members.
    #[n(1)]
    pub fleet: FleetId,
    /// The digest of the caller's ledger.
    #[n(2)]
    pub digest: NoticeId,
    /// The caller's main door.
    #[n(3)]
    pub endpoint: InstanceId,
    /// Its proof, as in [`Hello::proof`].
    #[cbor(n(4), with = "minicbor::bytes")]
    pub proof: Option<Vec<u8>>,
    /// The sequence of the host's record that the caller knows.
    #[n(5)]
    pub known: Seq,
    /// The caller's record, which the relay's node adds.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub record: Option<Vec<u8>>,
}

/// A host's word that it has admitted a caller.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Welcome {
    /// The caller's main door.
    #[n(1)]
    pub caller: InstanceId,
    /// The host's instance.
    #[n(2)]
    pub instance: InstanceId,
    /// What the host will send on the link, without its record.
    #[n(3)]
    pub hello: Hello,
    /// The host's main door, without its proof.
    #[n(4)]
    pub candidates: Candidates,
}

impl IntroductionMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Fails if it is malformed or too long.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, INTRODUCTION_BYTES_MAX)
    }
}

impl Welcome {
    /// Signs it, so that the relay cannot change it.
    #[must_use]
    pub fn sign(&self, key: &IdentityKey) -> Step {
        Step::Welcome(sign1::sign_with_aad(key, WELCOME_AAD, &cbor::encode(self)).into())
    }

    /// Returns the welcome if the instance in the `host`'s record has signed it for `caller`.
    #[must_use]
    pub fn verify(bytes: &[u8], host: &Record, caller: InstanceId) -> Option<Self> {
        let envelope = Envelope::open(bytes, INTRODUCTION_BYTES_MAX).ok()?;
        let welcome: Self = envelope.decode().ok()?;
        let certificate = envelope.verify_with_aad(&host.public_key, WELCOME_AAD).ok()?;
        let is_valid = certificate.as_ref() == host.certificate()
            && welcome.instance == host.instance
            && welcome.caller == caller;
        is_valid.then_some(welcome)
    }
}
