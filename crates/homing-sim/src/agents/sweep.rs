//! Runs many seeds of a scenario in parallel. The thread count does not affect the results.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::scenario::Scenario;
use super::swarm::{Outcome, run};

/// The default first seed, so that sweeps of any length share their seeds.
pub const FIRST_SEED: u64 = 0x5eed_0000;

/// Runs `seeds` seeds from `first` on, on `jobs` threads, and returns the outcomes in order.
///
/// # Panics
/// Panics if a simulation panics.
#[must_use]
pub fn sweep(scenario: &Scenario, first: u64, seeds: u64, jobs: usize) -> Vec<Outcome> {
    let outcomes: Vec<_> =
        (0..seeds).map(|nth| (first.wrapping_add(nth), OnceLock::new())).collect();
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some((seed, slot)) = outcomes.get(next.fetch_add(1, Ordering::Relaxed)) {
                    slot.get_or_init(|| run(scenario, *seed));
                }
            });
        }
    });
    outcomes.into_iter().filter_map(|(_, slot)| slot.into_inner()).collect()
}
