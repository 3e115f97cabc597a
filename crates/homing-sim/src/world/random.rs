//! Seeded randomness for simulations. [`Random`] uses ChaCha8 and integer arithmetic, so a seed
//! gives the same result on every machine.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// A seeded generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(ChaCha8Rng);

impl Default for Random {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(crate) fn from_bytes(seed: [u8; 32]) -> Self {
        Self(ChaCha8Rng::from_seed(seed))
    }

    /// Returns a number below `n`, or 0 if `n` is 0.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        if n == 0 { 0 } else { self.0.next_u64() % n }
    }

    /// Returns an index into a non-empty collection of length `len`.
    pub(crate) fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index fits")
    }

    /// Returns `true` with a probability given in thousandths.
    pub(crate) fn chance(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.below(1_000) < u64::from(per_mille)
    }

    /// Picks an element of a non-empty slice.
    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    /// Returns a duration in `low..high`, in whole microseconds.
    pub(crate) fn between(&mut self, low: Duration, high: Duration) -> Duration {
        let span = u64::try_from(high.saturating_sub(low).as_micros()).unwrap_or(u64::MAX);
        low + Duration::from_micros(self.below(span))
    }

    pub(crate) fn bytes(&mut self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.0.fill_bytes(&mut bytes);
        bytes
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub(crate) fn word(&mut self) -> u32 {
        self.0.next_u32()
    }

    /// Returns a uniformly distributed number in `0.0..1.0`.
    pub(crate) fn unit(&mut self) -> f64 {
        f64::from(self.word()) / (f64::from(u32::MAX) + 1.0)
    }

    /// Like [`Random::index`] from half as many bits, which the DHT's seeds depend on.
    pub(crate) fn short_index(&mut self, len: usize) -> usize {
        (self.unit() * len as f64) as usize
    }

    /// Like [`Random::pick`], with [`Random::short_index`].
    pub(crate) fn short_pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.short_index(items.len())]
    }

    /// Picks an index in proportion to its weight. Draws nothing if only the first is possible.
    pub(crate) fn weighted_index(&mut self, weights: &[f64]) -> usize {
        if weights.iter().skip(1).all(|weight| *weight == 0.0) {
            return 0;
        }
        let mut rest = self.unit() * weights.iter().sum::<f64>();
        let index = weights.iter().position(|weight| {
            rest -= weight;
            rest < 0.0
        });
        index.unwrap_or(weights.len() - 1)
    }
}
