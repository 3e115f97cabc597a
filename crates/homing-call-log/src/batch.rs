//! The salted Merkle tree of a batch of calls (`spec/23-calls.md`).
//!
//! ```text
//! salt = BLAKE3-keyed(secret, ID)    leaf = BLAKE3-keyed(salt, line)    node = BLAKE3(left ‖ right)
//! ```
//! A batch is a tree of parts, each of which lies in one segment. A call can therefore be proven
//! after the batch's earlier segments are gone. BLAKE3 costs a fifth of SHA-256 on a processor
//! without SHA instructions, which matters at two records for each request.

use std::io;
use std::path::Path;

use bao_tree::blake3;
use homing_core::audit::entry::KeyEvent;
use homing_core::audit::{Fact, Hash};
use homing_os::random::random_seed;
use serde::{Deserialize, Serialize};

use crate::files;

/// The purpose of the key events that commit to calls. Stored logs hold this text, so it is fixed.
pub(crate) const PURPOSE: &str = "call log";

pub(crate) type Digest = [u8; 32];

/// The calls to which one audit entry commits.
#[derive(Serialize, Deserialize)]
pub(crate) struct Batch {
    /// The entry is not older than this.
    pub(crate) sealed_ms: u64,
    pub(crate) parts: Vec<Part>,
}

/// The calls with the IDs from `first` to `last`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) first: u64,
    pub(crate) last: u64,
    count: u64,
    secret: Digest,
    pub(crate) root: Digest,
}

/// One step from a leaf towards the root.
#[derive(Clone, Copy)]
pub(crate) enum Sibling {
    Left(Digest),
    Right(Digest),
}

impl Batch {
    pub(crate) fn roots(&self) -> Vec<Digest> {
        self.parts.iter().map(|part| part.root).collect()
    }

    /// Returns the audit entry that commits to the batch.
    pub(crate) fn fact(&self) -> Fact {
        let count: u64 = self.parts.iter().map(|part| part.count).sum();
        Fact::Key(KeyEvent {
            event: format!("sealed {count} call{}", if count == 1 { "" } else { "s" }),
            purpose: PURPOSE.into(),
            key: None,
            digest: Some(Hash(root(&self.roots()))),
        })
    }
}

impl Part {
    /// Hashes the calls in a range of IDs, if there are any.
    pub(crate) fn new(home: &Path, first: u64, last: u64) -> io::Result<Option<Self>> {
        let mut part = Self { first, last, count: 0, secret: random_seed(), root: [0; 32] };
        let (_, leaves) = part.leaves(home)?;
        (part.count, part.root) = (leaves.len() as u64, root(&leaves));
        Ok((!leaves.is_empty()).then_some(part))
    }

    /// Reads the IDs and leaves of the part's calls, in order.
    pub(crate) fn leaves(&self, home: &Path) -> io::Result<(Vec<u64>, Vec<Digest>)> {
        let (mut ids, mut leaves) = (Vec::new(), Vec::new());
        files::scan(home, self.last.saturating_add(1), &mut |id, line| {
            if id >= self.first {
                ids.push(id);
                leaves.push(leaf(&self.salt(id), line));
            }
            id > self.first
        })?;
        ids.reverse();
        leaves.reverse();
        Ok((ids, leaves))
    }

    pub(crate) fn salt(&self, id: u64) -> Digest {
        *blake3::keyed_hash(&self.secret, &id.to_be_bytes()).as_bytes()
    }
}

impl Sibling {
    /// Returns the parent of this sibling and `own`.
    pub(crate) fn join(self, own: Digest) -> Digest {
        match self {
            Sibling::Left(left) => node(left, own),
            Sibling::Right(right) => node(own, right),
        }
    }
}

/// Hashes a record. BLAKE3 separates its keyed mode from the plain one, so no leaf is a node.
pub(crate) fn leaf(salt: &Digest, line: &[u8]) -> Digest {
    *blake3::keyed_hash(salt, line).as_bytes()
}

fn node(left: Digest, right: Digest) -> Digest {
    *blake3::hash([left, right].as_flattened()).as_bytes()
}

/// Splits two or more leaves as RFC 9162 §2.1.1 does.
fn halves(leaves: &[Digest]) -> (&[Digest], &[Digest]) {
    leaves.split_at(1 << (leaves.len() - 1).ilog2())
}

pub(crate) fn root(leaves: &[Digest]) -> Digest {
    if leaves.len() < 2 {
        return leaves.first().copied().unwrap_or_default();
    }
    let (left, right) = halves(leaves);
    node(root(left), root(right))
}

/// Returns the siblings from the leaf at `index` up to the root.
pub(crate) fn path(leaves: &[Digest], index: usize) -> Vec<Sibling> {
    if leaves.len() < 2 {
        return Vec::new();
    }
    let (left, right) = halves(leaves);
    let (mut below, sibling) = match index.checked_sub(left.len()) {
        None => (path(left, index), Sibling::Right(root(right))),
        Some(index) => (path(right, index), Sibling::Left(root(left))),
    };
    below.push(sibling);
    below
}

#[cfg(test)]
mod tests;
