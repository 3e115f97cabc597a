//! Pure precedence and retention rules, shared by both backends.
//!
//! ```text
//!                      ┌ higher sequence ──► replaces
//! incoming vs known ───┤ equal, different bytes ──► evidence; the smaller digest is served
//!                      └ lower ──► stale
//! kept until = max over everything seen of (issued + 24 h)
//! ```
//! An older record can stay valid for 24 h after a newer one is issued. Replaying it must fail
//! during that time even if the newer one was withdrawn, expired or swept, so a sweep leaves a
//! *floor* (sequence, until). See spec/02-agent-record.md, "Sequence and precedence". Sequences are
//! compared only within one generation of the key: a later one replaces, an earlier one is refused.

use homing_types::limits::RECORD_LIFETIME_MAX;
use homing_types::{Generation, Now, Rank, Record, RecordError, Seq, Wall};

use super::{ChangeKind, Put, StorageError};
use crate::limits::SEQUENCE_MAX;

/// The stored state of an identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IdentityState {
    Nothing,
    Floor(Floor),
    Entity(Head),
}

/// What remains of a swept entity: sequences up to `sequence` are rejected until `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) sequence: Seq,
    pub(crate) until: Wall,
}

/// The fields of the current record that a decision needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) sequence: Seq,
    pub(crate) digest: [u8; 32],
    pub(crate) withdrawn: bool,
    pub(crate) expires: Wall,
    pub(crate) until: Wall,
}

/// The action to take for an incoming record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Stores nothing.
    Nothing(Put),
    /// Only extends the replay protection.
    Remember(Put, Wall),
    /// Stores the record as evidence and keeps the current one.
    Evidence(Wall),
    /// Makes it the current record.
    Replace { put: Put, kind: ChangeKind, until: Wall },
}

/// Checks a record's lifetime and sequence range. An expired record still proves a later key.
pub(crate) fn admit(now: Now, current: Generation, record: &Record) -> Result<(), StorageError> {
    match record.check_lifetime(now) {
        Err(RecordError::Expired { .. }) if record.generation() > current => {}
        checked => checked.map_err(StorageError::Record)?,
    }
    if record.sequence.0 > SEQUENCE_MAX {
        return Err(StorageError::Ahead { sequence: record.sequence, now: now.wall });
    }
    Ok(())
}

/// Decides how to store a record that passed [`admit`].
pub(crate) fn decide(
    now: Now,
    known: &IdentityState,
    current: Generation,
    record: &Record,
) -> Decision {
    if record.generation() < current {
        return Decision::Nothing(Put::Superseded { current });
    }
    let rank = |sequence| Rank { generation: current, sequence };
    let lives = record.issued.after(RECORD_LIFETIME_MAX);
    let born = if record.is_withdrawn() { ChangeKind::Withdrawn } else { ChangeKind::Registered };
    match known {
        IdentityState::Nothing => Decision::Replace { put: Put::Created, kind: born, until: lives },
        IdentityState::Floor(floor) if record.rank() <= rank(floor.sequence) => {
            stale(floor.sequence, lives, floor.until)
        }
        IdentityState::Floor(floor) => {
            Decision::Replace { put: Put::Created, kind: born, until: lives.max(floor.until) }
        }
        IdentityState::Entity(head) => against(now, head, rank(head.sequence), record, born, lives),
    }
}

fn against(
    now: Now,
    head: &Head,
    rank: Rank,
    record: &Record,
    born: ChangeKind,
    lives: Wall,
) -> Decision {
    if record.rank() < rank {
        return stale(head.sequence, lives, head.until);
    }
    let was_there = !head.withdrawn && head.expires > now.wall;
    let kind = if was_there && born == ChangeKind::Registered { ChangeKind::Updated } else { born };
    let until = lives.max(head.until);
    if record.rank() > rank {
        return Decision::Replace { put: Put::Updated, kind, until };
    }
    let digest = record.digest();
    match digest.cmp(&head.digest) {
        std::cmp::Ordering::Equal => Decision::Nothing(Put::Same),
        std::cmp::Ordering::Less => Decision::Replace { put: Put::Equivocation, kind, until },
        std::cmp::Ordering::Greater => Decision::Evidence(until),
    }
}

fn stale(current: Seq, lives: Wall, until: Wall) -> Decision {
    let put = Put::Stale { current };
    if lives > until { Decision::Remember(put, lives) } else { Decision::Nothing(put) }
}
