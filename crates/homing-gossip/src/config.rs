//! Gossip settings.

use std::time::Duration;

use super::limits::{
    ENTRIES_PRIVATE_MAX, ENTRIES_PUBLIC_MAX, ENTRY_BYTES_PRIVATE_MAX, ENTRY_BYTES_PUBLIC_MAX,
    ROUND, ROUND_FAST,
};

/// How this agent takes part in gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipSettings {
    /// The interval of anti-entropy rounds with a random peer while nothing changes.
    pub round: Duration,
}

/// Size limits for the record table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The maximum number of entries.
    pub entries: usize,
    /// The maximum total size of the signed records.
    pub bytes: usize,
}

impl Capacity {
    /// The limits for a private node.
    pub const PRIVATE: Self = Self { entries: ENTRIES_PRIVATE_MAX, bytes: ENTRY_BYTES_PRIVATE_MAX };
    /// The limits for a public node.
    pub const PUBLIC: Self = Self { entries: ENTRIES_PUBLIC_MAX, bytes: ENTRY_BYTES_PUBLIC_MAX };
}

/// The settings of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// Size limits for the record table.
    pub capacity: Capacity,
    /// The reconciliation interval when idle.
    pub round: Duration,
    /// The reconciliation interval after a difference was found.
    pub round_fast: Duration,
}

impl Config {
    /// Returns the defaults for a public or private node.
    #[must_use]
    pub fn of(public: bool) -> Self {
        let capacity = if public { Capacity::PUBLIC } else { Capacity::PRIVATE };
        Self { capacity, round: ROUND, round_fast: ROUND_FAST }
    }
}

impl Default for GossipSettings {
    fn default() -> Self {
        Self { round: ROUND }
    }
}
