//! Tests that the newer of two instances of an identity supersedes the older.

use homing_sim::NatKind;

use crate::{Expectations, friends, secs};

#[test]
fn the_newer_of_two_instances_supersedes_the_older() {
    let mut two = friends(41, NatKind::PortRestricted, NatKind::PortRestricted, 1);
    let world = &mut two.world;
    let old = world.run_of(two.b);
    let new = world.start_twin(two.b, NatKind::Symmetric, false);
    world.require_convergence(secs(20));
    world.holds();
    let superseded = |run: homing_sim::RunIx| world.runs[run.0].core().unwrap().superseded_by();
    assert_eq!(superseded(old), Some(world.runs[new.0].front));
    assert_eq!(superseded(new), None);
    let published = world.checks.notices("published");
    assert!(world.checks.notices("superseded") >= 1);
    world.run_for(secs(60));
    world.holds();
    assert!(world.checks.notices("published") <= published + 1, "nobody fights back");
    assert!(world.ping(two.a, two.b).is_ok());
}

#[test]
fn two_runs_that_start_in_one_moment_settle_on_one() {
    for seed in 0..20 {
        let mut two = friends(4_200 + seed, NatKind::PortRestricted, NatKind::Public, 1);
        let world = &mut two.world;
        world.kill(two.b);
        world.run_for(secs(1));
        let first = world.start(two.b);
        let second = world.start_twin(two.b, NatKind::Cgnat, false);
        world.require_convergence(secs(30));
        world.holds();
        let stands =
            |run: homing_sim::RunIx| world.runs[run.0].core().unwrap().superseded_by().is_none();
        assert!(stands(first) != stands(second));
    }
}

#[test]
fn a_home_restored_from_an_old_copy_takes_its_identity_over_again() {
    let mut two = friends(43, NatKind::PortRestricted, NatKind::Public, 1);
    let world = &mut two.world;
    let host = world.identities[two.b.0].host;
    let copy = world.homes[&(two.b, host)].clone();
    for _ in 0..3 {
        world.restart(two.b, secs(1));
        world.run_for(secs(3));
    }
    world.kill(two.b);
    world.homes.insert((two.b, host), copy);
    // Set the clock back too, so that it cannot supply a higher sequence.
    world.set_clock(host, -300_000);
    world.start(two.b);
    world.require_convergence(secs(45));
    world.holds();
    assert!(world.ping(two.a, two.b).is_ok());
}

#[test]
fn the_original_resumes_when_its_copy_dies() {
    for (seed, lifetime) in [(44, 3), (45, 90)] {
        let mut two = friends(seed, NatKind::PortRestricted, NatKind::PortRestricted, 1);
        let world = &mut two.world;
        world.run_for(secs(20));
        let original = world.run_of(two.b);
        let copy = world.start_twin(two.b, NatKind::Symmetric, false);
        world.run_for(secs(lifetime));
        assert!(world.runs[original.0].core().unwrap().superseded_by().is_some());
        world.kill_run(copy);
        world.run_for(secs(15));
        world.holds();
        assert_eq!(world.runs[original.0].core().unwrap().superseded_by(), None);
        assert!(world.ping(two.a, two.b).is_ok());
    }
}

#[test]
fn the_original_does_not_displace_a_restarted_copy() {
    let mut two = friends(46, NatKind::PortRestricted, NatKind::PortRestricted, 1);
    let world = &mut two.world;
    world.run_for(secs(20));
    let original = world.run_of(two.b);
    world.start_twin(two.b, NatKind::Symmetric, false);
    world.run_for(secs(30));
    world.restart(two.b, secs(1));
    world.run_for(secs(90));
    world.holds();
    let restarted = world.runs[world.run_of(two.b).0].front;
    assert_eq!(world.runs[original.0].core().unwrap().superseded_by(), Some(restarted));
    assert_eq!(world.core(two.b).unwrap().superseded_by(), None);
}
