//! What is known about one log, in a form that anyone can verify.
//!
//! The types are JSON in a bundle and CBOR between an owner and its keeper. Bytes are base64.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use homing_types::{Generation, NodeId, Wall};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::mark::{Mark, Previous};
use crate::audit::limits::{HISTORY_PROOFS_MAX, PROOF_HASHES_MAX};
use crate::audit::tree::is_consistent;
use crate::audit::{
    Checkpoint, Hash, Inclusion, NoteKey, SignedEntry, SignedNote, UnverifiedEntry, begun,
    epoch_of, read_log,
};

/// The signed statements about one log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
pub struct LogEvidence {
    /// The delegation of the log's key.
    #[n(1)]
    pub delegation: String,
    /// The proofs from a copy of the log, if anyone has one.
    #[n(2)]
    pub copy: Option<CopyProof>,
    /// Other signed checkpoints, such as those of witnesses.
    #[n(3)]
    pub checkpoints: Vec<String>,
    /// The nodes that have a copy.
    #[n(4)]
    pub held_by: Vec<NodeId>,
    /// The nodes that have cosigned a checkpoint.
    #[n(5)]
    pub witnessed_by: Vec<NodeId>,
}

/// The marks of a log, proven against one checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
pub struct CopyProof {
    /// The copy's signed checkpoint.
    #[n(1)]
    pub checkpoint: String,
    /// The marks.
    #[n(2)]
    pub entries: Vec<EntryProof>,
    /// The log's roots at the earlier sizes that others name.
    #[n(3)]
    pub prefixes: Vec<PrefixProof>,
    /// The time of the last entry, on the holder's word.
    #[n(4)]
    pub last_entry_ms: u64,
}

/// An entry and its inclusion proof.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
pub struct EntryProof {
    /// The entry's index.
    #[n(1)]
    pub index: u64,
    /// The signed entry.
    #[n(2)]
    pub entry: String,
    /// The hashes that lead to the checkpoint.
    #[n(3)]
    pub path: Vec<String>,
}

/// The root at an earlier size and its consistency proof.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
pub struct PrefixProof {
    /// The earlier size.
    #[n(1)]
    pub size: u64,
    /// The root at that size.
    #[n(2)]
    pub root: String,
    /// The hashes that lead to the checkpoint.
    #[n(3)]
    pub path: Vec<String>,
}

/// The verified contents of a [`LogEvidence`].
#[derive(Clone, Debug, Default)]
pub(super) struct VerifiedLog {
    /// The epoch of the log's key.
    pub epoch: Generation,
    /// The number of entries in the copy; zero without one.
    pub size: u64,
    /// The copy's roots, at its own size and at earlier ones.
    pub roots: BTreeMap<u64, Hash>,
    /// The sizes and roots of the other checkpoints.
    pub claims: Vec<(u64, Hash)>,
    /// The marks and their times, by index.
    pub marks: BTreeMap<u64, (Wall, Mark)>,
}

impl VerifiedLog {
    /// Lists the checkpoints that the marks name.
    pub(super) fn previous(&self) -> impl Iterator<Item = Previous> {
        self.marks.values().filter_map(|(_, mark)| mark.link()?.previous())
    }
}

impl LogEvidence {
    /// Wraps one signed checkpoint.
    #[must_use]
    pub fn of_checkpoint(delegation: &[u8], checkpoint: String) -> Self {
        let delegation = BASE64.encode(delegation);
        Self { delegation, checkpoints: vec![checkpoint], ..Self::default() }
    }

    /// Returns the epoch of the log's key.
    #[must_use]
    pub fn epoch(&self) -> Generation {
        epoch_of(&decode(&self.delegation).unwrap_or_default())
    }

    /// Returns the largest checkpoint, if this is valid evidence about a log of `owner`.
    #[must_use]
    pub fn latest(&self, owner: NodeId) -> Option<Previous> {
        let (begun, log) = self.verify(owner).ok()?;
        let (size, root) = log.claims.into_iter().chain(log.roots).max()?;
        Some(Previous { begun, size, root })
    }

