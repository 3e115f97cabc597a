//! Runs many seeds of a scenario in parallel. The thread count does not affect the results.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::scenario::Scenario;
use super::swarm::{Outcome, run};

/// First seed of sweeps, so that sweeps of any length share their seeds.
pub const FIRST_SEED: u64 = 0x5eed_0000;

/// Runs `seeds` seeds on `jobs` threads and returns the outcomes in order.
///
/// # Panics
/// Panics if a simulation panics.
#[must_use]
pub fn sweep(scenario: &Scenario, seeds: u64, jobs: usize) -> Vec<Outcome> {
    let next = AtomicU64::new(0);
    let outcomes = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= seeds {
                        break;
                    }
                    let outcome = run(scenario, FIRST_SEED + number);
                    outcomes.lock().expect("the lock is not poisoned").push(outcome);
                }
            });
        }
    });
    let mut outcomes = outcomes.into_inner().expect("the lock is not poisoned");
    outcomes.sort_by_key(|outcome: &Outcome| outcome.seed);
    outcomes
}
