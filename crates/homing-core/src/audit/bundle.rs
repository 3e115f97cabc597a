//! A self-contained proof that lets anyone verify an entry offline.
//!
//! ```json
//! {"schema":"homing.audit_proof/v1","entry":"<base64>","proof":"<tlog-proof text>","log_key":"<vkey>",
//!  "delegations":["<base64>"],"witnesses":["<vkey>"],"anchors":[{"type":"evm","checkpoint":"<note>",
//!  "consistency":["<base64>"],"body":{"…":"…"}}]}
//! ```
//! `delegations` tie the keys of the log and its witnesses to identities. Each anchor covers the
//! proof's checkpoint, or a newer one linked by `consistency`. `homing-anchor` verifies its `body`.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use homing_types::derived::{Delegation, DelegationError};
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{Generation, NodeId, Wall};
use serde::{Deserialize, Serialize};

use super::checkpoint::{Checkpoint, CheckpointError, Cosignature};
use super::entry::{EntryError, SignedEntry, UnverifiedEntry};
use super::limits::{ANCHORS_MAX, NOTE_SIGNATURES_MAX, PROOF_HASHES_MAX};
use super::note::{KeyType, NoteError, NoteKey, SignedNote};
use super::proof::{Consistency, ProofError, TlogProof};
use super::tree::Hash;
use super::{PURPOSE_COSIGNER, PURPOSE_LOG, cosigner_name, is_log_of};

/// The schema this version writes.
pub const BUNDLE_SCHEMA: &str = "homing.audit_proof/v1";

/// A proof bundle in its JSON form, untrusted until [`ProofBundle::verify`] succeeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProofBundle {
    /// The format version, always [`BUNDLE_SCHEMA`].
    pub schema: String,
    /// The signed entry, in base64.
    pub entry: String,
    /// Inclusion proof, checkpoint and cosignatures (C2SP tlog-proof).
    pub proof: String,
    /// The log's key (vkey).
    pub log_key: String,
    /// Signed delegations of the log's and the witnesses' keys, in base64.
    pub delegations: Vec<String>,
    /// The witnesses' keys (vkeys).
    pub witnesses: Vec<String>,
    /// Where the checkpoint, or a newer one, was anchored.
    pub anchors: Vec<Anchor>,
}

/// Third-party proof that a checkpoint existed, such as a transaction receipt or a timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Anchor {
    /// The anchor type: `evm` or `rfc3161`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The signed checkpoint that was anchored.
    pub checkpoint: String,
    /// Base64 hashes that lead from the proof's checkpoint to this one.
    pub consistency: Vec<String>,
    /// Fields of this type of anchor.
    pub body: BTreeMap<String, String>,
}

/// The contents of a verified bundle.
#[derive(Clone, Debug)]
pub struct Verified {
    /// The proven entry.
    pub entry: SignedEntry,
    /// The entry's index.
    pub index: u64,
    /// The checkpoint that includes the entry.
    pub checkpoint: Checkpoint,
    /// The log's owner.
    pub owner: NodeId,
    /// The witnesses and their verified cosignatures.
    pub cosignatures: Vec<(NodeId, Cosignature)>,
    /// The anchored checkpoints, in the order of [`ProofBundle::anchors`]. Each is consistent with
    /// the proven checkpoint.
    pub anchored: Vec<Checkpoint>,
}

