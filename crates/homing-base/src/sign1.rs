//! COSE_Sign1 (RFC 9052 §4.2) with Ed25519, tagged 18, and a domain-separation string as external
//! AAD, so that a stock COSE library in any language can verify our objects.
//!
//! ```text
//! 18([ << {1: -8} >>, {}, payload bstr, signature bstr .size 64 ])
//! signed: ["Signature1", << {1: -8} >>, aad bstr, payload bstr]
//! ```
//! The protected header is exactly `{1: -8}` (alg: EdDSA, RFC 9053 §2.2); the unprotected one is
//! empty. Anything else is refused, so each object has exactly one encoding.

use minicbor::data::Tag;
use minicbor::{Decoder, Encoder};

use crate::cbor::{CborError, check_deterministic};
use crate::key::{IdentityKey, PublicKey, Signature};

const TAG_SIGN1: u64 = 18;
const PROTECTED: &[u8] = &[0xa1, 0x01, 0x27];

/// The purpose of a signature, signed with the payload to prevent reuse in another context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// An agent record, version 1.
    AgentRecord,
    /// A trust statement, version 1.
    TrustStatement,
    /// An identity's authorisation of its main endpoint, version 1.
    EndpointProof,
    /// A statement that an identity owns an agent, version 1.
    OwnerProof,
    /// A heartbeat sent to a registry, version 1.
    Heartbeat,
    /// A binding of an IPNS name to its owner, version 1.
    ReferenceBinding,
    /// An entry of an audit log, version 1.
    AuditEntry,
    /// An identity's authorisation of a derived key, version 1.
    KeyDelegation,
}

impl Domain {
    fn aad(self) -> &'static [u8] {
        match self {
            Domain::AgentRecord => b"homing agent record v1",
            Domain::TrustStatement => b"homing trust statement v1",
            Domain::EndpointProof => b"homing endpoint proof v1",
            Domain::OwnerProof => b"homing owner proof v1",
            Domain::Heartbeat => b"homing heartbeat v1",
            Domain::ReferenceBinding => b"homing reference binding v1",
            Domain::AuditEntry => b"homing audit entry v1",
            Domain::KeyDelegation => b"homing key delegation v1",
        }
    }
}

/// Signs `payload` and returns the whole object.
#[must_use]
pub fn sign(key: &IdentityKey, domain: Domain, payload: &[u8]) -> Vec<u8> {
    sign_with_aad(key, domain.aad(), payload)
}

/// Works like [`sign`] for a format that defines its own domain string.
#[must_use]
pub fn sign_with_aad(key: &IdentityKey, aad: &[u8], payload: &[u8]) -> Vec<u8> {
    let signature = key.sign(&to_be_signed(aad, payload));
    let mut bytes = Vec::with_capacity(payload.len() + 80);
    let mut e = Encoder::new(&mut bytes);
    e.tag(Tag::new(TAG_SIGN1))
        .and_then(|e| e.array(4))
        .and_then(|e| e.bytes(PROTECTED))
        .and_then(|e| e.map(0))
        .and_then(|e| e.bytes(payload))
        .and_then(|e| e.bytes(&signature.0))
        .expect("encoding to memory cannot fail");
    bytes
}

/// Splits an object into payload and signature, without verifying anything.
///
/// # Errors
/// Fails if the input is too long or is not a single deterministic COSE_Sign1 in this format.
pub fn parse(bytes: &[u8], bytes_max: usize) -> Result<(&[u8], Signature), CborError> {
    if bytes.len() > bytes_max {
        return Err(CborError::TooLong { len: bytes.len(), max: bytes_max });
    }
    check_deterministic(bytes)?;
    let shape = |e: minicbor::decode::Error| CborError::Shape(e.to_string());
    let mut d = Decoder::new(bytes);
    let tagged = d.tag().map_err(shape)?.as_u64() == TAG_SIGN1
        && d.array().map_err(shape)? == Some(4)
        && d.bytes().map_err(shape)? == PROTECTED
        && d.map().map_err(shape)? == Some(0);
    if !tagged {
        return Err(CborError::Shape("not a COSE_Sign1 with the header {1: -8}".into()));
    }
    let payload = d.bytes().map_err(shape)?;
    let signature = d.bytes().map_err(shape)?;
    let signature = signature
        .try_into()
        .map_err(|_| CborError::Shape("an Ed25519 signature must be 64 bytes long".into()))?;
    Ok((payload, Signature(signature)))
}

/// Verifies a signature over `payload` in the given domain.
#[must_use]
pub fn verify(key: &PublicKey, domain: Domain, payload: &[u8], signature: &Signature) -> bool {
    verify_with_aad(key, domain.aad(), payload, signature)
}

/// Verifies a signature made by [`sign_with_aad`].
#[must_use]
pub fn verify_with_aad(key: &PublicKey, aad: &[u8], payload: &[u8], signature: &Signature) -> bool {
    key.verifies(&to_be_signed(aad, payload), signature)
}

/// Builds the `Sig_structure` of RFC 9052 §4.4.
pub(crate) fn to_be_signed(aad: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(payload.len() + 64);
    let mut e = Encoder::new(&mut bytes);
    e.array(4)
        .and_then(|e| e.str("Signature1"))
        .and_then(|e| e.bytes(PROTECTED))
        .and_then(|e| e.bytes(aad))
        .and_then(|e| e.bytes(payload))
        .expect("encoding to memory cannot fail");
    bytes
}
