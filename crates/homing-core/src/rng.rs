//! One seeded random generator per agent, so that a run can be replayed exactly.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// The agent's generator. Not for keys.
pub(crate) struct SeededRng(ChaCha8Rng);

impl SeededRng {
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        Self(ChaCha8Rng::from_seed(seed))
    }

    /// Returns an unpredictable token for matching replies to requests.
    pub(crate) fn token(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a seed for another state machine's generator.
    pub(crate) fn bytes(&mut self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.0.fill_bytes(&mut bytes);
        bytes
    }

    /// Returns a random share of a duration.
    pub(crate) fn below(&mut self, duration: Duration) -> Duration {
        duration * u32::from(self.0.next_u32() as u8) / 256
    }

    pub(crate) fn jitter(&mut self, duration: Duration) -> Duration {
        let share = u32::try_from(self.0.next_u64() % 501).expect("below 501") + 750;
        duration * share / 1_000
    }
}
