//! Counters summed over all nodes of a world.

use std::ops::AddAssign;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) events: u64,
    pub(crate) messages: u64,
    pub(crate) maintenance_bytes: u64,
    /// Maintenance bytes for each of [`homing_core::dht::Body::KINDS`].
    pub(crate) by_kind: [u64; 7],
    pub(crate) command_bytes: u64,
    /// Messages dropped at full uplinks.
    pub(crate) dropped: u64,
    pub(crate) joins: u64,
    pub(crate) leaves: u64,
    pub(crate) node_seconds: f64,
}

impl Traffic {
    pub(crate) fn per_node_second(&self, count: u64) -> f64 {
        count as f64 / self.node_seconds.max(1.0)
    }

    pub(crate) fn bytes_per_node_second(&self) -> f64 {
        self.per_node_second(self.maintenance_bytes + self.command_bytes)
    }
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.events += other.events;
        self.messages += other.messages;
        self.maintenance_bytes += other.maintenance_bytes;
        self.by_kind.iter_mut().zip(other.by_kind).for_each(|(sum, bytes)| *sum += bytes);
        self.command_bytes += other.command_bytes;
        self.dropped += other.dropped;
        self.joins += other.joins;
        self.leaves += other.leaves;
        self.node_seconds += other.node_seconds;
    }
}
