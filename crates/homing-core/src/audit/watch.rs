//! Remembers recent checkpoints of other logs. Two of the same size with different roots prove a
//! fork.
//!
//! Only verified checkpoints are stored, and only in memory. A log that never shows its witnesses
//! the same size evades this check, although each witness still sees a consistent history.

use std::collections::{BTreeMap, VecDeque};

use homing_types::{Generation, NodeId};

use super::checkpoint::Checkpoint;
use super::epoch_of;
use super::limits::{HEADS_SEEN_MAX, LOGS_PER_OWNER_MAX, LOGS_WITNESSED_MAX};
use super::message::Fork;

/// A log and its latest checkpoints, ordered by size.
#[derive(Debug)]
struct WatchedLog {
    owner: NodeId,
    epoch: Generation,
    delegation: Vec<u8>,
    heads: VecDeque<(Checkpoint, String)>,
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    logs: BTreeMap<String, WatchedLog>,
}

impl Watch {
    /// Remembers a checkpoint and returns the fork that it proves, if any.
    pub(super) fn see(
        &mut self,
        owner: NodeId,
        delegation: &[u8],
        head: &Checkpoint,
        note: &str,
    ) -> Option<Fork> {
        // Only an owner's latest epoch is watched, so that a thief's logs take no room.
        let epoch = epoch_of(delegation);
        if self.logs.get(&head.origin).is_none_or(|log| log.epoch != epoch) {
            if self.logs.values().any(|log| log.owner == owner && log.epoch > epoch) {
                return None;
            }
            self.logs.retain(|_, log| log.owner != owner || log.epoch == epoch);
        }

        if !self.logs.contains_key(&head.origin) && !self.has_room(owner) {
            return None;
        }
        let fresh =
            || WatchedLog { owner, epoch, delegation: delegation.to_vec(), heads: VecDeque::new() };
        let log = self.logs.entry(head.origin.clone()).or_insert_with(fresh);

        if let Some((known, first)) = log.heads.iter().find(|(known, _)| known.size == head.size) {
            let (first, second) = (first.clone(), note.to_owned());
            let fork = Fork { delegation: log.delegation.clone(), first, second };
            return (known.root != head.root).then_some(fork);
        }

        let at = log.heads.partition_point(|(known, _)| known.size < head.size);
        log.heads.insert(at, (head.clone(), note.to_owned()));
        if log.heads.len() > HEADS_SEEN_MAX {
            log.heads.pop_front();
        }
        None
    }

    /// Makes room for a newer log of the same owner.
    pub(super) fn forget(&mut self, origin: &str) {
        self.logs.remove(origin);
    }

    fn has_room(&self, owner: NodeId) -> bool {
        let same = self.logs.values().filter(|log| log.owner == owner).count();
        self.logs.len() < LOGS_WITNESSED_MAX && same < LOGS_PER_OWNER_MAX
    }

    /// Returns whether there is room for logs of unknown owners, which may use half of the table.
    pub(super) fn has_spare_room(&self) -> bool {
        self.logs.len() < LOGS_WITNESSED_MAX / 2
    }
}
