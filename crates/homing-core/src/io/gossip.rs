//! Views of gossip as plain data; the protocol is in [`homing_gossip`].

use homing_types::Wall;

use super::GossipStats;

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
