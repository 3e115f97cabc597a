//! The compact form of removals and revocations, which a fleet has to remember for years.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::FleetError;
use crate::Wall;

/// The bytes of a node ID or key that identify it in a list. Finding a key that shares them with a
/// given one takes about 2^72 attempts.
pub(super) const PREFIX_BYTES: usize = 9;
/// A prefix, a [`Mark`] and a 48-bit time.
const ENTRY_BYTES: usize = 16;

/// What a notice has declared about an identity or an invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Removed = 1,
    Excluded = 2,
    Readmitted = 3,
    Revoked = 4,
    Reassigned = 5,
}

/// An identity or invitation together with a [`Mark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject([u8; PREFIX_BYTES + 1]);

impl Subject {
    pub(super) fn new(id: &[u8; 32], mark: Mark) -> Self {
        Self(std::array::from_fn(|at| if at < PREFIX_BYTES { id[at] } else { mark as u8 }))
    }

    /// Returns the same identity or invitation with another mark.
    pub(super) fn with(mut self, mark: Mark) -> Self {
        self.0[PREFIX_BYTES] = mark as u8;
        self
    }

    pub(super) fn is(self, mark: Mark) -> bool {
        self.0[PREFIX_BYTES] == mark as u8
    }
}

/// Replaces the removals, readmissions and revocations that it repeats.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Snapshot {
    #[n(1)]
    entries: ByteVec,
    /// Invitations and confirmations that were signed earlier are void.
    #[n(2)]
    pub(super) horizon: Wall,
    /// Earlier invitations stay valid, but are no longer listed in the ledger.
    #[n(3)]
    pub(super) listed_from: Wall,
}

impl Snapshot {
    /// Packs entries that are sorted by subject.
    pub(super) fn new(
        entries: impl IntoIterator<Item = (Subject, Wall)>,
        horizon: Wall,
        listed_from: Wall,
    ) -> Self {
        let pack = |(subject, at): (Subject, Wall)| {
            subject.0.into_iter().chain(at.0.to_be_bytes().into_iter().skip(2))
        };
        let entries = entries.into_iter().flat_map(pack).collect::<Vec<_>>().into();
        Self { entries, horizon, listed_from }
    }

    pub(super) fn check(&self, issued: Wall) -> Result<(), FleetError> {
        let is_valid = self.entries.len().is_multiple_of(ENTRY_BYTES)
            && self.entries().is_sorted_by(|a, b| a.0 < b.0)
            && self.entries().all(|(_, at)| at <= issued)
            && self.horizon.max(self.listed_from) <= issued;
        if is_valid { Ok(()) } else { Err(FleetError::Invalid("the snapshot is malformed".into())) }
    }

    fn packed(&self) -> &[[u8; ENTRY_BYTES]] {
        self.entries.as_chunks().0
    }

    pub(super) fn len(&self) -> usize {
        self.packed().len()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (Subject, Wall)> {
        self.packed().iter().map(unpack)
    }

    /// Returns when the subject got its mark.
    pub(super) fn get(&self, subject: Subject) -> Option<Wall> {
        let packed = self.packed();
        let found = packed.binary_search_by(|entry| entry[..=PREFIX_BYTES].cmp(&subject.0)).ok()?;
        Some(unpack(&packed[found]).1)
    }

    /// Returns whether this snapshot says everything that `other` does.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.horizon >= other.horizon
            && self.listed_from >= other.listed_from
            && other
                .entries()
                .all(|(subject, at)| at < self.horizon || self.get(subject) >= Some(at))
    }
}

fn unpack(entry: &[u8; ENTRY_BYTES]) -> (Subject, Wall) {
    let time = entry[PREFIX_BYTES + 1..].iter().fold(0, |time, byte| time << 8 | u64::from(*byte));
    (Subject(std::array::from_fn(|at| entry[at])), Wall(time))
}
