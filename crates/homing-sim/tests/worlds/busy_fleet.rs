//! Tests of a fleet at work, and that its checks can fail.

use homing_sim::swarm::run_with;
use homing_sim::{Canary, Outcome, Scenario, Workload, run};

/// Returns the built-in scenario with these workloads in order, or with all of them.
fn fleet(agents: usize, workloads: &[Workload]) -> Scenario {
    let mut scenario = Scenario::named("busy-fleet").expect("built in");
    scenario.fleet.as_mut().expect("a fleet").workloads = workloads.to_vec();
    Scenario { agents, swarm: false, ..scenario }
}

#[track_caller]
fn holds(scenario: &Scenario, seed: u64) -> Outcome {
    let outcome = run(scenario, seed);
    assert!(outcome.passed(), "seed {seed}: {:#?}", outcome.findings);
    assert_eq!(outcome.calls.served + outcome.calls.failed, outcome.calls.made);
    outcome
}

/// Asserts that a bug breaks a seed which holds without it.
#[track_caller]
fn is_found(canary: Canary, workload: Workload, expected: &str) {
    let scenario = fleet(8, &[workload]);
    let mut outcomes = (0..12).map(|seed| run_with(&scenario, seed, Some(canary), false).0);
    let broken = outcomes.find(|outcome| !outcome.passed()).expect("the bug is found");
    assert!(broken.findings[0].contains(expected), "{:#?}", broken.findings);
    holds(&scenario, broken.seed);
}

/// Small enough to run without optimisation.
#[test]
fn a_small_fleet_gets_through_every_workload() {
    let calls = holds(&fleet(3, &[]), 1).calls;
    assert!(calls.served > 30 && calls.failed > 10, "{calls:?}");
}

#[test]
fn no_call_fails_between_a_hub_and_a_hundred_workers() {
    for workload in [Workload::FanOut, Workload::FanIn, Workload::Restart] {
        let calls = holds(&fleet(101, &[workload]), 1).calls;
        assert!(calls.served >= 100 && calls.failed == 0, "{workload:?}: {calls:?}");
    }
}

/// A call is lost at 0x25 if the caller does not believe the relay that the hub runs, at 0x49 if it
/// believes that a hub which has just restarted is gone, and at the others if it gives up on an
/// introduction to a hub that had stopped.
#[test]
fn no_call_fails_while_a_relay_is_late_with_news_of_the_hub() {
    for seed in [0x25, 0x49, 0x67, 0xa8] {
        holds(&Scenario::named("busy-fleet").expect("built in"), seed);
    }
}

/// The hub accepts a link and stops before its `Hello`, which a caller took for a refusal.
#[test]
fn no_call_fails_because_the_hub_stops_during_its_dial() {
    holds(&Scenario::named("busy-fleet").expect("built in"), 6);
}

#[test]
fn without_loss_access_ends_in_half_a_second_however_slow_the_disks_are() {
    let weather = Scenario::named("calm").expect("built in").weather;
    let scenario = Scenario { weather, ..fleet(4, &[Workload::Removal, Workload::Rule]) };
    for seed in 0..6 {
        assert!(holds(&scenario, seed).calls.failed > 20);
    }
}

#[test]
fn a_seed_is_replayed_exactly() {
    let scenario = fleet(5, &[]);
    let traced = run_with(&scenario, 2, None, true).0;
    assert_eq!(holds(&scenario, 2).trace, traced.trace);
}

#[test]
fn a_host_that_serves_a_removed_or_denied_caller_is_found() {
    for workload in [Workload::Removal, Workload::Rule] {
        is_found(Canary::KeepStreamsAfterRevoke, workload, "served without access");
    }
}

#[test]
fn a_post_that_runs_twice_is_found() {
    is_found(Canary::RepeatPosts, Workload::ReplicaCrash, "ran twice");
}

#[test]
fn a_stop_that_fails_a_call_is_found() {
    is_found(Canary::StopWithoutNotice, Workload::Restart, "failed");
}

#[test]
fn a_busy_host_that_is_given_up_is_found() {
    is_found(Canary::BusyIsOffline, Workload::FanIn, "failed");
}

#[test]
fn a_call_that_never_ends_is_found() {
    is_found(Canary::WaitForTheDead, Workload::ReplicaCrash, "never ended");
}
