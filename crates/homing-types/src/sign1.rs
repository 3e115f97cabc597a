//! COSE_Sign1 (RFC 9052 §4.2) with Ed25519, tagged 18, and a domain-separation string as external
//! AAD, so that a stock COSE library in any language can verify our objects.
//!
//! ```text
//! 18([ << {1: -8} >>, {}, payload bstr, signature bstr .size 64 ])
//! signed: ["Signature1", << {1: -8} >>, aad bstr, payload bstr]
//! ```
//! The protected header is exactly `{1: -8}` (alg: EdDSA, RFC 9053 §2.2), to which a working key
//! adds `4: certificate` (kid). The unprotected one is empty. Anything else is refused, so each
//! object has exactly one encoding.
//!
//! [`Envelope`] is the one verifier for what an identity has signed. [`parse`] and [`verify`] are for
//! keys that cannot be replaced, such as those of instances and fleets.

use minicbor::data::Tag;
use minicbor::{Decode, Decoder, Encoder};

use crate::cbor::{self, CborError, check_deterministic};
use crate::certificate::{Certificate, Content, Generation};
use crate::key::{IdentityKey, PublicKey, Signature};
use crate::limits::CERTIFIED_EXTRA_BYTES;

const TAG_SIGN1: u64 = 18;
const PROTECTED: &[u8] = &[0xa1, 0x01, 0x27];
/// The protected header of a working key, up to the length of its certificate.
const CERTIFIED: &[u8] = &[0xa2, 0x01, 0x27, 0x04, 0x58];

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
    let protected = match key.certificate().map(Certificate::bytes) {
        Some(certificate) => [CERTIFIED, &[certificate.len() as u8], certificate].concat(),
        None => PROTECTED.to_vec(),
    };
    let signature = key.sign(&to_be_signed(&protected, aad, payload));
    let mut bytes = Vec::with_capacity(protected.len() + payload.len() + 77);
    let mut e = Encoder::new(&mut bytes);
    e.tag(Tag::new(TAG_SIGN1))
        .and_then(|e| e.array(4))
        .and_then(|e| e.bytes(&protected))
        .and_then(|e| e.map(0))
        .and_then(|e| e.bytes(payload))
        .and_then(|e| e.bytes(&signature.0))
        .expect("encoding to memory cannot fail");
    bytes
}

/// Returns the size that `key`'s objects may have in a format with the limit `bytes_max`.
#[must_use]
pub fn limit_for(key: &IdentityKey, bytes_max: usize) -> usize {
    bytes_max + key.certificate().map_or(0, |_| CERTIFIED_EXTRA_BYTES)
}

/// Returns whether an object claims to carry a certificate.
#[must_use]
pub fn is_certified(bytes: &[u8]) -> bool {
    // The tag, the array and the header's length take four bytes.
    bytes.get(4..).is_some_and(|header| header.starts_with(CERTIFIED))
}

/// An object that claims to be signed for an identity, by its root or by a working key.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// The unverified payload.
    pub payload: &'a [u8],
    protected: &'a [u8],
    certificate: Option<&'a [u8]>,
    signature: Signature,
}

/// The signature or the certificate of an [`Envelope`] is not the identity's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the signature is not valid for this identity")]
pub struct Forged;

impl<'a> Envelope<'a> {
    /// Splits an object, without verifying anything. One with a certificate may exceed `bytes_max`
    /// by [`CERTIFIED_EXTRA_BYTES`].
    ///
    /// # Errors
    /// Fails if the input is too long or is not a single deterministic COSE_Sign1 in this format.
    pub fn open(bytes: &'a [u8], bytes_max: usize) -> Result<Self, CborError> {
        let extra = if is_certified(bytes) { CERTIFIED_EXTRA_BYTES } else { 0 };
        let max = bytes_max.saturating_add(extra);
        if bytes.len() > max {
            return Err(CborError::TooLong { len: bytes.len(), max });
        }
        check_deterministic(bytes)?;
        let shape = |e: minicbor::decode::Error| CborError::Shape(e.to_string());
        let mut d = Decoder::new(bytes);
        if d.tag().map_err(shape)?.as_u64() != TAG_SIGN1 || d.array().map_err(shape)? != Some(4) {
            return Err(wrong_header());
        }
        let protected = d.bytes().map_err(shape)?;
        let certificate = match protected.strip_prefix(CERTIFIED) {
            Some([length, rest @ ..]) if usize::from(*length) == rest.len() => Some(rest),
            _ if protected == PROTECTED => None,
            _ => return Err(wrong_header()),
        };
        if d.map().map_err(shape)? != Some(0) {
            return Err(wrong_header());
        }
        let payload = d.bytes().map_err(shape)?;
        let signature = (d.bytes().map_err(shape)?.try_into())
            .map_err(|_| CborError::Shape("an Ed25519 signature must be 64 bytes long".into()))?;
        Ok(Self { payload, protected, certificate, signature: Signature(signature) })
    }

