//! Inclusion and consistency proofs, and their text forms (C2SP tlog-proof).
//!
//! ```text
//! c2sp.org/tlog-proof@v1
//! [extra <base64>]
//! index <n>
//! <base64 hash>, leaf's sibling first
//!
//! <checkpoint with its signatures>
//! ```

use std::fmt;

use data_encoding::BASE64;

use super::checkpoint::{Checkpoint, CheckpointError, decimal};
use super::limits::{BUNDLE_BYTES_MAX, PROOF_HASHES_MAX};
use super::note::{NoteError, NoteKey, SignedNote};
use super::tree::{Hash, is_consistent, root_from_inclusion};

const FIRST_LINE: &str = "c2sp.org/tlog-proof@v1";

/// A proof that a tree includes an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inclusion {
    /// The entry's index.
    pub index: u64,
    /// The sibling hashes, from the leaf up to the root.
    pub path: Vec<Hash>,
}

impl Inclusion {
    /// Returns whether `leaf` is at [`Inclusion::index`] in the checkpoint's tree.
    #[must_use]
    pub fn proves(&self, leaf: Hash, checkpoint: &Checkpoint) -> bool {
        let root = root_from_inclusion(self.index, checkpoint.size, leaf, &self.path);
        root == Some(checkpoint.root)
    }
}

/// A proof that a tree extends an older one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consistency {
    /// Size of the older tree.
    pub old: u64,
    /// The hashes of RFC 9162 §2.1.4.1.
    pub path: Vec<Hash>,
}

impl Consistency {
    /// Returns whether `new` extends `old`.
    #[must_use]
    pub fn proves(&self, old: &Checkpoint, new: &Checkpoint) -> bool {
        self.old == old.size && is_consistent(old.size, &old.root, new.size, &new.root, &self.path)
    }
}

/// A proof of inclusion with the checkpoint it leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlogProof {
    /// Opaque, unauthenticated extra data.
    pub extra: Option<Vec<u8>>,
    /// The inclusion proof.
    pub inclusion: Inclusion,
    /// The checkpoint with its signatures.
    pub checkpoint: SignedNote,
}

impl TlogProof {
    /// Reads the text form.
    ///
    /// # Errors
    /// [`ProofError::Shape`], [`ProofError::Note`].
    pub fn parse(text: &str) -> Result<Self, ProofError> {
        let shape = ProofError::Shape;
        if text.len() > BUNDLE_BYTES_MAX {
            return Err(shape("too long"));
        }
        let (head, note) = text.split_once("\n\n").ok_or(shape("missing empty line"))?;
        let mut lines = head.split('\n').peekable();
        if lines.next() != Some(FIRST_LINE) {
            return Err(shape("the first line is not c2sp.org/tlog-proof@v1"));
        }
        let extra = lines.next_if(|line| line.starts_with("extra "));
        let extra = extra.map(|line| BASE64.decode(&line.as_bytes()[6..])).transpose();
        let extra = extra.map_err(|_| shape("the extra data is not base64"))?;
        let index = lines.next().and_then(|line| line.strip_prefix("index ")).and_then(decimal);
        let index = index.ok_or(shape("no index line"))?;
        let path = parse_path(lines)?;
        Ok(Self {
            extra,
            inclusion: Inclusion { index, path },
            checkpoint: SignedNote::parse(note)?,
        })
    }

    /// Verifies that `entry` is in the log with this key.
    ///
    /// # Errors
    /// [`ProofError`].
    pub fn verify(&self, entry: &[u8], log: &NoteKey) -> Result<Checkpoint, ProofError> {
        let checkpoint = Checkpoint::verify(&self.checkpoint, log)?;
        if !self.inclusion.proves(Hash::leaf(entry), &checkpoint) {
            let (index, size) = (self.inclusion.index, checkpoint.size);
            return Err(ProofError::NotIncluded { index, size });
        }
        Ok(checkpoint)
    }
}

impl fmt::Display for TlogProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{FIRST_LINE}")?;
        if let Some(extra) = &self.extra {
            writeln!(f, "extra {}", BASE64.encode(extra))?;
        }
        writeln!(f, "index {}", self.inclusion.index)?;
        self.inclusion.path.iter().try_for_each(|hash| writeln!(f, "{}", hash.base64()))?;
        write!(f, "\n{}", self.checkpoint)
    }
}

/// A consistency proof and its checkpoint, in the format of a C2SP tlog-witness request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsistencyProof {
    /// The old size and the hashes.
    pub consistency: Consistency,
    /// The newer checkpoint with its signatures.
    pub checkpoint: SignedNote,
}

impl ConsistencyProof {
    /// Parses the text form without verifying it.
    ///
    /// # Errors
    /// [`ProofError::Shape`], [`ProofError::Note`].
    pub fn parse(text: &str) -> Result<Self, ProofError> {
        let (head, note) =
            text.split_once("\n\n").ok_or(ProofError::Shape("missing empty line"))?;
        let mut lines = head.split('\n');
        let old = lines.next().and_then(|line| line.strip_prefix("old ")).and_then(decimal);
        let old = old.ok_or(ProofError::Shape("the first line is not `old SIZE`"))?;
        let consistency = Consistency { old, path: parse_path(lines)? };
        Ok(Self { consistency, checkpoint: SignedNote::parse(note)? })
    }
}

impl fmt::Display for ConsistencyProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "old {}", self.consistency.old)?;
        self.consistency.path.iter().try_for_each(|hash| writeln!(f, "{}", hash.base64()))?;
        write!(f, "\n{}", self.checkpoint)
    }
}

fn parse_path<'t>(lines: impl Iterator<Item = &'t str>) -> Result<Vec<Hash>, ProofError> {
    let path: Option<Vec<Hash>> = lines.take(PROOF_HASHES_MAX + 1).map(Hash::from_base64).collect();
    let path = path.ok_or(ProofError::Shape("a hash is not 32 bytes in base64"))?;
    if path.len() > PROOF_HASHES_MAX {
        return Err(ProofError::Shape("more than 63 hashes"));
    }
    Ok(path)
}

/// An error from parsing or verifying a proof.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The text is malformed.
    #[error("malformed proof: {0}")]
    Shape(&'static str),
    /// The checkpoint is not a valid signed note.
    #[error("invalid checkpoint: {0}")]
    Note(#[from] NoteError),
    /// The checkpoint does not belong to the log.
    #[error("invalid checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    /// The path does not lead to the checkpoint's root.
    #[error("the entry is not at index {index} in the log of size {size}")]
    NotIncluded {
        /// The claimed index.
        index: u64,
        /// Size of the log.
        size: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consistency_proof_has_exactly_one_text_form() {
        let hash = Hash::empty().base64();
        let text = format!("old 10\n{hash}\n\nlog\n11\n{hash}\n\n— log {hash}\n");
        assert_eq!(ConsistencyProof::parse(&text).unwrap().to_string(), text);
        for (at, old) in text.char_indices() {
            for new in ["", "\n", " ", "0", "+", "é"] {
                let changed = format!("{}{new}{}", &text[..at], &text[at + old.len_utf8()..]);
                if let Ok(proof) = ConsistencyProof::parse(&changed) {
                    assert_eq!(proof.to_string(), changed);
                }
            }
        }
    }
}
