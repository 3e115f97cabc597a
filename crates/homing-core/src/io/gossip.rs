//! Settings and views of gossip as plain data; the protocol is in [`crate::gossip`].

use std::time::Duration;

use homing_base::Wall;

/// How this agent takes part in gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipSettings {
    /// The interval of anti-entropy rounds with a random peer while nothing changes.
    pub round: Duration,
}

/// The state of this agent's gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipView {
    /// Records held.
    pub entries: usize,
    /// Their total size in bytes.
    pub entry_bytes: usize,
    /// The ID prefix length that a record must share with this node to be kept; zero keeps all.
    pub depth: u8,
    /// Peers that gossip with us.
    pub peers: usize,
    /// Peers that are sent new records in full instead of announcements.
    pub eager: usize,
    /// The time a record was last received or published in this run.
    pub changed: Option<Wall>,
    /// Counters since the start of this run.
    pub stats: GossipStats,
}

/// Monotonic counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipStats {
    /// Values accepted from peers.
    pub accepted: u64,
    /// Values pushed, counted once per peer.
    pub pushed: u64,
    /// Unacknowledged values that were resent.
    pub resent: u64,
    /// Duplicate values received.
    pub duplicates: u64,
    /// Values older than what is known.
    pub stale: u64,
    /// Values with an invalid signature.
    pub forged: u64,
    /// Values expired or from the future.
    pub untimely: u64,
    /// Messages and values dropped because of a budget.
    pub shed: u64,
    /// Reconciliations started.
    pub rounds: u64,
    /// Reconciliations started by the timer.
    pub timed_rounds: u64,
    /// Reconciliations that found a difference.
    pub differences: u64,
    /// Lazy links made eager.
    pub grafts: u64,
    /// Eager links made lazy by us.
    pub prunes: u64,
    /// Values dropped because of the horizon.
    pub behind: u64,
    /// Messages ignored from muted peers.
    pub muted: u64,
}
