//! Host clocks with drift and skew. Agents see only their host's clocks.

use homing_types::{Mono, Now, Wall};

/// The true wall-clock time at the start: 2026-11-21T03:00:00Z.
pub(super) const EPOCH: Wall = Wall(1_795_230_000_000);

/// Formats a simulated time as seconds with microseconds: `12.345678s`.
pub(super) fn timestamp(at: Mono) -> String {
    format!("{}.{:06}s", at.0 / 1_000_000, at.0 % 1_000_000)
}

/// The two clocks of one host.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostClock {
    /// Wall clock minus true time.
    pub skew_ms: i64,
    /// The rate error of both clocks, in parts per million.
    pub drift_ppm: i64,
}

impl HostClock {
    /// Reads both clocks at simulated time `at`.
    #[must_use]
    pub fn now(&self, at: Mono) -> Now {
        let local = self.local(at);
        let wall = i64::try_from(EPOCH.0 + local / 1_000).expect("a date fits") + self.skew_ms;
        Now { mono: Mono(local), wall: Wall(u64::try_from(wall).unwrap_or(0)) }
    }

    /// Returns the first world time at which the monotonic clock shows `mono` or more.
    pub(crate) fn when(&self, mono: Mono) -> Mono {
        if mono.0 >= 1 << 60 {
            return Mono::MAX;
        }
        let rate = self.rate();
        let at = (u128::from(mono.0) * 1_000_000).div_ceil(rate);
        Mono(u64::try_from(at).expect("a deadline fits"))
    }

    fn local(&self, at: Mono) -> u64 {
        u64::try_from(u128::from(at.0) * self.rate() / 1_000_000).expect("world time fits")
    }

    /// The clock's rate, in microseconds per true second.
    fn rate(&self) -> u128 {
        u128::try_from(1_000_000 + self.drift_ppm).expect("drift is small")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_reached_at_the_world_time_that_when_gives() {
        for drift_ppm in [-200, -1, 0, 3, 200] {
            let clock = HostClock { skew_ms: -3_600_000, drift_ppm };
            for mono in [0, 1, 999_999, 1_000_001, 86_400_000_000] {
                let at = clock.when(Mono(mono));
                assert!(clock.now(at).mono.0 >= mono);
                assert!(at.0 == 0 || clock.now(Mono(at.0 - 1)).mono.0 < mono);
            }
        }
    }

    #[test]
    fn skew_moves_the_wall_clock_only() {
        let wrong = HostClock { skew_ms: 3_600_000, ..HostClock::default() };
        let right = HostClock::default();
        let at = Mono(5_000_000);
        assert_eq!(wrong.now(at).mono, right.now(at).mono);
        assert_eq!(wrong.now(at).wall.0 - right.now(at).wall.0, 3_600_000);
    }
}
