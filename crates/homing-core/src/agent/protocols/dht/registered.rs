//! Stores the records that a registry has accepted in the DHT, a few at a time.
//!
//! The DHT's values are in memory, so a registry that restarts stores them all again.

use std::collections::BTreeMap;

use homing_types::{NodeId, Record};

use super::{DhtState, Purpose, puts};
use crate::agent::context::Context;
use crate::agent::dialer;

/// The stores that run at once. The DHT refuses lookups beyond its limit, and calls need some too.
const RUNNING_MAX: usize = 16;

/// The registered records that have yet to be stored.
#[derive(Debug, Default)]
pub(super) struct RegisteredRecords {
    /// The newest of each identity.
    waiting: BTreeMap<NodeId, Record>,
    running: usize,
}

impl RegisteredRecords {
    pub(super) fn push(&mut self, record: Record) {
        self.waiting.insert(record.node_id(), record);
    }

    pub(super) fn on_stored(&mut self) {
        self.running = self.running.saturating_sub(1);
    }
}

impl Context<'_, DhtState> {
    /// Starts to store the next record, and returns whether there was one and room for it.
    pub(super) fn put_registered_record(&mut self) -> bool {
        if super::node(self).is_none_or(|node| node.registered.waiting.is_empty()) {
            return false;
        }
        let awaits_seed = dialer::is_joining(self);
        let Some(node) = self.node_mut() else { return false };

        // Before the join, this node would take itself for the closest to every key, or store nothing.
        let is_early =
            !node.is_joined() && (awaits_seed || node.bootstrap.under_way || !node.serving);
        if is_early || node.registered.running >= RUNNING_MAX {
            return false;
        }

        let Some((_, record)) = node.registered.waiting.pop_first() else { return false };
        for put in puts(&record, false) {
            node.registered.running += 1;
            node.start(Purpose::PutRegistered, put);
        }
        true
    }
}
