//! Tests for determinism and small randomised sweeps.

use homing_sim::sweep::{FIRST_SEED, sweep};
use homing_sim::{Outcome, Scenario, run};

#[test]
fn two_runs_with_one_seed_have_the_same_trace() {
    let scenario = Scenario { agents: 40, ..Scenario::default() };
    for seed in 0..4 {
        let (one, two) = (run(&scenario, seed), run(&scenario, seed));
        assert_eq!((one.trace, one.events), (two.trace, two.events), "seed {seed}");
    }
    assert_ne!(run(&scenario, 1).trace, run(&scenario, 2).trace);
}

/// Small enough to run without optimisation.
#[test]
fn a_sweep_begins_at_the_given_seed() {
    let scenario = Scenario { agents: 16, ..Scenario::named("swarm").unwrap() };
    let outcomes = sweep(&scenario, 7, 4, 2);
    assert_eq!(outcomes.iter().map(|outcome| outcome.seed).collect::<Vec<_>>(), [7, 8, 9, 10]);
    all_passed(&outcomes);
}

/// A smaller version of the sweep in `cargo xtask test --all`.
#[test]
fn every_seed_of_a_small_swarm_holds() {
    let scenario = Scenario { agents: 50, ..Scenario::named("swarm").unwrap() };
    let outcomes = sweep(&scenario, FIRST_SEED, 24, 2);
    assert_eq!((outcomes.len(), outcomes[0].seed), (24, FIRST_SEED));
    all_passed(&outcomes);
}

#[test]
fn adversaries_twins_and_wrong_clocks_hold() {
    let scenario = Scenario::named("hostile").unwrap();
    all_passed(&sweep(&scenario, FIRST_SEED, 20, 2));
}

fn all_passed(outcomes: &[Outcome]) {
    let failed: Vec<_> = outcomes
        .iter()
        .filter(|outcome| !outcome.passed())
        .map(|outcome| format!("{:?}\n{}", outcome.findings, outcome.reproduce()))
        .collect();
    assert!(failed.is_empty(), "{} of {}:\n{}", failed.len(), outcomes.len(), failed.join("\n"));
}
