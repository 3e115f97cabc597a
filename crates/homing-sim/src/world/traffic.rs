//! Counters summed over all nodes of a world.

use std::ops::AddAssign;

use homing_dht::Class;

/// Per-message overhead: IP and UDP headers (28), QUIC header, tag and acknowledgements (52).
const OVERHEAD_BYTES: usize = 80;
/// What both sides of a new link send before its first request: the QUIC handshake, iroh's path check
/// and two `Hello`s. This and the next are from a packet capture; `bench forecast` checks them.
pub(crate) const LINK_BYTES: f64 = 11_000.0;
/// What both sides send to keep a link open.
pub(crate) const KEEP_ALIVE_BYTES_PER_SECOND: f64 = 50.0;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) messages: u64,
    pub(crate) maintenance_bytes: u64,
    /// Maintenance bytes for each kind of message, as numbered by the model.
    pub(crate) by_kind: [u64; 7],
    pub(crate) command_bytes: u64,
    /// What opening and keeping links costs for maintenance and for commands, beyond the messages.
    pub(crate) maintenance_link_bytes: u64,
    pub(crate) command_link_bytes: u64,
    /// Messages dropped at full uplinks.
    pub(crate) dropped: u64,
    pub(crate) joins: u64,
    pub(crate) leaves: u64,
    pub(crate) node_seconds: f64,
}

impl Traffic {
    /// Counts a message of `length` bytes and returns its size with the overhead.
    pub(crate) fn count_message(
        &mut self,
        class: Class,
        kind: Option<usize>,
        length: usize,
    ) -> u64 {
        let bytes = (OVERHEAD_BYTES + length) as u64;
        self.messages += 1;
        match class {
            Class::Maintenance => self.maintenance_bytes += bytes,
            Class::Command => self.command_bytes += bytes,
        }
        if let (Class::Maintenance, Some(kind)) = (class, kind) {
            self.by_kind[kind] += bytes;
        }
        bytes
    }

    pub(crate) fn count_link(&mut self, class: Class, bytes: u64) {
        match class {
            Class::Maintenance => self.maintenance_link_bytes += bytes,
            Class::Command => self.command_link_bytes += bytes,
        }
    }

    /// Returns what a daemon sends for maintenance, with its links and the one that it keeps to its seed.
    pub(crate) fn upkeep_per_node_second(&self) -> f64 {
        let counted = self.maintenance_bytes + self.maintenance_link_bytes;
        self.per_node_second(counted) + KEEP_ALIVE_BYTES_PER_SECOND
    }

    /// Returns the same for lookups and stores.
    pub(crate) fn commands_per_node_second(&self) -> f64 {
        self.per_node_second(self.command_bytes + self.command_link_bytes)
    }

    pub(crate) fn per_node_second(&self, count: u64) -> f64 {
        count as f64 / self.node_seconds.max(1.0)
    }

    pub(crate) fn bytes_per_node_second(&self) -> f64 {
        self.upkeep_per_node_second() + self.commands_per_node_second()
    }
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.maintenance_bytes += other.maintenance_bytes;
        self.by_kind = std::array::from_fn(|kind| self.by_kind[kind] + other.by_kind[kind]);
        self.command_bytes += other.command_bytes;
        self.maintenance_link_bytes += other.maintenance_link_bytes;
        self.command_link_bytes += other.command_link_bytes;
        self.dropped += other.dropped;
        self.joins += other.joins;
        self.leaves += other.leaves;
        self.node_seconds += other.node_seconds;
    }
}