    /// Verifies every signature and proof, and returns when the log was begun.
    pub(super) fn verify(&self, owner: NodeId) -> Result<(Wall, VerifiedLog), HistoryError> {
        let delegated = decode(&self.delegation).and_then(|bytes| read_log(&bytes));
        let (_, key) = delegated.filter(|(id, _)| *id == owner).ok_or(HistoryError::Delegation)?;
        let begun = begun(&key.name).ok_or(HistoryError::Delegation)?;
        let log = self.read(owner, &key, begun);
        Ok((begun, log.map_err(|part| HistoryError::Log { origin: key.name, part })?))
    }

    fn read(&self, owner: NodeId, key: &NoteKey, begun: Wall) -> Result<VerifiedLog, &'static str> {
        let proofs = self.copy.iter().flat_map(|copy| [copy.entries.len(), copy.prefixes.len()]);
        if proofs.chain([self.checkpoints.len()]).any(|count| count > HISTORY_PROOFS_MAX) {
            return Err("number of proofs");
        }
        let mut log = VerifiedLog { epoch: self.epoch(), ..VerifiedLog::default() };
        for note in &self.checkpoints {
            let head = checkpoint(note, key).ok_or("checkpoint")?;
            log.claims.push((head.size, head.root));
        }
        let Some(copy) = &self.copy else { return Ok(log) };
        let head = checkpoint(&copy.checkpoint, key).ok_or("checkpoint")?;
        log.size = head.size;
        log.roots.insert(head.size, head.root);
        for prefix in &copy.prefixes {
            log.roots.insert(prefix.size, prefix.verify(&head).ok_or("consistency proof")?);
        }
        for entry in &copy.entries {
            log.marks.insert(entry.index, entry.verify(owner, &head).ok_or("entry")?);
        }
        if log.previous().any(|previous| previous.begun >= begun) {
            return Err("link");
        }
        Ok(log)
    }
}

impl EntryProof {
    fn verify(&self, owner: NodeId, head: &Checkpoint) -> Option<(Wall, Mark)> {
        let entry = self.open(owner, head)?;
        Mark::of(&entry.fact).map(|mark| (entry.time, mark))
    }

    /// Returns the entry, if `owner` signed it for this log and `head` includes it.
    pub(super) fn open(&self, owner: NodeId, head: &Checkpoint) -> Option<SignedEntry> {
        let entry = UnverifiedEntry::parse(&decode(&self.entry)?).ok()?.verify().ok()?;
        let inclusion = Inclusion { index: self.index, path: hashes(&self.path)? };
        let is_valid = entry.author.node_id() == owner
            && entry.log == Hash::digest(head.origin.as_bytes())
            && inclusion.proves(entry.leaf(), head);
        is_valid.then_some(entry)
    }
}

impl PrefixProof {
    pub(super) fn verify(&self, head: &Checkpoint) -> Option<Hash> {
        let (root, path) = (Hash::from_base64(&self.root)?, hashes(&self.path)?);
        is_consistent(self.size, &root, head.size, &head.root, &path).then_some(root)
    }
}

fn checkpoint(note: &str, key: &NoteKey) -> Option<Checkpoint> {
    Checkpoint::verify(&SignedNote::parse(note).ok()?, key).ok()
}

fn hashes(path: &[String]) -> Option<Vec<Hash>> {
    let path = Some(path).filter(|path| path.len() <= PROOF_HASHES_MAX)?;
    path.iter().map(|hash| Hash::from_base64(hash)).collect()
}

pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text.as_bytes()).ok()
}

/// An error from verifying a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The schema is unknown, or there are no logs or too many.
    #[error("it has an unknown schema, no logs or too many")]
    Shape,
    /// The seal does not match the contents.
    #[error("it was changed after it was signed: a log was altered, moved, added or left out")]
    Seal,
    /// One of the logs shows that the key behind the seal was stolen.
    #[error("it was sealed with a key that the agent has reported stolen")]
    Stolen,
    /// The logs are not sorted by age.
    #[error("its logs are repeated or out of order")]
    Order,
    /// A log's key was not delegated by the owner.
    #[error("one of its logs does not belong to the agent")]
    Delegation,
    /// A part of a log's evidence does not verify.
    #[error("log {origin} has an invalid {part}")]
    Log {
        /// The log's origin.
        origin: String,
        /// The part that failed.
        part: &'static str,
    },
}
