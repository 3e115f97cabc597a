//! The evidence for an anchor, as stored in a proof bundle, and its offline verification.
//!
//! ```text
//! map { 1 evm { 1 chain id | 2 contract bstr20 | 3 transaction bstr32 | 4 header bstr
//!               | 5 place in block | 6 receipt bstr
//!               | 7 proof [bstr] | 8 log } }                    RLP header, EIP-2718 receipt, Merkle-Patricia nodes
//! map { 2 time stamp { 1 token bstr } }                         RFC 3161 TimeStampToken, DER
//! ```
//! Exactly one key is present, and the size is at most 2 MiB. The header gives the block hash, the
//! proof ties the receipt to the header, and the receipt contains the contract's event. Only a
//! chain node can confirm that the block is canonical. A token needs only a trusted certificate.
//! See `spec/15-anchors.md`.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use homing_types::cbor;
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

use crate::evm::confirm as confirm_evm;
use crate::limits::EVIDENCE_BYTES_MAX;
use crate::{Point, Update};

/// The evidence for one anchor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// A transaction on an EVM chain.
    Evm(EvmEvidence),
    /// A token from a time-stamp authority.
    TimeStamp(TimeStamp),
}

/// A receipt and the proof that it is part of a block.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EvmEvidence {
    /// The EIP-155 chain ID, an unverified claim because headers do not contain it.
    #[n(1)]
    pub chain_id: u64,
    /// The contract that emitted the event.
    #[n(2)]
    pub contract: ByteArray<20>,
    /// The transaction hash, an unverified hint for lookups.
    #[n(3)]
    pub transaction: ByteArray<32>,
    /// The block's header, in RLP.
    #[n(4)]
    pub header: ByteVec,
    /// The transaction's index in the block.
    #[n(5)]
    pub index: u64,
    /// The receipt, EIP-2718.
    #[n(6)]
    pub receipt: ByteVec,
    /// Nodes from the receipts root down to the receipt.
    #[n(7)]
    pub proof: Vec<ByteVec>,
    /// The index of the first relevant log in the receipt.
    #[n(8)]
    pub log: u64,
}

/// The response of a time-stamp authority.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TimeStamp {
    /// The token, in DER.
    #[n(1)]
    pub token: ByteVec,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Wire {
    #[n(1)]
    evm: Option<EvmEvidence>,
    #[n(2)]
    time_stamp: Option<TimeStamp>,
}

/// The result of verifying evidence offline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerifiedAnchor {
    /// A contract event in a block, which may or may not be canonical.
    Chain {
        /// Claimed chain id.
        chain_id: u64,
        /// The contract's address.
        contract: [u8; 20],
        /// The account that sent the transaction.
        owner: [u8; 20],
        /// The transaction, as claimed.
        transaction: [u8; 32],
        /// Block number.
        block: u64,
        /// The block hash, to be compared with a node of that chain.
        block_hash: [u8; 32],
        /// Block time, in Unix milliseconds.
        time_ms: u64,
    },
    /// A time stamp signed by an authority.
    Authority {
        /// Subject of its certificate.
        name: String,
        /// Whether the certificate chains to one that the auditor trusts.
        trusted: bool,
        /// Serial number of the token, in hexadecimal.
        serial: String,
        /// The authority's time, in Unix milliseconds.
        time_ms: u64,
    },
}

impl VerifiedAnchor {
    /// Returns the members that repeat in an anchor's body where and when it was recorded.
    #[must_use]
    pub fn summary(&self) -> BTreeMap<String, String> {
        let members = match self {
            Self::Chain { chain_id, block, time_ms, .. } => {
                vec![("chain", chain_id), ("block", block), ("time_ms", time_ms)]
            }
            Self::Authority { time_ms, .. } => vec![("time_ms", time_ms)],
        };
        members.into_iter().map(|(name, value)| (name.to_owned(), value.to_string())).collect()
    }
}

