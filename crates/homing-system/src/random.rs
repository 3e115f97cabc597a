//! Randomness from the operating system.

/// Returns 32 random bytes from the operating system.
pub fn random_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    rustls::crypto::ring::default_provider()
        .secure_random
        .fill(&mut seed)
        .expect("the operating system gives randomness");
    seed
}
