//! Entries and proofs of this agent's audit log (`spec/14-audit.md`).

use std::collections::BTreeMap;

use homing_types::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// An entry of an audit log whose signature has been verified.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditEntry {
    /// The schema tag, `homing.audit_entry/v1`.
    pub schema: Schema<AuditEntry>,
    /// The entry's number, from 0. A list counts through all logs of the agent, and a proof in one.
    pub index: u64,
    /// When the entry was signed, by the author's clock.
    pub time: Stamp,
    /// The node ID, IPNS name, key purpose or role that the entry is about.
    pub subject: String,
    /// The identity that signed the entry.
    #[cfg_attr(test, schemars(with = "String"))]
    pub author: NodeId,
    /// The position among the author's entries in one log, from 0.
    pub sequence: u64,
    /// The entry's hash in the Merkle tree.
    pub leaf: String,
    /// The recorded change; its `kind` determines the other keys.
    pub fact: Map<String, Value>,
}

/// A self-contained proof of one entry, in the format that `homing verify` reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditProof {
    /// The schema tag, `homing.audit_proof/v1`.
    pub schema: Schema<AuditProof>,
    /// The signed entry, in base64.
    pub entry: String,
    /// The inclusion proof, checkpoint and cosignatures (C2SP tlog-proof).
    pub proof: String,
    /// The log's public key.
    pub log_key: String,
    /// The statements that tie the keys of the log and its witnesses to identities, in base64.
    pub delegations: Vec<String>,
    /// The witnesses' public keys.
    pub witnesses: Vec<String>,
    /// The external anchors that cover the entry.
    pub anchors: Vec<AuditAnchor>,
}

/// A third party's evidence that a checkpoint existed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditAnchor {
    /// Either `evm` or `rfc3161`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The anchored checkpoint.
    pub checkpoint: String,
    /// The hashes that link the proof's checkpoint to this one, in base64.
    pub consistency: Vec<String>,
    /// The evidence (`spec/15-anchors.md`).
    pub body: BTreeMap<String, String>,
}

/// The contents of a valid proof. Anchors are not checked; use `homing verify` for that.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VerifiedProof {
    /// The schema tag, `homing.verified_proof/v1`.
    pub schema: Schema<VerifiedProof>,
    /// The proven entry.
    pub entry: AuditEntry,
    /// The log's owner, which the caller must compare with the identity that it expects.
    #[cfg_attr(test, schemars(with = "String"))]
    pub owner: NodeId,
    /// The log's name.
    pub origin: String,
    /// The number of entries in the checkpoint.
    pub size: u64,
    /// The verified cosignatures.
    pub cosigned: Vec<AuditCosignature>,
}

/// A witness's signature on a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditCosignature {
    /// The witness's node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub witness: NodeId,
    /// When the witness signed, by its own clock.
    pub time: Stamp,
}

/// A proof that the log has only been appended to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditConsistency {
    /// The schema tag, `homing.audit_consistency/v1`.
    pub schema: Schema<AuditConsistency>,
    /// The earlier number of entries.
    pub old: u64,
    /// The current number of entries.
    pub size: u64,
    /// The proof, in the format that `homing audit consistency --check` reads.
    pub proof: String,
}

/// The proof of every place where an agent has lived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditHistory {
    /// The schema tag, `homing.audit_history_bundle/v1`.
    pub schema: Schema<AuditHistory>,
    /// The text of a file for `homing verify`.
    pub bundle: String,
    /// The keepers and copies that could not be read, with the reasons.
    pub problems: Vec<String>,
}

impl AuditHistory {
    /// Creates the response.
    #[must_use]
    pub fn new(bundle: String, problems: Vec<String>) -> Self {
        Self { schema: Schema::new(), bundle, problems }
    }
}

described! {
    AuditHistory => "homing.audit_history_bundle/v1",
    AuditEntry => "homing.audit_entry/v1",
    AuditProof => "homing.audit_proof/v1",
    VerifiedProof => "homing.verified_proof/v1",
    AuditConsistency => "homing.audit_consistency/v1",
}
