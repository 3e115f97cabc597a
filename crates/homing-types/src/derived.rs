//! Single-purpose keys derived from an identity.
//!
//! ```text
//! seed = HKDF-SHA-256(ikm: identity's seed, salt: "homing derived key v1", info: purpose)   → Ed25519
//! ```
//! A derived key reveals nothing about the identity key or other derived keys. It signs third-party
//! formats (signed notes, IPNS), which the identity key never does. A [`Delegation`] links it to
//! the identity: COSE_Sign1, external AAD "homing key delegation v1", payload `{1 identity, 2
//! purpose, 3 key, 4 name, 5 issued ms}`.

use std::fmt;

use ed25519_dalek::{Signer, SigningKey};
use minicbor::{Decode, Encode};

use crate::cbor::{self, CborError};
use crate::certificate::Certificate;
use crate::key::{IdentityKey, PublicKey, Signature};
use crate::sign1::{self, Domain, Envelope};
use crate::time::Wall;
use crate::verification;

/// Maximum length of a delegation's purpose or name.
pub const PURPOSE_BYTES_MAX: usize = 256;
/// Maximum size of a signed delegation.
pub const DELEGATION_BYTES_MAX: usize = 1_000;

/// The secret half of a derived Ed25519 key. Zeroed on drop, never printed.
#[derive(Clone)]
pub struct DerivedKey(SigningKey);

impl DerivedKey {
    /// Returns the public key.
    #[must_use]
    pub fn public(&self) -> DerivedPublic {
        DerivedPublic(self.0.verifying_key().to_bytes())
    }

    /// Signs raw bytes. The caller is responsible for domain separation.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Signature {
        Signature(self.0.sign(message).to_bytes())
    }

    /// Creates a key from a secret seed (RFC 8032 §5.1.5), for published test vectors.
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(SigningKey::from_bytes(&seed))
    }
}

impl fmt::Debug for DerivedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DerivedKey({:?}, secret hidden)", self.public())
    }
}

/// The public half of a derived key: 32 bytes of Ed25519.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct DerivedPublic(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl DerivedPublic {
    /// Strictly verifies `signature` over `message`.
    #[must_use]
    pub fn verifies(&self, message: &[u8], signature: &Signature) -> bool {
        verification::verifies(&self.0, message, signature)
    }
}

impl fmt::Display for DerivedPublic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&data_encoding::HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for DerivedPublic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DerivedPublic({})", data_encoding::HEXLOWER.encode(&self.0[..5]))
    }
}

impl IdentityKey {
    /// Deterministically derives this identity's key for `purpose`.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> DerivedKey {
        DerivedKey(SigningKey::from_bytes(&self.derive_secret(purpose)))
    }

    /// Derives 32 secret bytes for `purpose`.
    pub(crate) fn derive_secret(&self, purpose: &str) -> zeroize::Zeroizing<[u8; 32]> {
        self.secrets().derived.expand(purpose.as_bytes())
    }

    /// Lists what [`IdentityKey::derive_secret`] gave before a theft, as far as that is known.
    pub(crate) fn former_secrets(&self, purpose: &str) -> Vec<zeroize::Zeroizing<[u8; 32]>> {
        let former = self.credentials().into_iter().flat_map(|credentials| &credentials.former);
        former.map(|secret| secret.expand(purpose.as_bytes())).collect()
    }

    /// Signs a delegation that lets `key` act as `name` for `purpose`.
    #[must_use]
    pub fn delegate(
        &self,
        key: DerivedPublic,
        purpose: &str,
        name: &str,
        issued: Wall,
    ) -> Delegation {
        let content = DelegationContent {
            identity: self.public(),
            purpose: purpose.into(),
            key,
            name: name.into(),
            issued,
        };
        let bytes = sign1::sign(self, Domain::KeyDelegation, &cbor::encode(&content));
        Delegation { content, bytes, certificate: self.certificate().cloned() }
    }
}

/// The payload of a delegation.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DelegationContent {
    /// The delegating identity.
    #[n(1)]
    pub identity: PublicKey,
    /// The key's purpose, such as `audit log` or `audit cosigner`.
    #[n(2)]
    pub purpose: String,
    /// The authorised key.
    #[n(3)]
    pub key: DerivedPublic,
    /// The key's name: a log origin or a cosigner name.
    #[n(4)]
    pub name: String,
    /// The signing time according to the signer's clock.
    #[n(5)]
    pub issued: Wall,
}

/// A verified delegation, with the bytes that were signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delegation {
    content: DelegationContent,
    bytes: Vec<u8>,
    certificate: Option<Certificate>,
}

impl Delegation {
    /// Reads and verifies a signed delegation.
    ///
    /// # Errors
    /// [`DelegationError`].
    pub fn verify(bytes: &[u8]) -> Result<Self, DelegationError> {
        let envelope = Envelope::open(bytes, DELEGATION_BYTES_MAX)?;
        let content: DelegationContent = envelope.decode()?;
        if content.purpose.len() > PURPOSE_BYTES_MAX || content.name.len() > PURPOSE_BYTES_MAX {
            return Err(DelegationError::TooLong);
        }
        let certificate = envelope
            .verify(&content.identity, Domain::KeyDelegation)
            .map_err(|_| DelegationError::Signature { key: content.identity })?;
        Ok(Self { content, bytes: bytes.to_vec(), certificate })
    }

    /// Returns the certificate of the working key that signed it.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref()
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::ops::Deref for Delegation {
    type Target = DelegationContent;
    fn deref(&self) -> &DelegationContent {
        &self.content
    }
}

/// The reason a delegation was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DelegationError {
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("not a key delegation: {0}")]
    Encoding(#[from] CborError),
    /// The purpose or name is too long.
    #[error("the delegation's purpose or name is longer than {PURPOSE_BYTES_MAX} bytes")]
    TooLong,
    /// The signature is invalid.
    #[error("the delegation is not signed by its stated owner, {key}")]
    Signature {
        /// The delegating identity.
        key: PublicKey,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_purpose_one_key() {
        let identity = IdentityKey::from_seed([7; 32]);
        let log = identity.derive("audit log");
        assert_eq!(log.public(), identity.derive("audit log").public());
        assert_ne!(log.public(), identity.derive("audit cosigner").public());
        assert_ne!(log.public().0, identity.public().0);
        assert!(log.public().verifies(b"text", &log.sign(b"text")));
        assert!(!log.public().verifies(b"texT", &log.sign(b"text")));
    }

    #[test]
    fn a_delegation_identifies_its_owner_and_is_tamper_proof() {
        let identity = IdentityKey::from_seed([7; 32]);
        let key = identity.derive("audit log").public();
        let signed = identity.delegate(key, "audit log", "homing.audit/x", Wall(5));
        assert_eq!(Delegation::verify(signed.bytes()).unwrap(), signed);
        for at in 0..signed.bytes().len() {
            let mut bytes = signed.bytes().to_vec();
            bytes[at] ^= 1;
            assert!(Delegation::verify(&bytes).is_err(), "byte {at} was flipped");
        }
    }
}
