//! Gossip statistics of one node.
//!
//! With `gossip.enabled = false`, `enabled` is false and every counter is zero.

use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The response to `GET /v1/gossip/stats`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GossipStats {
    /// The schema tag, `homing.gossip_stats/v1`.
    pub schema: Schema<GossipStats>,
    /// Whether gossip is enabled.
    pub enabled: bool,
    /// The number of current gossip peers.
    pub peers: u64,
    /// Peers to which new records are pushed; the others only get announcements.
    pub peers_eager: u64,
    /// Records held.
    pub entries: u64,
    /// The total size of the stored records.
    pub entries_bytes: u64,
    /// The prefix length that IDs must share with this node's to stay in a full table; 0 keeps all.
    pub depth_bits: u32,
    /// When a record was last received or published since the daemon started.
    pub changed: Option<Stamp>,
    /// Record counters since the daemon started.
    pub records: GossipRecords,
    /// Reconciliation counters since the daemon started.
    pub reconciliations: GossipReconciliations,
    /// Message and byte counters since the daemon started.
    pub traffic: GossipTraffic,
}

/// Counters of records sent and received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GossipRecords {
    /// Records pushed, counted once per peer.
    pub pushed: u64,
    /// Records resent because a peer did not acknowledge them.
    pub resent: u64,
    /// New records that were received and verified.
    pub heard: u64,
    /// Records received more than once.
    pub duplicates: u64,
    /// Records older than the stored version.
    pub stale: u64,
    /// Records with an invalid signature.
    pub forged: u64,
    /// Records that were expired or dated in the future.
    pub untimely: u64,
    /// Records dropped because the table was full.
    pub dropped: u64,
}

/// Counters of set reconciliations with peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GossipReconciliations {
    /// Reconciliations started by this node.
    pub begun: u64,
    /// Reconciliations started by the timer rather than by a new link.
    pub timed: u64,
    /// Reconciliations that found a difference.
    pub differences: u64,
}

/// Counters of gossip traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GossipTraffic {
    /// Messages received.
    pub received_messages: u64,
    /// Messages sent.
    pub sent_messages: u64,
    /// Bytes received, as encoded.
    pub received_bytes: u64,
    /// Bytes sent, as encoded.
    pub sent_bytes: u64,
    /// Messages and records dropped because they were malformed or exceeded a rate limit.
    pub shed: u64,
    /// Messages from peers that are not gossip partners or have sent forged records.
    pub ignored: u64,
}

described! {
    GossipStats => "homing.gossip_stats/v1",
}
