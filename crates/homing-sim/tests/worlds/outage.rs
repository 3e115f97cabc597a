//! Tests that the loss of a fleet's relays costs each member the same, however many there are.

use homing_sim::outage::play;

/// Allows for chance, and for the members of a small fleet having more of their links already.
const GROWTH_MAX: f64 = 1.2;

#[track_caller]
fn costs_the_same(few: usize, many: usize) {
    let small = play(few, 1);
    let large = play(many, 1);
    let both = format!("{few} members\n{small}\n{many} members\n{large}");
    assert!(small.passed() && large.passed(), "{both}");
    for (small, large) in [(small.outage, large.outage), (small.recovery, large.recovery)] {
        assert!(large.messages <= small.messages * GROWTH_MAX, "{both}");
        assert!(large.dials <= small.dials * GROWTH_MAX, "{both}");
    }
}

/// Small enough to run without optimisation.
#[test]
fn a_small_fleet_pays_no_more_for_each_member_as_it_grows() {
    costs_the_same(8, 20);
}

#[test]
fn a_thousand_members_each_pay_no_more_than_a_hundred() {
    costs_the_same(100, 1_000);
}