impl ProofBundle {
    /// Verifies the delegations, signatures, inclusion proof and times, but not the anchors'
    /// bodies.
    ///
    /// # Errors
    /// [`BundleError`].
    pub fn verify(&self) -> Result<Verified, BundleError> {
        if self.schema != BUNDLE_SCHEMA {
            return Err(BundleError::Schema { got: self.schema.chars().take(64).collect() });
        }

        // The items cost signature checks, so the lists are bounded before any of them is read.
        let bounded = self.delegations.len() <= NOTE_SIGNATURES_MAX + 1
            && self.witnesses.len() <= NOTE_SIGNATURES_MAX
            && self.anchors.len() <= ANCHORS_MAX;
        if !bounded {
            return Err(BundleError::Shape("too many delegations, witnesses or anchors"));
        }

        let delegations = read_delegations(&self.delegations)?;
        let log: NoteKey = self.log_key.parse().map_err(BundleError::LogKey)?;
        let owner = delegated(&delegations, &log, PURPOSE_LOG).ok_or(BundleError::Undelegated)?;

        // An entry names its own log, so that another log cannot pass it off as its own.
        let proof = TlogProof::parse(&self.proof)?;
        let bytes = decode(&self.entry).ok_or(BundleError::Shape("the entry is not base64"))?;
        let entry = UnverifiedEntry::parse(&bytes)?.verify()?;
        if entry.log != Hash::digest(log.name.as_bytes()) {
            return Err(BundleError::OtherLog { origin: log.name });
        }
        check_keys(&entry, &delegations)?;

        let checkpoint = proof.verify(&bytes, &log)?;
        let cosignatures = read_cosignatures(&self.witnesses, &proof.checkpoint, &delegations)?;
        check_times(entry.time, &cosignatures)?;
        let anchored = self.read_anchors(&checkpoint, &log)?;

        let index = proof.inclusion.index;
        Ok(Verified { entry, index, checkpoint, owner, cosignatures, anchored })
    }

    fn read_anchors(
        &self,
        proven: &Checkpoint,
        log: &NoteKey,
    ) -> Result<Vec<Checkpoint>, BundleError> {
        let read = |(at, anchor): (usize, &Anchor)| {
            let note = SignedNote::parse(&anchor.checkpoint).map_err(CheckpointError::Note);
            let head = note.and_then(|note| Checkpoint::verify(&note, log));
            let head = head.map_err(|source| BundleError::AnchorCheckpoint { at, source })?;
            let hashes = anchor.consistency.iter().take(PROOF_HASHES_MAX + 1);
            let path: Option<Vec<Hash>> = hashes.map(|text| Hash::from_base64(text)).collect();
            let path = path.ok_or(BundleError::Shape("an anchor's hash is not base64"))?;
            let proof = Consistency { old: proven.size, path };
            if !proof.proves(proven, &head) {
                return Err(BundleError::AnchorFork { at });
            }
            Ok(head)
        };
        self.anchors.iter().enumerate().map(read).collect()
    }
}

/// Verifies a checkpoint's cosignatures against the witnesses' base64 delegations.
///
/// # Errors
/// Fails if the checkpoint is malformed, or a delegation or cosignature is invalid.
pub fn cosignatures(
    checkpoint: &str,
    delegations: &[String],
) -> Result<Vec<(NodeId, Cosignature)>, BundleError> {
    let note = SignedNote::parse(checkpoint).map_err(BundleError::Cosignature)?;
    let delegations = read_delegations(&delegations[..delegations.len().min(NOTE_SIGNATURES_MAX)])?;
    let keys =
        delegations.iter().filter_map(|d| NoteKey::new(&d.name, KeyType::CosignatureV1, d.key));
    read_cosignatures(&keys.map(|key| key.to_string()).collect::<Vec<_>>(), &note, &delegations)
}

fn read_delegations(texts: &[String]) -> Result<Vec<Delegation>, BundleError> {
    let read = |text: &String| {
        let bytes = decode(text).ok_or(BundleError::Shape("a delegation is not base64"))?;
        Ok(Delegation::verify(&bytes)?)
    };
    texts.iter().map(read).collect()
}

fn read_cosignatures(
    witnesses: &[String],
    note: &SignedNote,
    delegations: &[Delegation],
) -> Result<Vec<(NodeId, Cosignature)>, BundleError> {
    let mut found = Vec::new();
    for text in witnesses {
        let key: NoteKey = text.parse().map_err(BundleError::Cosignature)?;
        let who = delegated(delegations, &key, PURPOSE_COSIGNER)
            .ok_or_else(|| BundleError::Witness { name: key.name.clone() })?;
        let cosignature = Cosignature::find(note, &key).map_err(BundleError::Cosignature)?;
        found.extend(cosignature.map(|cosignature| (who, cosignature)));
    }
    Ok(found)
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text.as_bytes()).ok()
}

