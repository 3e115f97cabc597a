//! Software statements: a publisher's signature over the digests of a build and its image.
//!
//! Anyone can present a copy, so a statement shows only what an agent claims to run.

use std::io::{self, Read};
use std::path::Path;

use homing_types::attestation::{Claims, EvidenceKind};
use homing_types::sign1::{self, Envelope};
use homing_types::{Generation, IdentityKey, PublicKey, Record, cbor};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::VerifyError;

const AAD: &[u8] = b"homing software statement v1";
const BYTES_MAX: usize = 512;

/// A build and the key that vouches for it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Software {
    #[n(1)]
    signer: PublicKey,
    /// The SHA-256 of the executable.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub build: [u8; 32],
    /// The SHA-256 digest of the container image.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub image: Option<[u8; 32]>,
}

impl Software {
    /// Signs a statement.
    #[must_use]
    pub fn sign(key: &IdentityKey, build: [u8; 32], image: Option<[u8; 32]>) -> Vec<u8> {
        sign1::sign_with_aad(key, AAD, &cbor::encode(&Self { signer: key.public(), build, image }))
    }

    /// Decodes a statement and verifies its signature.
    ///
    /// # Errors
    /// Fails if it is malformed or the signature is invalid.
    pub fn verify(bytes: &[u8]) -> Result<Self, VerifyError> {
        Self::open(bytes).map(|(software, _)| software)
    }

    /// Works like [`Software::verify`], and refuses a key that `record` shows to be stolen.
    pub(crate) fn verify_beside(bytes: &[u8], record: &Record) -> Result<Self, VerifyError> {
        let (software, generation) = Self::open(bytes)?;
        if software.signer == record.public_key && generation < record.epoch() {
            return Err(VerifyError::rejected(
                "it was signed by a stolen key; sign it again with `homing attest sign`",
            ));
        }
        Ok(software)
    }

    fn open(bytes: &[u8]) -> Result<(Self, Generation), VerifyError> {
        let malformed = |e| VerifyError::malformed("software statement", e);
        let envelope = Envelope::open(bytes, BYTES_MAX).map_err(malformed)?;
        let software: Self = envelope.decode().map_err(malformed)?;
        let certificate = envelope
            .verify_with_aad(&software.signer, AAD)
            .map_err(|_| VerifyError::Signature { what: "the software statement".into() })?;
        Ok((software, Generation::of(certificate.as_ref())))
    }

    /// Returns the measurements `build`, `image` and `signer`, which is a node ID.
    #[must_use]
    pub fn claims(&self) -> Claims {
        let mut claims = Claims::new(EvidenceKind::Software);
        claims.measure("build", &self.build);
        claims.measure("signer", &self.signer.node_id().0);
        self.image.iter().for_each(|image| claims.measure("image", image));
        claims
    }
}

/// Computes the SHA-256 of an executable, by default the running one.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn build_digest(executable: Option<&Path>) -> io::Result<[u8; 32]> {
    let mut file = match executable {
        Some(path) => std::fs::File::open(path)?,
        // The link still leads to the running file after an upgrade has replaced it.
        None => std::fs::File::open("/proc/self/exe")
            .or_else(|_| std::fs::File::open(std::env::current_exe()?))?,
    };
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hash.finalize().into()),
            read => hash.update(&buffer[..read]),
        }
    }
}
