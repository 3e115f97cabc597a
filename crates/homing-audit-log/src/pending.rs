//! Durable storage for facts recorded while the log waits for its witnesses.
//!
//! ```text
//! file = (length u32 BE | SHA-256(bytes)[..8] | CBOR [time, fact])*        appended, then removed whole
//! ```

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use homing_core::audit::limits::ENTRY_BYTES_MAX;
use homing_core::audit::{Fact, Hash};
use homing_types::{Wall, cbor};
use minicbor::{Decode, Encode};

use crate::limits::PENDING_MAX;
use crate::wal::push_frame;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct TimedFact {
    #[n(0)]
    pub(crate) time: Wall,
    #[n(1)]
    pub(crate) fact: Fact,
}

impl TimedFact {
    pub(crate) fn digest(&self) -> Hash {
        Hash::digest(&cbor::encode(self))
    }
}

pub(crate) struct Pending {
    path: PathBuf,
    facts: Vec<TimedFact>,
    /// The end of the last complete fact. The next write overwrites a torn one.
    end: u64,
}

impl Pending {
    /// Loads the facts of an earlier run, except those `logged` just before it crashed.
    pub(crate) fn open(dir: &Path, logged: &BTreeSet<Hash>) -> io::Result<Self> {
        let path = dir.join("pending");
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        let (mut facts, torn) = parse(&bytes);
        facts.retain(|noted| !logged.contains(&noted.digest()));
        Ok(Self { path, facts, end: (bytes.len() - torn) as u64 })
    }

    /// Stores facts, or returns `false` if the limit is reached.
    pub(crate) fn push(&mut self, facts: &[TimedFact]) -> io::Result<bool> {
        if self.facts.len() + facts.len() > PENDING_MAX {
            return Ok(false);
        }
        let mut bytes = Vec::new();
        for noted in facts {
            push_frame(&mut bytes, &cbor::encode(noted));
        }
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        file.write_all_at(&bytes, self.end)?;
        file.sync_all()?;
        if let Some(dir) = self.path.parent() {
            crate::wal::sync_dir(dir)?;
        }
        self.facts.extend_from_slice(facts);
        self.end += bytes.len() as u64;
        Ok(true)
    }

    /// Puts a fact before the stored ones, just before they are all logged.
    pub(crate) fn prepend(&mut self, first: TimedFact) {
        self.facts.insert(0, first);
    }

    pub(crate) fn has_file(&self) -> bool {
        self.end > 0
    }

    pub(crate) fn facts(&self) -> &[TimedFact] {
        &self.facts
    }

    /// Deletes the facts after they have been logged.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        self.end = 0;
        self.facts.clear();
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// Counts the updates of references that wait to enter the log in `dir`.
#[must_use]
pub fn pending_updates(dir: &Path) -> u64 {
    let (facts, _) = parse(&std::fs::read(dir.join("pending")).unwrap_or_default());
    facts.iter().filter(|noted| matches!(noted.fact, Fact::Reference(_))).count() as u64
}

/// Returns the complete facts and the number of bytes left over.
fn parse(mut bytes: &[u8]) -> (Vec<TimedFact>, usize) {
    let mut facts = Vec::new();
    while let Some((head, rest)) = bytes.split_first_chunk::<12>() {
        let len = u32::from_be_bytes([head[0], head[1], head[2], head[3]]) as usize;
        let Some((payload, rest)) = rest.split_at_checked(len) else { break };
        let whole = Hash::digest(payload).0[..8] == head[4..];
        let Some(noted) = whole.then(|| cbor::decode(payload, ENTRY_BYTES_MAX).ok()).flatten()
        else {
            break;
        };
        facts.push(noted);
        bytes = rest;
    }
    (facts, bytes.len())
}
