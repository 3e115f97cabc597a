//! Key certificates, with which an offline *root* lets a replaceable *working key* sign for it.
//!
//! ```text
//! COSE_Sign1 by the root, external AAD "homing key certificate v1", payload = map {
//!   1 root bstr32 | 2 working key bstr32? (absent: retired) | 3 issued ms | 4 epoch? }
//! ```
//! Everything that a working key signs carries its certificate, see [`crate::sign1::Envelope`].
//! [`crate::root`] issues them. See `spec/26-key-certificates.md`.

use std::fmt;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::cbor::{self, CborError};
use crate::key::{IdentityKey, PublicKey};
use crate::limits::CERTIFICATE_BYTES_MAX;
use crate::record::Seq;
use crate::sign1;
use crate::time::Wall;

const AAD: &[u8] = b"homing key certificate v1";

/// The place of a key among those of one identity: the time of its issue, in milliseconds.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Encode,
    Decode,
    Serialize,
    Deserialize,
)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct Generation(#[n(0)] pub u64);

impl Generation {
    /// The generation of what the root signs itself.
    pub const ROOT: Self = Self(0);
    /// The generation of a retirement, which no other exceeds. JSON numbers are exact up to here.
    pub const RETIRED: Self = Self((1 << 53) - 1);

    /// Returns the generation of a signature that was made under `certificate`, or by the root.
    #[must_use]
    pub fn of(certificate: Option<&Certificate>) -> Self {
        certificate.map_or(Self::ROOT, Certificate::generation)
    }

    /// Works like [`Self::of`] for the epoch.
    pub(crate) fn epoch_of(certificate: Option<&Certificate>) -> Self {
        certificate.map_or(Self::ROOT, Certificate::epoch)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Orders the versions of a signed object. A thief can exhaust the sequence, so it comes second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// The generation of the signing key.
    pub generation: Generation,
    /// The sequence within that generation.
    pub sequence: Seq,
}

impl From<Seq> for Rank {
    fn from(sequence: Seq) -> Self {
        Self { generation: Generation::ROOT, sequence }
    }
}

#[derive(Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Content {
    #[n(1)]
    pub root: PublicKey,
    #[n(2)]
    pub working: Option<PublicKey>,
    #[n(3)]
    pub issued: Wall,
    #[n(4)]
    pub epoch: Option<Generation>,
}

impl Content {
    /// Reads a certificate without verifying it.
    pub(crate) fn peek(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(sign1::parse(bytes, CERTIFICATE_BYTES_MAX)?.0, CERTIFICATE_BYTES_MAX)
    }

    pub(crate) fn generation(&self) -> Generation {
        self.working.map_or(Generation::RETIRED, |_| Generation(self.issued.0))
    }

    pub(crate) fn sign(&self, root: &IdentityKey) -> Result<Certificate, CertificateError> {
        Certificate::verify(&sign1::sign_with_aad(root, AAD, &cbor::encode(self)))
    }
}

/// A certificate whose signature has been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate(Arc<Verified>);

#[derive(Debug, PartialEq, Eq)]
struct Verified {
    content: Content,
    bytes: Vec<u8>,
}

impl Certificate {
    /// Parses a certificate and verifies that the root which it names has signed it.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn verify(bytes: &[u8]) -> Result<Self, CertificateError> {
        // `parse` refuses what a working key has signed, so there are no chains.
        let (payload, signature) = sign1::parse(bytes, CERTIFICATE_BYTES_MAX)?;
        let content: Content = cbor::decode(payload, CERTIFICATE_BYTES_MAX)?;
        let issued = content.issued.0;
        if !(1..Generation::RETIRED.0).contains(&issued)
            || content.epoch.is_some_and(|epoch| !(1..=issued).contains(&epoch.0))
        {
            return Err(CertificateError::Range);
        }
        if !sign1::verify_with_aad(&content.root, AAD, payload, &signature) {
            return Err(CertificateError::Signature);
        }
        Ok(Self(Arc::new(Verified { content, bytes: bytes.to_vec() })))
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns the key behind the address.
    #[must_use]
    pub fn root(&self) -> PublicKey {
        self.0.content.root
    }

    /// Returns the key that may sign for `root`; `None` for another identity or a retirement.
    #[must_use]
    pub fn working_key_of(&self, root: &PublicKey) -> Option<PublicKey> {
        self.0.content.working.filter(|_| self.root() == *root)
    }

    /// Returns whether the certificate ends its identity for good.
    #[must_use]
    pub fn is_retirement(&self) -> bool {
        self.0.content.working.is_none()
    }

    /// Returns when the root signed it.
    #[must_use]
    pub fn issued(&self) -> Wall {
        self.0.content.issued
    }

    /// Returns the generation. The certificate with the highest one is in force.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.0.content.generation()
    }

    /// Returns the first generation after the latest theft. Every earlier key counts as stolen.
    #[must_use]
    pub fn epoch(&self) -> Generation {
        if self.is_retirement() {
            return Generation::RETIRED;
        }
        self.0.content.epoch.unwrap_or_default()
    }
}

/// The reason a certificate was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("not a key certificate: {0}")]
    Encoding(#[from] CborError),
    /// The generation is zero or too large, or the epoch is later than it.
    #[error("the certificate's generation or epoch is out of range")]
    Range,
    /// The signature is invalid.
    #[error("the certificate is not signed by its root")]
    Signature,
}
