//! Token buckets per peer, in constant memory.
//!
//! Peers hash into [`RATED_PEERS`] rows. A row belongs to one peer until it has refilled; a peer that
//! finds its row taken shares it, so a flood can slow down some strangers but never grow the table.

use homing_types::rate::Bucket;
use homing_types::{Mono, NodeId};

use super::contact::id_prefix;
use super::limits::{QUESTIONS, RATED_PEERS, STORES, VERIFIES};

/// `peer` is zero in an unused row.
#[derive(Clone, Copy, Debug)]
struct Row {
    peer: u64,
    questions: Bucket,
    stores: Bucket,
}

/// Rate limits for recent peers and for signature checks overall.
#[derive(Clone, Debug)]
pub struct Rates {
    rows: Vec<Row>,
    salt: u64,
    verifies: Bucket,
}

impl Rates {
    /// Creates full buckets. `salt` prevents peers from choosing hash collisions.
    #[must_use]
    pub fn new(salt: u64, now: Mono) -> Self {
        Self { rows: Vec::new(), salt, verifies: VERIFIES.bucket(now) }
    }

    /// Takes a query token for `peer`, if one is available.
    pub fn question(&mut self, peer: &NodeId, now: Mono) -> bool {
        self.row(peer, now).questions.take(now)
    }

    /// Returns whether `peer` may store another value now.
    pub fn store(&mut self, peer: &NodeId, now: Mono) -> bool {
        self.row(peer, now).stores.take(now)
    }

    /// Returns whether another signature may be checked now.
    pub fn verify(&mut self, now: Mono) -> bool {
        self.verifies.take(now)
    }

    fn row(&mut self, peer: &NodeId, now: Mono) -> &mut Row {
        let peer = id_prefix(peer);
        let fresh = Row { peer, questions: QUESTIONS.bucket(now), stores: STORES.bucket(now) };
        if self.rows.is_empty() {
            self.rows = vec![Row { peer: 0, ..fresh }; RATED_PEERS];
        }
        let mixed = (peer ^ self.salt).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let row = &mut self.rows[usize::try_from(mixed).unwrap_or(0) & (RATED_PEERS - 1)];
        if row.peer != peer && row.questions.is_full(now) && row.stores.is_full(now) {
            *row = fresh;
        }
        row
    }
}
