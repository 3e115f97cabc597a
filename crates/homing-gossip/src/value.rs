//! The values that gossip carries: [`homing_types::Record`] in a daemon, or a cheaper type in the
//! simulator. [`Value::verify`] is the only way to turn bytes into a value.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use homing_types::limits::CERTIFIED_RECORD_BYTES_MAX;
use homing_types::{
    Generation, InvalidValue, Name, NodeId, Now, Rank, Record, RecordError, Seq, UnverifiedRecord,
    Wall,
};

/// The unverified identity of a value, used to detect duplicates cheaply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The claimed signer.
    pub id: NodeId,
    /// The claimed rank.
    pub rank: Rank,
    /// See [`Value::mark`].
    pub mark: u64,
}

/// A signed value that gossip can carry.
pub trait Value: Clone + fmt::Debug + PartialEq {
    /// The unverified wire form.
    type Wire: Clone + fmt::Debug + PartialEq;
    /// The parsed but unverified form.
    type Unverified;

    /// Parses a value and checks its limits.
    ///
    /// # Errors
    /// [`InvalidValue::Malformed`].
    fn parse(wire: &Self::Wire) -> Result<(Self::Unverified, Claim), InvalidValue>;
    /// Checks the signature and lifetime.
    ///
    /// # Errors
    /// Returns the reason why the value is invalid.
    fn verify(unverified: Self::Unverified, now: Now) -> Result<Self, InvalidValue>;
    /// Returns the wire form.
    fn wire(&self) -> Self::Wire;
    /// Returns the size of the wire form in bytes.
    fn wire_len(wire: &Self::Wire) -> usize;
    /// Returns the signer's node ID.
    fn signer(&self) -> NodeId;
    /// Returns the sequence number.
    fn sequence(&self) -> Seq;
    /// Returns the rank, which for a value without a certificate is its sequence.
    fn rank(&self) -> Rank {
        self.sequence().into()
    }
    /// Returns the signed expiry.
    fn expires(&self) -> Wall;
    /// Returns the first 8 bytes of a cryptographic hash of the wire form.
    fn mark(&self) -> u64;
    /// Returns the name it claims, unless it is a tombstone.
    fn name(&self) -> Option<&Name>;
    /// Orders two values from one signer by rank; the smaller hash wins a tie.
    fn precedence(&self, other: &Self) -> Ordering;
}

/// Returns the first 8 bytes of an ID as the table's sort key.
#[must_use]
pub fn prefix(id: &NodeId) -> u64 {
    u64::from_be_bytes(id.0[..8].try_into().expect("an ID has 32 bytes"))
}

/// Marks an announced number as a generation.
const GENERATION_BIT: u64 = 1 << 63;

/// Returns the one number that announces a rank: a root's sequence, or above all of those a working
/// key's generation. Records of one generation therefore differ only in their marks.
pub(super) fn announced(rank: Rank) -> Seq {
    match rank.generation {
        Generation::ROOT => Seq(rank.sequence.0.min(GENERATION_BIT - 1)),
        generation => Seq(GENERATION_BIT | generation.0),
    }
}

/// Returns whether an announced number is a generation.
fn is_generation(announced: Seq) -> bool {
    announced.0 & GENERATION_BIT != 0
}

/// Returns whether a record announced as `ours` is certain to be as new as one announced as `theirs`.
pub(super) fn covers(ours: Seq, theirs: Seq) -> bool {
    ours > theirs || (ours == theirs && !is_generation(ours))
}

fn first_8(digest: &[u8; 32]) -> u64 {
    u64::from_be_bytes(digest[..8].try_into().expect("a digest has 32 bytes"))
}

impl Value for Record {
    type Wire = Arc<[u8]>;
    type Unverified = UnverifiedRecord;

    fn parse(wire: &Arc<[u8]>) -> Result<(UnverifiedRecord, Claim), InvalidValue> {
        if wire.len() > CERTIFIED_RECORD_BYTES_MAX {
            return Err(InvalidValue::Malformed);
        }
        let record = UnverifiedRecord::parse(wire).map_err(|_| InvalidValue::Malformed)?;
        let claim = Claim {
            id: record.claimed_node_id(),
            rank: record.claimed_rank(),
            mark: first_8(&record.digest()),
        };
        Ok((record, claim))
    }

    fn verify(unverified: UnverifiedRecord, now: Now) -> Result<Self, InvalidValue> {
        unverified.verify(now).map_err(|e| match e {
            RecordError::Signature { .. } => InvalidValue::Forged,
            _ => InvalidValue::Untimely,
        })
    }

    fn wire(&self) -> Arc<[u8]> {
        self.bytes().into()
    }

    fn wire_len(wire: &Arc<[u8]>) -> usize {
        wire.len()
    }

    fn signer(&self) -> NodeId {
        self.node_id()
    }

    fn sequence(&self) -> Seq {
        self.sequence
    }

    fn rank(&self) -> Rank {
        Record::rank(self)
    }

    fn expires(&self) -> Wall {
        self.expires
    }

    fn mark(&self) -> u64 {
        first_8(&self.digest())
    }

    fn name(&self) -> Option<&Name> {
        if self.is_withdrawn() { None } else { self.name.as_ref() }
    }

    fn precedence(&self, other: &Self) -> Ordering {
        Record::precedence(self, other)
    }
}
