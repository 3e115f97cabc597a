//! Attestation statements: all the evidence of one instance, signed by its instance key.
//!
//! ```text
//! COSE_Sign1, external AAD "homing attestation statement v1", payload = map {
//!   1 record bstr | 2 freshness | 3 issued ms | 4 parts [{1 kind, 2 evidence}] | 5 {kind: reason} }
//! ```
//! The identity signs the record, the record contains the instance key, and the hardware signs the
//! [`crate::binding`] of both. A published statement holds one record, and the following records
//! hold the statement's digest.

mod appraise;
mod produce;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::attestation::EvidenceKind;
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{
    IdentityKey, InstanceId, NodeId, PublicKey, UnverifiedRecord, Wall, cbor, sign1,
};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

pub use produce::Source;

use crate::binding::{Freshness, Subject};
use crate::{Evidence, Platform, VerifyError};

const AAD: &[u8] = b"homing attestation statement v1";
/// The size of a statement, with room for eight GPUs and their certificates.
pub const BYTES_MAX: usize = 256 * 1_024;
const PARTS_MAX: usize = 16;
/// How long a statement is valid after it was issued.
pub const LIFETIME: Duration = Duration::from_secs(3_600);

/// The evidence of one instance. [`Statement::appraise`] verifies the parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// What the evidence is bound to.
    pub subject: Subject,
    /// The evidence: one part per kind, or one per GPU.
    pub parts: Vec<Part>,
    /// The requested kinds that the agent could not produce, with the reason.
    pub unavailable: BTreeMap<EvidenceKind, String>,
}

/// One piece of evidence.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Part {
    /// The technology that produced it.
    #[n(1)]
    pub kind: EvidenceKind,
    /// Its encoding, which depends on the kind.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub evidence: Vec<u8>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Payload {
    #[cbor(n(1), with = "minicbor::bytes")]
    record: Vec<u8>,
    #[n(2)]
    freshness: Freshness,
    #[n(3)]
    issued: Wall,
    #[n(4)]
    parts: Vec<Part>,
    #[n(5)]
    unavailable: BTreeMap<EvidenceKind, String>,
}

impl Statement {
    /// Signs the statement with the instance key listed in its record.
    #[must_use]
    pub fn sign(&self, instance_key: &IdentityKey) -> Vec<u8> {
        let Self { subject: Subject { record, freshness, issued }, parts, unavailable } =
            self.clone();
        let payload =
            Payload { record: record.bytes().to_vec(), freshness, issued, parts, unavailable };
        sign1::sign_with_aad(instance_key, AAD, &cbor::encode(&payload))
    }

    /// Decodes a statement and verifies the signatures of the identity and the instance.
    ///
    /// # Errors
    /// Fails if it is malformed or a signature is invalid.
    pub fn parse(bytes: &[u8]) -> Result<Self, VerifyError> {
        let malformed = |e| VerifyError::malformed("attestation statement", e);
        let (payload, signature) = sign1::parse(bytes, BYTES_MAX).map_err(malformed)?;
        let Payload { record, freshness, issued, parts, unavailable } =
            cbor::decode(payload, BYTES_MAX).map_err(malformed)?;
        let record = UnverifiedRecord::parse(&record).and_then(UnverifiedRecord::verify_signature);
        let record = record.map_err(|e| VerifyError::malformed("agent record", e))?;
        if !sign1::verify_with_aad(&PublicKey(record.instance.0), AAD, payload, &signature) {
            return Err(VerifyError::Signature { what: "the attestation statement".into() });
        }
        let repeated = |(at, part): (usize, &Part)| {
            part.kind != EvidenceKind::Nvidia && parts[..at].iter().any(|p| p.kind == part.kind)
        };
        if parts.len() > PARTS_MAX || parts.iter().enumerate().any(repeated) {
            return Err(VerifyError::rejected("the statement has too many pieces of evidence"));
        }
        Ok(Self { subject: Subject { record, freshness, issued }, parts, unavailable })
    }

    /// Checks that the statement comes from the expected instance.
    ///
    /// # Errors
    /// Fails if it belongs to another agent or to another run of this one.
    pub fn check_origin(&self, agent: NodeId, instance: InstanceId) -> Result<(), VerifyError> {
        let record = &self.subject.record;
        match (record.node_id() == agent, record.instance == instance) {
            (false, _) => Err(VerifyError::rejected("the evidence belongs to another agent")),
            (_, false) => Err(VerifyError::rejected("the evidence belongs to another instance")),
            _ => Ok(()),
        }
    }

    /// Checks that the statement answers the verifier's challenge on the verifier's connection.
    ///
    /// # Errors
    /// Fails if it was replayed or relayed.
    pub fn check_challenge(&self, nonce: [u8; 32], channel: [u8; 32]) -> Result<(), VerifyError> {
        if self.subject.freshness == (Freshness::Challenge { nonce, channel }) {
            return Ok(());
        }
        Err(VerifyError::rejected("the evidence was replayed from another challenge or connection"))
    }

    /// Returns the end of the statement's lifetime.
    #[must_use]
    pub fn expires(&self) -> Wall {
        self.subject.issued.after(LIFETIME).min(self.subject.record.expires)
    }

    /// Checks the lifetime of a statement that is not a response to our challenge.
    ///
    /// # Errors
    /// Fails if it has expired or is dated in the future.
    pub fn check_lifetime(&self, now: Wall) -> Result<(), VerifyError> {
        let (from, until) = (self.subject.issued, self.expires());
        if from <= now.after(CLOCK_SKEW_MAX) && now < until {
            return Ok(());
        }
        Err(VerifyError::Validity { what: "the attestation statement".into(), from, until, now })
    }

    /// Lists the well-formed parts that need a vendor's collateral.
    pub fn vendor_evidence(&self) -> impl Iterator<Item = (Platform, Evidence)> {
        let decode =
            |part: &Part| platform_of(part.kind).zip(Evidence::from_bytes(&part.evidence).ok());
        self.parts.iter().filter_map(decode)
    }
}

/// Returns the kind of evidence that a platform produces.
#[must_use]
pub fn kind_of(platform: Platform) -> EvidenceKind {
    platform.as_str().parse().expect("platforms and kinds have the same names")
}

fn platform_of(kind: EvidenceKind) -> Option<Platform> {
    kind.as_str().parse().ok()
}

fn gpu_digests(parts: &[Part]) -> Vec<u8> {
    let gpus = parts.iter().filter(|part| part.kind == EvidenceKind::Nvidia);
    gpus.flat_map(|part| Sha256::digest(&part.evidence)).collect()
}
