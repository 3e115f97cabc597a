//! Checks a log entry by entry and classifies any tampering as a [`Fault`].
//!
//! The caller verifies signatures in parallel with [`UnverifiedEntry::verify`].

use std::collections::BTreeMap;

use homing_types::{PublicKey, Wall};

use super::checkpoint::Checkpoint;
use super::entry::{Entry, EntryError, UnverifiedEntry};
use super::tree::{Frontier, Hash};

/// The end of an author's chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainHead {
    /// The sequence of its newest entry.
    pub sequence: u64,
    /// The leaf of its newest entry.
    pub leaf: Hash,
    /// The time of its newest entry.
    pub time: Wall,
}

/// The end of each author's chain in one log.
#[derive(Clone, Debug, Default)]
pub struct Chains {
    authors: BTreeMap<PublicKey, ChainHead>,
}

impl Chains {
    /// Sets the end of an author's chain, to load a snapshot or undo an entry.
    pub fn set(&mut self, author: PublicKey, last: Option<ChainHead>) {
        match last {
            Some(last) => self.authors.insert(author, last),
            None => self.authors.remove(&author),
        };
    }

    /// Returns every author with the end of its chain.
    pub fn authors(&self) -> impl ExactSizeIterator<Item = (PublicKey, ChainHead)> + '_ {
        self.authors.iter().map(|(author, last)| (*author, *last))
    }

    /// Returns the newest entry of an author.
    #[must_use]
    pub fn last(&self, author: &PublicKey) -> Option<ChainHead> {
        self.authors.get(author).copied()
    }

    /// Appends `entry` to its author's chain. On error, the chain is unchanged.
    ///
    /// # Errors
    /// [`Fault::Missing`], [`Fault::OutOfOrder`], [`Fault::Backdated`].
    pub fn take(&mut self, index: u64, entry: &Entry, leaf: Hash) -> Result<(), Fault> {
        let last = self.last(&entry.author);
        let expected = last.map_or(0, |last| last.sequence + 1);
        let got = entry.sequence;
        if got > expected {
            return Err(Fault::Missing { index, expected, got });
        }
        if got < expected || entry.previous != last.map(|last| last.leaf) {
            return Err(Fault::OutOfOrder { index, expected, got });
        }
        if let Some(before) = last.map(|last| last.time).filter(|before| entry.time < *before) {
            return Err(Fault::Backdated { index, time: entry.time, before });
        }
        self.authors.insert(entry.author, ChainHead { sequence: got, leaf, time: entry.time });
        Ok(())
    }
}

/// A review in progress.
#[derive(Clone, Debug)]
pub struct Review {
    log: Hash,
    frontier: Frontier,
    chains: Chains,
    known: BTreeMap<u64, Vec<Hash>>,
}

impl Review {
    /// Starts checking the log `origin` against the earlier checkpoints in `known`.
    #[must_use]
    pub fn new(origin: &str, known: &[Checkpoint]) -> Self {
        let mut heads: BTreeMap<u64, Vec<Hash>> = BTreeMap::new();
        for head in known.iter().filter(|head| head.origin == origin && head.size > 0) {
            heads.entry(head.size).or_default().push(head.root);
        }
        Self {
            log: Hash::digest(origin.as_bytes()),
            frontier: Frontier::default(),
            chains: Chains::default(),
            known: heads,
        }
    }

    /// Checks the next entry, except for its signature. `tile` is its stored leaf hash.
    ///
    /// # Errors
    /// [`Fault`].
    pub fn take(&mut self, bytes: &[u8], tile: Option<Hash>) -> Result<UnverifiedEntry, Fault> {
        let index = self.frontier.size();
        let leaf = Hash::leaf(bytes);
        let entry = UnverifiedEntry::parse(bytes).map_err(|source| match (source, tile) {
            // Anyone can sign an entry of an unknown kind, so that does not excuse a wrong leaf.
            (EntryError::UnknownKind(_), Some(expected)) if expected != leaf => {
                Fault::Leaf { index, got: leaf, expected }
            }
            (source, _) => Fault::Entry { index, source },
        })?;
        if let Err(fault) = self.place(index, entry.claimed(), leaf, tile) {
            // A bad signature explains any other fault, so report it instead.
            return Err(match entry.verify() {
                Err(source) => Fault::Entry { index, source },
                Ok(_) => fault,
            });
        }
        self.frontier.push(leaf);
        self.compare()?;
        Ok(entry)
    }

