//! Packet counters of the TUN interface.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The reason a packet was dropped, as shown in metrics and `homing status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drop {
    /// Outbound: not IPv6, not from our address, or not to an agent (such as multicast).
    NotOurs,
    /// Either direction: the daemon's own UDP traffic, which must not be tunnelled.
    Carrier,
    /// Outbound: the destination is not trusted or does not allow `tun`.
    NotTrusted,
    /// Outbound: the peer is unreachable.
    Unreachable,
    /// Outbound: the peer's queue is full.
    QueueFull,
    /// Outbound: too large for the path.
    TooLarge,
    /// Inbound: not a valid IPv6 packet.
    Malformed,
    /// Inbound: the source is not the peer's address.
    Spoofed,
    /// Inbound: the destination is not this agent.
    Misdirected,
    /// Inbound: writing to the device failed.
    Device,
}

const WORDS: [(Drop, &str); 10] = [
    (Drop::NotOurs, "not_ours"),
    (Drop::Carrier, "carrier"),
    (Drop::NotTrusted, "not_trusted"),
    (Drop::Unreachable, "unreachable"),
    (Drop::QueueFull, "queue_full"),
    (Drop::TooLarge, "too_large"),
    (Drop::Malformed, "malformed"),
    (Drop::Spoofed, "spoofed"),
    (Drop::Misdirected, "misdirected"),
    (Drop::Device, "device"),
];

/// The counters for one direction.
#[derive(Debug, Default)]
pub struct DirectionCounts {
    packets: AtomicU64,
    bytes: AtomicU64,
}

impl DirectionCounts {
    pub(super) fn add(&self, packets: usize, bytes: usize) {
        self.packets.fetch_add(packets as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the packet and byte counts.
    pub fn read(&self) -> (u64, u64) {
        (self.packets.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }
}

/// Counters of the packets that the TUN device has carried or dropped.
#[derive(Debug, Default)]
pub struct Counts {
    /// The traffic from this host to peers.
    pub sent: DirectionCounts,
    /// The traffic from peers to this host.
    pub received: DirectionCounts,
    dropped: [AtomicU64; WORDS.len()],
}

impl Counts {
    pub(super) fn dropped(&self, why: Drop, packets: usize) {
        self.dropped[why as usize].fetch_add(packets as u64, Ordering::Relaxed);
    }

    /// Returns the drop count for every reason.
    pub fn drops(&self) -> BTreeMap<&'static str, u64> {
        let count = |why: Drop| self.dropped[why as usize].load(Ordering::Relaxed);
        WORDS.iter().map(|(why, word)| (*word, count(*why))).collect()
    }
}
