//! Delays that grow with each failure. The caller keeps the state, and adds any jitter.

use std::time::Duration;

/// A series of delays, each twice as long as the one before, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// The longest delay, which also limits the first.
    pub max: Duration,
    factor: u32,
}

impl Backoff {
    /// Creates a series that doubles from `first` to `max`.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, factor: 2 }
    }

    /// Creates a series from milliseconds.
    #[must_use]
    pub const fn from_millis(first: u64, max: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(max))
    }

    /// Creates a series from seconds.
    #[must_use]
    pub const fn from_secs(first: u64, max: u64) -> Self {
        Self::new(Duration::from_secs(first), Duration::from_secs(max))
    }

    /// Creates a series for a caller that limits the number of attempts instead.
    #[must_use]
    pub const fn unlimited(first: Duration) -> Self {
        Self::new(first, Duration::MAX)
    }

    /// Makes the delays grow by `factor` instead of doubling.
    #[must_use]
    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// Returns the delay that follows `earlier` delays.
    #[must_use]
    pub fn nth(self, earlier: u32) -> Duration {
        self.first.saturating_mul(self.factor.saturating_pow(earlier)).min(self.max)
    }

    /// Returns the delay that follows `last`. Zero is followed by the first.
    #[must_use]
    pub fn after(self, last: Duration) -> Duration {
        last.saturating_mul(self.factor).max(self.first).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn delays_grow_by_the_factor_and_stay_at_the_limit(
            first in 1..60_000_u64,
            max in prop_oneof![1..60_000_u64, 1..86_400_000_u64],
            factor in 2..=4_u32,
        ) {
            let backoff = Backoff::from_millis(first, max).with_factor(factor);
            let mut delay = Duration::ZERO;
            for earlier in 0..50 {
                let exact = u128::from(first) * u128::from(factor).pow(earlier);
                delay = backoff.after(delay);
                prop_assert_eq!(delay.as_millis(), exact.min(max.into()));
                prop_assert_eq!(backoff.nth(earlier), delay);
            }
            prop_assert_eq!(backoff.nth(u32::MAX), backoff.max);
            prop_assert_eq!(backoff.after(Duration::MAX), backoff.max);
        }
    }
}
