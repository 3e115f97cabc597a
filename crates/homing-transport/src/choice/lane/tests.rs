//! Plays traffic to the choice between lanes and QUIC.

use std::ops::Range;

use super::*;

const SLOW: u64 = 250_000;

fn at(ms: u64) -> Mono {
    Mono(ms * 1_000)
}

/// Samples a lane ten times a second, and returns the seconds in which a race began.
fn races(choice: &mut Choice, seconds: Range<u64>, rate: u64, is_behind: bool) -> Vec<u64> {
    let arrivals = Arrivals { bytes: rate / 10, is_behind };
    (10 * seconds.start..10 * seconds.end)
        .filter(|tick| {
            matches!(choice.sample(at(100 * tick), arrivals, Duration::ZERO), Verdict::Race(..))
        })
        .map(|tick| tick / 10)
        .collect()
}

#[test]
fn neither_a_slow_program_nor_a_fast_lane_causes_a_race() {
    assert!(races(&mut Choice::default(), 0..60, SLOW, false).is_empty());
    assert!(races(&mut Choice::default(), 0..60, FAST_ENOUGH, true).is_empty());
}

#[test]
fn a_lane_that_becomes_slow_is_left_and_tried_again() {
    let mut choice = Choice::default();
    races(&mut choice, 0..10, 10 * FAST_ENOUGH, false);
    assert_eq!(races(&mut choice, 10..11, SLOW, true), [10]);
    choice.on_outrun(at(11_000));
    let other = Arrivals { bytes: 0, is_behind: false };
    assert_eq!(choice.sample(at(11_100), other, Duration::ZERO), Verdict::Leave);
    choice.on_failure(at(11_200), LaneFault::Broken, false);
    assert_eq!(choice.fault(), Some(LaneFault::Slow));
    assert_eq!(choice.pause(at(15_000)), None);
    assert_eq!(races(&mut choice, 15..16, SLOW, true), [15]);
}

#[test]
fn races_that_quic_loses_become_rare_until_the_lane_slumps() {
    let mut choice = Choice::default();
    assert_eq!(races(&mut choice, 0..300, 10 * SLOW, true).len(), 4);
    assert_eq!(choice.fault(), None);
    assert_eq!(races(&mut choice, 300..302, SLOW, true).len(), 1);
}

#[test]
fn a_fault_of_a_minute_is_retried_within_seconds_in_both_directions() {
    let mut choice = Choice::default();
    for second in (0..48).step_by(4) {
        let was_reversed = choice.is_reversed();
        assert_eq!(choice.pause(at(1_000 * second)), None);
        choice.on_failure(at(1_000 * second), LaneFault::Unconnected, was_reversed);
        assert_ne!(choice.is_reversed(), was_reversed);
    }
    choice.on_success(at(48_000));
    assert_eq!(choice.fault(), None);
}