    /// Decodes the unverified payload.
    ///
    /// # Errors
    /// Fails if it is not a `T` in deterministic CBOR.
    pub fn decode<T: Decode<'a, ()>>(&self) -> Result<T, CborError> {
        cbor::decode(self.payload, self.payload.len())
    }

    /// Returns the unverified generation of the signing key.
    #[must_use]
    pub fn claimed_generation(&self) -> Generation {
        let content = self.certificate.and_then(|bytes| Content::peek(bytes).ok());
        content.map_or(Generation::ROOT, |content| content.generation())
    }

    /// Verifies that `root` or a working key of it has signed, and returns that key's certificate.
    /// Whether a later generation exists is for the caller to know.
    ///
    /// # Errors
    /// [`Forged`].
    pub fn verify(&self, root: &PublicKey, domain: Domain) -> Result<Option<Certificate>, Forged> {
        self.verify_with_aad(root, domain.aad())
    }

    /// Works like [`Envelope::verify`] for a format that defines its own domain string.
    ///
    /// # Errors
    /// [`Forged`].
    pub fn verify_with_aad(
        &self,
        root: &PublicKey,
        aad: &[u8],
    ) -> Result<Option<Certificate>, Forged> {
        let certificate =
            self.certificate.map(Certificate::verify).transpose().map_err(|_| Forged)?;
        let key = match &certificate {
            None => *root,
            // A retired identity signs nothing but its tombstone.
            Some(last) if last.is_retirement() && aad == Domain::AgentRecord.aad() => {
                Some(last.root()).filter(|key| key == root).ok_or(Forged)?
            }
            Some(certificate) => certificate.working_key_of(root).ok_or(Forged)?,
        };
        let message = to_be_signed(self.protected, aad, self.payload);
        key.verifies(&message, &self.signature).then_some(certificate).ok_or(Forged)
    }
}

fn wrong_header() -> CborError {
    CborError::Shape("not a COSE_Sign1 with the header {1: -8}".into())
}

/// Splits an object without a certificate into payload and signature, and verifies nothing.
///
/// # Errors
/// Fails if the input is too long or is not a single deterministic COSE_Sign1 in this format.
pub fn parse(bytes: &[u8], bytes_max: usize) -> Result<(&[u8], Signature), CborError> {
    match Envelope::open(bytes, bytes_max)? {
        Envelope { payload, signature, certificate: None, .. } => Ok((payload, signature)),
        _ => Err(wrong_header()),
    }
}

/// Verifies a signature over `payload` in the given domain.
#[must_use]
pub fn verify(key: &PublicKey, domain: Domain, payload: &[u8], signature: &Signature) -> bool {
    verify_with_aad(key, domain.aad(), payload, signature)
}

/// Verifies a signature made by [`sign_with_aad`].
#[must_use]
pub fn verify_with_aad(key: &PublicKey, aad: &[u8], payload: &[u8], signature: &Signature) -> bool {
    key.verifies(&to_be_signed(PROTECTED, aad, payload), signature)
}

/// Builds the `Sig_structure` of RFC 9052 §4.4.
fn to_be_signed(protected: &[u8], aad: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(payload.len() + 64);
    let mut e = Encoder::new(&mut bytes);
    e.array(4)
        .and_then(|e| e.str("Signature1"))
        .and_then(|e| e.bytes(protected))
        .and_then(|e| e.bytes(aad))
        .and_then(|e| e.bytes(payload))
        .expect("encoding to memory cannot fail");
    bytes
}
