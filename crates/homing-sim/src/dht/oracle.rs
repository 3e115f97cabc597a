//! The true membership of the network, which simulated nodes cannot see.

use homing_dht::contact::id_prefix;
use homing_dht::table::descend;
use homing_types::NodeId;

/// All live nodes, sorted by ID.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    keys: Vec<u64>,
    handles: Vec<u32>,
}

impl Oracle {
    /// Returns the number of live nodes.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns whether there are no live nodes.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the node handles in ID order.
    pub(crate) fn handles(&self) -> &[u32] {
        &self.handles
    }

    /// Adds a node.
    pub(crate) fn add(&mut self, id: &NodeId, handle: u32) {
        let key = id_prefix(id);
        let at = self.keys.partition_point(|k| *k < key);
        self.keys.insert(at, key);
        self.handles.insert(at, handle);
    }

    /// Removes a node.
    pub(crate) fn remove(&mut self, id: &NodeId, handle: u32) {
        let key = id_prefix(id);
        let start = self.keys.partition_point(|k| *k < key);
        if let Some(at) = (start..self.keys.len()).find(|i| self.handles[*i] == handle) {
            self.keys.remove(at);
            self.handles.remove(at);
        }
    }

    /// Returns the `n` nodes closest to `target`, excluding `except`.
    pub(crate) fn closest(&self, target: &NodeId, n: usize, except: Option<u32>) -> Vec<u32> {
        let mut found = Vec::with_capacity(n);
        descend(&self.keys, 0..self.keys.len(), id_prefix(target), &mut |i| {
            if Some(self.handles[i]) != except {
                found.push(self.handles[i]);
            }
            found.len() < n
        });
        found
    }

    /// Returns the `n` successors of `id` on the ring.
    pub(crate) fn after(&self, id: &NodeId, n: usize) -> Vec<u32> {
        let start = self.keys.partition_point(|k| *k <= id_prefix(id));
        let others = self.handles.len().saturating_sub(1);
        let ring = self.handles[start..].iter().chain(&self.handles[..start]);
        ring.take(n.min(others)).copied().collect()
    }
}