/// Returns the identity that delegated `key` under its name for `purpose`.
fn delegated(delegations: &[Delegation], key: &NoteKey, purpose: &str) -> Option<NodeId> {
    let kind = if purpose == PURPOSE_LOG { KeyType::Ed25519 } else { KeyType::CosignatureV1 };
    let is_own = |d: &Delegation| match kind {
        KeyType::Ed25519 => is_log_of(&d.name, &d.identity.node_id()),
        _ => d.name == cosigner_name(&d.identity.node_id()),
    };
    let fits = |d: &&Delegation| {
        let same = d.key == key.key && d.name == key.name && d.purpose == purpose;
        same && key.kind == kind && is_own(d)
    };
    delegations.iter().find(fits).map(|d| d.identity.node_id())
}

/// Rejects a signature by a key that another certificate in the bundle declares stolen.
fn check_keys(entry: &SignedEntry, delegations: &[Delegation]) -> Result<(), BundleError> {
    let signers = delegations.iter().map(|it| (it.identity, it.certificate()));
    let signers = signers.chain([(entry.author, entry.certificate())]);
    for (root, certificate) in signers.clone() {
        let mut known = signers.clone().filter_map(|(_, other)| other);
        if known.any(|other| other.root() == root && Generation::of(certificate) < other.epoch()) {
            return Err(BundleError::Stolen { owner: root.node_id() });
        }
    }
    Ok(())
}

/// Rejects an entry that is dated after a cosignature covering it.
fn check_times(entry: Wall, cosignatures: &[(NodeId, Cosignature)]) -> Result<(), BundleError> {
    let Some((who, first)) = cosignatures.iter().min_by_key(|(_, c)| c.time) else {
        return Ok(());
    };
    let cosigned = Wall(first.time.saturating_mul(1_000));
    if entry > cosigned.after(CLOCK_SKEW_MAX) {
        return Err(BundleError::Postdated { entry, cosigned, who: *who });
    }
    Ok(())
}

/// An error from verifying a bundle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    /// The schema is unknown.
    #[error("its schema is {got:?}, expected {BUNDLE_SCHEMA:?}")]
    Schema {
        /// The schema found.
        got: String,
    },
    /// A part is malformed.
    #[error("malformed: {0}")]
    Shape(&'static str),
    /// The log's key is malformed.
    #[error("invalid log key: {0}")]
    LogKey(#[source] NoteError),
    /// A delegation is invalid.
    #[error(transparent)]
    Delegation(#[from] DelegationError),
    /// The log's key has no delegation.
    #[error("the log's key has no delegation")]
    Undelegated,
    /// A witness's key has no delegation.
    #[error("witness {name} has no delegation")]
    Witness {
        /// The witness's name.
        name: String,
    },
    /// The bundle itself shows that one of its signing keys was stolen.
    #[error("a part of it was signed by a key that {owner} has reported stolen")]
    Stolen {
        /// The identity that the key signed for.
        owner: NodeId,
    },
    /// The entry is invalid.
    #[error("invalid entry: {0}")]
    Entry(#[from] EntryError),
    /// The entry was written for another log.
    #[error("the entry was signed for another log and replayed into {origin}")]
    OtherLog {
        /// The log that contains it.
        origin: String,
    },
    /// The inclusion proof or its checkpoint is invalid.
    #[error(transparent)]
    Proof(#[from] ProofError),
    /// A cosignature is wrong.
    #[error("invalid cosignature: {0}")]
    Cosignature(#[source] NoteError),
    /// The entry is dated after a cosignature that covers it.
    #[error("the entry is dated {entry}, but {who} had already cosigned it at {cosigned}")]
    Postdated {
        /// The entry's time.
        entry: Wall,
        /// The earliest cosignature.
        cosigned: Wall,
        /// The witness that made it.
        who: NodeId,
    },
    /// An anchor's checkpoint does not belong to the log.
    #[error("anchor {at} has an invalid checkpoint: {source}")]
    AnchorCheckpoint {
        /// The anchor's index in the bundle.
        at: usize,
        /// The underlying error.
        source: CheckpointError,
    },
    /// An anchored checkpoint is inconsistent with the proven one.
    #[error("anchor {at} is inconsistent with the proven checkpoint: the log has forked")]
    AnchorFork {
        /// The anchor's index in the bundle.
        at: usize,
    },
}