impl Evidence {
    /// Returns `evm` or `rfc3161`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Evm(_) => "evm",
            Self::TimeStamp(_) => "rfc3161",
        }
    }

    /// Encodes the evidence as deterministic CBOR.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let wire = match self.clone() {
            Self::Evm(evm) => Wire { evm: Some(evm), time_stamp: None },
            Self::TimeStamp(token) => Wire { evm: None, time_stamp: Some(token) },
        };
        cbor::encode(&wire)
    }

    /// Encodes the evidence as the body of a bundle's anchor.
    #[must_use]
    pub fn to_body(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("evidence".to_owned(), BASE64.encode(&self.to_bytes()))])
    }

    /// Decodes the body of a bundle's anchor, ignoring unknown fields.
    ///
    /// # Errors
    /// [`EvidenceError::Format`].
    pub fn from_body(kind: &str, body: &BTreeMap<String, String>) -> Result<Self, EvidenceError> {
        let wrong = |what: &str| EvidenceError::Format(what.to_owned());
        let text = body.get("evidence").ok_or_else(|| wrong("the anchor has no evidence"))?;
        let bytes =
            BASE64.decode(text.as_bytes()).map_err(|_| wrong("the evidence is not base64"))?;
        let evidence = Self::from_bytes(&bytes)?;
        match evidence.kind() == kind {
            true => Ok(evidence),
            false => Err(wrong("the evidence does not match the anchor's type")),
        }
    }

    /// Decodes evidence without verifying it.
    ///
    /// # Errors
    /// [`EvidenceError::Format`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EvidenceError> {
        let wire: Wire = cbor::decode(bytes, EVIDENCE_BYTES_MAX)
            .map_err(|e| EvidenceError::Format(e.to_string()))?;
        match wire {
            Wire { evm: Some(evm), time_stamp: None } => Ok(Self::Evm(evm)),
            Wire { evm: None, time_stamp: Some(token) } => Ok(Self::TimeStamp(token)),
            _ => Err(EvidenceError::Format("expected exactly one kind of evidence".into())),
        }
    }

    /// Verifies that this is evidence for checkpoint `point` of `origin`. `authorities` holds the
    /// DER certificates of trusted time-stamp authorities or their issuers.
    ///
    /// # Errors
    /// [`EvidenceError`].
    pub fn confirm_point(
        &self,
        origin: &str,
        point: &Point,
        authorities: &[Vec<u8>],
    ) -> Result<VerifiedAnchor, EvidenceError> {
        match self {
            Self::Evm(evm) => confirm_evm(evm, origin, Claim::Point(point)),
            Self::TimeStamp(token) => crate::tsa::confirm(&token.token, origin, point, authorities),
        }
    }

    /// Verifies that update `number` of `origin` equals `update`.
    ///
    /// # Errors
    /// [`EvidenceError`].
    pub fn confirm_update(
        &self,
        origin: &str,
        number: u64,
        update: &Update,
    ) -> Result<VerifiedAnchor, EvidenceError> {
        match self {
            Self::Evm(evm) => confirm_evm(evm, origin, Claim::Update(number, update)),
            Self::TimeStamp(_) => {
                Err(EvidenceError::Subject("a token covers checkpoints, not single updates".into()))
            }
        }
    }
}

/// The statement that the evidence must support.
#[derive(Clone, Copy)]
pub(crate) enum Claim<'w> {
    Point(&'w Point),
    Update(u64, &'w Update),
}

/// An error from verifying evidence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvidenceError {
    /// The evidence is malformed.
    #[error("malformed anchor evidence: {0}")]
    Format(String),
    /// The evidence covers different data.
    #[error("the evidence does not match: {0}")]
    Subject(String),
    /// The parts of the evidence are inconsistent.
    #[error("the evidence is inconsistent: {0}")]
    Proof(String),
    /// A signature or certificate is invalid.
    #[error("the time-stamp token failed verification: {0}")]
    Signature(String),
    /// The token uses an algorithm that this program cannot verify.
    #[error(
        "unsupported signature algorithm: {0} (supported: RSA, Ed25519, and P-256 or P-384 with SHA-256 or SHA-384)"
    )]
    Unsupported(String),
}
