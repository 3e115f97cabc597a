//! Tests that clock errors are detected and cause no lasting damage.

use homing_sim::{MovedState, NatKind};

use crate::{Expectations, friends, secs, strangers};

#[test]
fn a_clock_one_hour_off_is_reported_and_recovers_when_corrected() {
    for hours in [1, -1] {
        let mut two = friends(61, NatKind::PortRestricted, NatKind::Public, 1);
        let world = &mut two.world;
        let host = world.identities[two.b.0].host;
        world.kill(two.b);
        world.set_clock(host, hours * 3_600_000);
        world.start(two.b);
        world.run_for(secs(20));
        if hours > 0 {
            assert!(world.checks.notices("clock_skew") > 0, "somebody is told about the clock");
        }
        world.set_clock(host, 0);
        world.require_convergence(secs(60));
        world.holds();
        assert!(world.reports_mutual(two.a, two.b));
        assert!(world.ping(two.a, two.b).is_ok());
    }
}

#[test]
fn clocks_five_minutes_apart_do_not_matter() {
    for minutes in [5, -5] {
        let mut two = friends(62, NatKind::PortRestricted, NatKind::Public, 1);
        let world = &mut two.world;
        let host = world.identities[two.b.0].host;
        world.set_clock(host, minutes * 60_000);
        world.move_to_new_ip(two.b, NatKind::Symmetric, MovedState::Home);
        let took = world.first_ping(two.a, two.b, secs(10));
        world.holds();
        assert!(took.is_some_and(|took| took < secs(2)), "{minutes} min: {took:?}");
    }
}

#[test]
fn future_dated_statements_are_reissued_when_the_clock_is_corrected() {
    for asker in [true, false] {
        let mut two = strangers(63, NatKind::PortRestricted, NatKind::Public, 1);
        let (a, b, world) = (two.a, two.b, &mut two.world);
        let host = world.identities[if asker { a.0 } else { b.0 }].host;
        world.set_clock(host, 3_600_000);
        world.establish_trust(a, b);
        world.run_for(secs(8));
        world.set_clock(host, 0);
        world.require_convergence(secs(45));
        world.holds();
        assert!(world.reports_mutual(a, b) && world.reports_mutual(b, a));
    }
}
