//! Column encodings shared by both backends.

use homing_types::{Name, Seq, Wall};

use super::verified::damaged;
use super::{ChangeKind, StorageError};
use crate::entity::Source;
use crate::listing::Listing;

/// Returns the unique tags and category to count.
pub(crate) fn counted(listing: &Listing) -> Vec<(char, String)> {
    let mut counted: Vec<_> = listing.tags.iter().map(|t| ('t', t.clone())).collect();
    if !listing.category.is_empty() {
        counted.push(('c', listing.category.clone()));
    }
    counted.sort_unstable();
    counted.dedup();
    counted
}

pub(crate) fn listing_of(text: &str) -> Result<Listing, StorageError> {
    serde_json::from_str(text).map_err(|e| damaged(&format!("a stored listing is corrupt: {e}")))
}

/// Converts to an SQL integer. Admitted times and sequences always fit.
pub(crate) fn int(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

pub(crate) fn unsigned(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

pub(crate) fn wall(value: i64) -> Wall {
    Wall(unsigned(value))
}

pub(crate) fn seq(value: i64) -> Seq {
    Seq(unsigned(value))
}

pub(crate) fn source_number(source: Source) -> i16 {
    match source {
        Source::Registered => 0,
        Source::Gossip => 1,
        Source::Dht => 2,
    }
}

pub(crate) fn source_of(number: i16) -> Result<Source, StorageError> {
    match number {
        0 => Ok(Source::Registered),
        1 => Ok(Source::Gossip),
        2 => Ok(Source::Dht),
        other => Err(damaged(&format!("invalid stored source {other}"))),
    }
}

pub(crate) fn change_number(kind: ChangeKind) -> i16 {
    match kind {
        ChangeKind::Registered => 0,
        ChangeKind::Updated => 1,
        ChangeKind::Withdrawn => 2,
        ChangeKind::Expired => 3,
    }
}

pub(crate) fn change_of(number: i16) -> Result<ChangeKind, StorageError> {
    match number {
        0 => Ok(ChangeKind::Registered),
        1 => Ok(ChangeKind::Updated),
        2 => Ok(ChangeKind::Withdrawn),
        3 => Ok(ChangeKind::Expired),
        other => Err(damaged(&format!("invalid stored change type {other}"))),
    }
}

/// Parses a stored name.
pub(crate) fn name_of(text: Option<&str>) -> Result<Option<Name>, StorageError> {
    let name = text.map(str::parse).transpose();
    name.map_err(|e| damaged(&format!("a stored name is invalid: {e}")))
}
