//! The bytes that tie evidence to one instance of an agent, one moment and one connection.
//!
//! ```text
//! "homing/attest-binding/v1\n", then each field as length (u32, big-endian) ‖ bytes:
//! kind | mode | instance | identity | nonce | channel | record digest | issued | kinds | GPU digest
//! ```
//! GPU evidence is produced first and commits to the kinds that accompany it; they in turn commit
//! to its digest. See `spec/21-attestation.md`.

use std::collections::BTreeSet;

use homing_types::attestation::EvidenceKind;
use homing_types::{Record, Wall};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256, Sha512};

use crate::producer::Request;

const PREFIX: &[u8] = b"homing/attest-binding/v1\n";
/// The TLS exporter label for the channel binding (RFC 9266 §2).
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";
pub(crate) const MISMATCH: &str = "it was produced for another agent, host or challenge";

/// The value that proves the freshness of evidence.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Freshness {
    /// An answer to one verifier over one connection.
    #[n(1)]
    Challenge {
        /// The verifier's random value.
        #[cbor(n(0), with = "minicbor::bytes")]
        nonce: [u8; 32],
        /// The connection's TLS exporter value.
        #[cbor(n(1), with = "minicbor::bytes")]
        channel: [u8; 32],
    },
    /// Evidence for any verifier, produced after the witnesses cosigned a checkpoint.
    #[n(2)]
    Beacon {
        /// The signed note with its cosignatures; empty if the agent has no witness yet.
        #[n(0)]
        checkpoint: String,
        /// The delegations of the witnesses' keys, in base64.
        #[n(1)]
        delegations: Vec<String>,
    },
}

impl Freshness {
    /// Returns `challenge` or `beacon`.
    #[must_use]
    pub fn mode(&self) -> &'static str {
        match self {
            Self::Challenge { .. } => "challenge",
            Self::Beacon { .. } => "beacon",
        }
    }
}

/// The context that all evidence in a statement shares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The agent's record at the time, which contains its identity and instance keys.
    pub record: Record,
    /// The challenge or checkpoint.
    pub freshness: Freshness,
    /// The time according to the agent's clock.
    pub issued: Wall,
}

/// The binding of one piece of evidence.
#[derive(Debug)]
pub(crate) struct Binding<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) kind: EvidenceKind,
    /// All kinds in the statement.
    pub(crate) kinds: &'a BTreeSet<EvidenceKind>,
    /// The SHA-256 of each piece of GPU evidence, concatenated.
    pub(crate) gpu_digests: &'a [u8],
}

impl Binding<'_> {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let Subject { record, freshness, issued } = self.subject;
        let channel = match freshness {
            Freshness::Challenge { channel, .. } => &channel[..],
            Freshness::Beacon { .. } => &[],
        };
        let kinds = self.kinds.iter().map(|kind| kind.as_str()).collect::<Vec<_>>().join(",");
        let fields: [&[u8]; 10] = [
            self.kind.as_str().as_bytes(),
            freshness.mode().as_bytes(),
            &record.instance.0,
            &record.public_key.0,
            &self.nonce(),
            channel,
            &record.digest(),
            &issued.0.to_be_bytes(),
            kinds.as_bytes(),
            if self.kind == EvidenceKind::Nvidia { &[] } else { self.gpu_digests },
        ];
        let mut bytes = PREFIX.to_vec();
        for field in fields {
            bytes.extend((field.len() as u32).to_be_bytes());
            bytes.extend(field);
        }
        bytes
    }

    fn nonce(&self) -> [u8; 32] {
        match &self.subject.freshness {
            Freshness::Challenge { nonce, .. } => *nonce,
            Freshness::Beacon { checkpoint, .. } => Sha256::digest(checkpoint).into(),
        }
    }

    /// Returns the digest for TPMs and GPUs, which accept only 32 bytes.
    pub(crate) fn sha256(&self) -> [u8; 32] {
        Sha256::digest(self.bytes()).into()
    }

    /// Returns the values that a device has to sign.
    pub(crate) fn request(&self) -> Request {
        Request {
            report_data: Sha512::digest(self.bytes()).into(),
            nonce: if self.kind == EvidenceKind::Nvidia { self.sha256() } else { self.nonce() },
            public_key: self.subject.record.instance.0,
        }
    }

    /// Returns whether a device signed the values of [`Binding::request`].
    pub(crate) fn matches(&self, claims: &crate::Claims) -> bool {
        let Request { report_data, nonce, public_key } = self.request();
        match self.kind {
            EvidenceKind::Nvidia => claims.report_data == nonce,
            EvidenceKind::Nitro => {
                claims.report_data == report_data
                    && claims.nonce.as_deref() == Some(&nonce[..])
                    && claims.public_key.as_deref() == Some(&public_key[..])
            }
            _ => claims.report_data == report_data,
        }
    }
}
