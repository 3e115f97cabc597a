//! Decides when a stream on QUIC is busy enough to ask for a lane. It does no I/O.

use homing_types::Mono;

use super::limits::{BUSY_BYTES, BUSY_OPERATIONS, BUSY_OPERATIONS_TIME};

/// Why a stream asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// It carries many bytes, or small messages in quick succession.
    High,
    /// It carries a few small messages a second, for which a lane only beats a relay.
    Low,
}

/// A stream's traffic since it last asked.
#[derive(Debug, Default)]
pub(super) struct Usage {
    bytes: u64,
    operations: u32,
    began: Mono,
}

impl Usage {
    /// Counts one read or write, and returns whether it is time to ask.
    pub(super) fn add(&mut self, bytes: usize, now: impl FnOnce() -> Mono) -> Option<Demand> {
        self.bytes += bytes as u64;
        self.operations += 1;
        let demand = if self.bytes >= BUSY_BYTES {
            Demand::High
        } else if self.operations == 1 {
            self.began = now();
            return None;
        } else if !self.operations.is_multiple_of(BUSY_OPERATIONS) {
            return None;
        } else {
            let now = now();
            if now.since(std::mem::replace(&mut self.began, now)) > BUSY_OPERATIONS_TIME {
                // The bytes go on adding up, so a transfer on a throttled path gets its lane too.
                return Some(Demand::Low);
            }
            Demand::High
        };
        *self = Self::default();
        Some(demand)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bulk_or_a_rapid_exchange_is_a_high_demand() {
        let demands = |bytes, operations: u64, per_second: u64| {
            let mut usage = Usage::default();
            let at = |number| move || Mono(number * 1_000_000 / per_second);
            (0..operations).filter_map(|number| usage.add(bytes, at(number))).collect::<Vec<_>>()
        };
        assert_eq!(demands(200, 63, 1_000), []);
        assert_eq!(demands(200, 64, 1_000), [Demand::High]);
        assert_eq!(demands(200, 128, 40), [Demand::Low; 2]);
        assert_eq!(demands(5_000, 105, 10), [Demand::Low, Demand::High]);
        assert_eq!(demands(1 << 20, 1, 1), [Demand::High]);
    }
}
