//! Seeded randomness for simulations. [`Random`] uses ChaCha8 and integer arithmetic, so a seed
//! gives the same result on every machine.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// A seeded generator.
#[derive(Clone, Debug)]
pub struct Random(ChaCha8Rng);

impl Random {
    /// Creates a generator from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    /// Returns a number below `n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: u64) -> u64 {
        if n == 0 { 0 } else { self.0.next_u64() % n }
    }

    /// Returns an index into a non-empty collection of length `len`.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index fits")
    }

    /// Returns `true` with a probability given in thousandths.
    pub fn chance(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.below(1_000) < u64::from(per_mille)
    }

    /// Picks an element of a non-empty slice.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    /// Returns a duration in `low..high`, in whole microseconds.
    pub fn between(&mut self, low: Duration, high: Duration) -> Duration {
        let span = u64::try_from(high.saturating_sub(low).as_micros()).unwrap_or(u64::MAX);
        low + Duration::from_micros(self.below(span))
    }

    /// Returns 32 random bytes.
    pub fn bytes(&mut self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.0.fill_bytes(&mut bytes);
        bytes
    }

    /// Returns a random `u64`.
    pub fn number(&mut self) -> u64 {
        self.0.next_u64()
    }
}

/// Returns a uniformly distributed number in `0.0..1.0`.
pub(crate) fn unit(rng: &mut impl Rng) -> f64 {
    f64::from(rng.next_u32()) / (f64::from(u32::MAX) + 1.0)
}

/// Picks an index in proportion to its weight. Uses no randomness if only the first is possible.
pub(crate) fn weighted_index(weights: &[f64], rng: &mut impl Rng) -> usize {
    if weights.iter().skip(1).all(|weight| *weight == 0.0) {
        return 0;
    }
    let mut rest = unit(rng) * weights.iter().sum::<f64>();
    let index = weights.iter().position(|weight| {
        rest -= weight;
        rest < 0.0
    });
    index.unwrap_or(weights.len() - 1)
}