    /// Checks the entry's log, its position in the author's chain and its leaf hash.
    fn place(
        &mut self,
        index: u64,
        entry: &Entry,
        leaf: Hash,
        tile: Option<Hash>,
    ) -> Result<(), Fault> {
        if entry.log != self.log {
            return Err(Fault::OtherLog { index });
        }
        self.chains.take(index, entry, leaf)?;
        match tile.filter(|tile| *tile != leaf) {
            Some(expected) => Err(Fault::Leaf { index, got: leaf, expected }),
            None => Ok(()),
        }
    }

    fn compare(&self) -> Result<(), Fault> {
        let size = self.frontier.size();
        let Some(known) = self.known.get(&size) else { return Ok(()) };
        let root = self.frontier.root();
        match known.iter().find(|known| **known != root) {
            Some(other) => Err(Fault::Fork { size, root, other: *other }),
            None => Ok(()),
        }
    }

    /// Returns the number of entries checked.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    /// Checks that the entries match `head`.
    ///
    /// # Errors
    /// [`Fault::Truncated`], [`Fault::Root`].
    pub fn finish(self, head: &Checkpoint) -> Result<(), Fault> {
        let entries = self.frontier.size();
        let known = self.known.last_key_value().map_or(0, |(size, _)| *size);
        let size = head.size.max(known);
        if entries < size {
            return Err(Fault::Truncated { entries, size });
        }
        let root = self.frontier.root();
        if entries > head.size || root != head.root {
            return Err(Fault::Root { size: head.size, root, expected: head.root });
        }
        Ok(())
    }
}

fn diagnosis(error: &EntryError) -> &'static str {
    match error {
        EntryError::UnknownKind(_) => "cannot be verified",
        _ => "was changed",
    }
}

/// A sign of tampering and its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// An entry is malformed, has a wrong signature or is of an unknown kind.
    #[error("entry {index} {}: {source}", diagnosis(source))]
    Entry {
        /// The entry's index.
        index: u64,
        /// The underlying error.
        source: EntryError,
    },
    /// A validly signed entry does not match the tree at its index.
    #[error(
        "entry {index} is not the one in the tree: its hash is {got}, but the tile has {expected}"
    )]
    Leaf {
        /// The entry's index.
        index: u64,
        /// The leaf of the entry.
        got: Hash,
        /// The leaf in the tile.
        expected: Hash,
    },
    /// An entry was signed for another log.
    #[error("entry {index} was signed for another log: it was replayed into this one")]
    OtherLog {
        /// The entry's index.
        index: u64,
    },
    /// Some of the author's entries are missing.
    #[error("entries were dropped before entry {index}: expected sequence {expected}, found {got}")]
    Missing {
        /// The first entry after the gap.
        index: u64,
        /// The expected sequence number.
        expected: u64,
        /// The sequence number found.
        got: u64,
    },
    /// An entry is out of order or repeated.
    #[error("entry {index} is out of order: expected sequence {expected}, found {got}")]
    OutOfOrder {
        /// The entry's index.
        index: u64,
        /// The expected sequence number.
        expected: u64,
        /// The sequence number found.
        got: u64,
    },
    /// An entry is dated before its author's previous entry.
    #[error("entry {index} is backdated: its time {time} is before the previous entry's, {before}")]
    Backdated {
        /// The entry's index.
        index: u64,
        /// The entry's time.
        time: Wall,
        /// The previous entry's time.
        before: Wall,
    },
    /// Entries are missing at the end.
    #[error("the log was truncated: entry {entries} and later ones up to {size} are missing")]
    Truncated {
        /// Entries found.
        entries: u64,
        /// Entries in the checkpoint.
        size: u64,
    },
    /// The tree does not match the checkpoint.
    #[error("the tree of {size} entries has root {root}, but the checkpoint has {expected}")]
    Root {
        /// Entries in the checkpoint.
        size: u64,
        /// The root of the entries.
        root: Hash,
        /// The root in the checkpoint.
        expected: Hash,
    },
    /// An earlier checkpoint shows a different history.
    #[error(
        "the log was forked before entry {size}: its root is {root} here but {other} elsewhere"
    )]
    Fork {
        /// The size at which the roots differ.
        size: u64,
        /// The root computed from the entries.
        root: Hash,
        /// The root in the earlier checkpoint.
        other: Hash,
    },
}
