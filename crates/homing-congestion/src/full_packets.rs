//! Notices that a path loses its full packets while smaller ones pass.
//!
//! QUIC makes its packets smaller only after four separate bursts of loss. A sender with a backlog
//! needs a timeout for each, and those grow because acknowledgements travel in full packets too.

/// By how much a full packet may fall short of the path's packet size.
const SLACK_BYTES: u64 = 50;
/// The losses in a row that chance rarely explains.
const LOST_MIN: u32 = 3;

/// What has become of the packets of one size. Packets are known by their rising numbers.
#[derive(Debug, Default)]
pub(crate) struct FullPackets {
    mtu: u64,
    newest_sent: u64,
    newest_delivered: u64,
    /// The same among packets of any size.
    newest_answered: u64,
    /// How many have been lost after the newest delivered one.
    lost: u32,
}

impl FullPackets {
    pub(crate) fn new(mtu: u16) -> Self {
        Self { mtu: mtu.into(), ..Self::default() }
    }

    pub(crate) fn on_sent(&mut self, bytes: u64, number: u64) {
        if self.is_full(bytes) {
            self.newest_sent = number;
        }
    }

    pub(crate) fn on_delivered(&mut self, bytes: u64, number: u64) {
        self.newest_answered = self.newest_answered.max(number);
        if self.is_full(bytes) {
            self.newest_delivered = self.newest_delivered.max(number);
            self.lost = 0;
        }
    }

    pub(crate) fn on_lost(&mut self, bytes: u64, number: u64) {
        if self.is_full(bytes) && number > self.newest_delivered {
            self.lost = self.lost.saturating_add(1);
        }
    }

    /// Returns whether the latest ones were all lost.
    pub(crate) fn are_lost(&self) -> bool {
        self.lost >= LOST_MIN
    }

    /// Returns whether one is on its way, which can clear the path of suspicion.
    pub(crate) fn are_in_flight(&self) -> bool {
        self.newest_sent > self.newest_answered
    }

    /// A larger packet probes the packet size, or was sent before that fell.
    fn is_full(&self, bytes: u64) -> bool {
        bytes <= self.mtu && bytes + SLACK_BYTES >= self.mtu
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_packet_makes_up_for_lost_ones() {
        let mut packets = after_burst(1_452, 1_200);
        assert!(packets.are_lost() && !packets.are_in_flight());
        packets.on_sent(1_452, 10);
        assert!(packets.are_lost() && packets.are_in_flight());
        packets.on_delivered(1_452, 10);
        assert!(!packets.are_lost());
    }

    #[test]
    fn other_losses_do_not_count() {
        for (lost, delivered) in [(1_452, 1_452), (300, 1_200), (1_500, 1_200)] {
            assert!(!after_burst(lost, delivered).are_lost());
        }
    }

    /// Loses five packets, which a sixth reveals.
    fn after_burst(lost_bytes: u64, delivered_bytes: u64) -> FullPackets {
        let mut packets = FullPackets::new(1_452);
        packets.on_delivered(delivered_bytes, 6);
        for number in 1..=5 {
            packets.on_lost(lost_bytes, number);
        }
        packets
    }
}
