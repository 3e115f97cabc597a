//! Randomness from the operating system.

use ring::rand::{SecureRandom, SystemRandom};

/// Returns 32 random bytes from the operating system.
pub fn random_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).expect("the operating system gives randomness");
    seed
}
