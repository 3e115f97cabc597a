//! Simulated time, and host clocks with drift and skew. Agents see only their host's clocks.

use std::fmt;
use std::time::Duration;

use homing_base::{Mono, Now, Wall};

/// The true wall-clock time at the start: 2026-11-21T03:00:00Z.
pub const EPOCH_MS: u64 = 1_795_230_000_000;

/// True simulated time, in microseconds since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorldTime(pub u64);

impl WorldTime {
    /// Adds a duration.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0 + u64::try_from(duration.as_micros()).unwrap_or(u64::MAX / 2))
    }

    /// Returns the time since `earlier`, or zero if it is in the future.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// Seconds with microseconds: `12.345678s`.
impl fmt::Display for WorldTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// The two clocks of one host.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostClock {
    /// Wall clock minus true time.
    pub skew_ms: i64,
    /// The rate error of both clocks, in parts per million.
    pub drift_ppm: i64,
    /// When the wall clock was last changed. The agent is not notified.
    pub set_at: WorldTime,
}

impl HostClock {
    /// Reads both clocks at simulated time `at`.
    #[must_use]
    pub fn now(&self, at: WorldTime) -> Now {
        let local = self.local(at);
        let wall = i64::try_from(EPOCH_MS + local / 1_000).expect("a date fits") + self.skew_ms;
        Now { mono: Mono(local), wall: Wall(u64::try_from(wall).unwrap_or(0)) }
    }

    /// Returns the first world time at which the monotonic clock shows `mono` or more.
    #[must_use]
    pub fn when(&self, mono: Mono) -> WorldTime {
        if mono.0 >= 1 << 60 {
            return WorldTime(u64::MAX);
        }
        let rate = self.rate();
        let at = (u128::from(mono.0) * 1_000_000).div_ceil(rate);
        WorldTime(u64::try_from(at).expect("a deadline fits"))
    }

    fn local(&self, at: WorldTime) -> u64 {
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
            let clock = HostClock { skew_ms: -3_600_000, drift_ppm, ..HostClock::default() };
            for mono in [0, 1, 999_999, 1_000_001, 86_400_000_000] {
                let at = clock.when(Mono(mono));
                assert!(clock.now(at).mono.0 >= mono);
                assert!(at.0 == 0 || clock.now(WorldTime(at.0 - 1)).mono.0 < mono);
            }
        }
    }

    #[test]
    fn skew_moves_the_wall_clock_only() {
        let wrong = HostClock { skew_ms: 3_600_000, ..HostClock::default() };
        let right = HostClock::default();
        let at = WorldTime(5_000_000);
        assert_eq!(wrong.now(at).mono, right.now(at).mono);
        assert_eq!(wrong.now(at).wall.0 - right.now(at).wall.0, 3_600_000);
    }
}
