//! Per-peer quotas, so that one peer cannot take every slot. The caller enforces the total.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_types::NodeId;
use parking_lot::Mutex;

/// The number of slots that each peer holds.
#[derive(Debug)]
pub struct Shares {
    each: usize,
    held: Mutex<BTreeMap<NodeId, usize>>,
}

/// One slot, released on drop.
#[derive(Debug)]
pub struct Share {
    shares: Arc<Shares>,
    peer: NodeId,
}

impl Shares {
    /// Creates a quota of `each` slots per peer.
    #[must_use]
    pub fn of(each: usize) -> Arc<Self> {
        Arc::new(Self { each, held: Mutex::default() })
    }

    /// Takes a slot, or returns `None` if `peer` has reached its quota.
    #[must_use]
    pub fn take(self: &Arc<Self>, peer: NodeId) -> Option<Share> {
        let mut held = self.held();
        let count = held.get(&peer).copied().unwrap_or(0);
        if count >= self.each {
            return None;
        }
        held.insert(peer, count + 1);
        drop(held);
        Some(Share { shares: self.clone(), peer })
    }

    fn held(&self) -> parking_lot::MutexGuard<'_, BTreeMap<NodeId, usize>> {
        self.held.lock()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut held = self.shares.held();
        let left = held.get(&self.peer).map_or(0, |count| count - 1);
        match left {
            0 => held.remove(&self.peer),
            left => held.insert(self.peer, left),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_peer_cannot_take_every_slot() {
        let (greedy, other) = (NodeId([1; 32]), NodeId([2; 32]));
        let shares = Shares::of(2);
        let held: Vec<_> = (0..5).filter_map(|_| shares.take(greedy)).collect();
        assert_eq!(held.len(), 2);
        assert!(shares.take(other).is_some());
        drop(held);
        assert!(shares.take(greedy).is_some());
        assert!(shares.held().is_empty(), "nothing is kept about whoever holds nothing");
    }
}
