use std::time::Duration;

use homing_types::{Mono, cbor};

use super::budget::{Budget, Purpose};
use super::control::Header;
use super::limits::*;
use super::sizing::{Claim, ConnectionWindow, Growth, Rounds, is_long};
use crate::limits::STREAMS_WINDOW_BYTES;

const RTT: Duration = Duration::from_millis(200);
const STALLED: Claim = Claim { is_behind: true, is_striped: false, grown_bytes: 0 };

#[test]
fn a_round_gives_the_bytes_per_round_trip_however_long_it_took() {
    let mut rounds = Rounds::default();
    let mut sample = |time, position| rounds.sample(Mono::default().after(time), position, || RTT);
    assert_eq!(sample(Duration::ZERO, 0), None);
    assert_eq!(sample(RTT / 2, 500_000), None);
    assert_eq!(sample(RTT, 1_000_000), Some(1_000_000));
    assert_eq!(sample(11 * RTT, 2_000_000), Some(100_000));
}

#[test]
fn only_a_fast_stream_on_a_long_path_is_striped() {
    let near = || Some(Duration::from_micros(100));
    assert!(!is_long(4 * LONG_RTT, near), "a queue");
    assert!(is_long(LONG_RTT, || Some(LONG_RTT)) && is_long(RTT, near));
    let mut window = ConnectionWindow::new(Budget::default().share(Purpose::Stalls));
    assert!(window.should_stripe(500_000) && !window.should_stripe(50_000));
    window.update(Claim::default(), Claim { is_striped: true, ..Claim::default() }, 0);
    assert!(window.should_stripe(50_000), "it competes with stripes");
}

#[test]
fn windows_grow_within_the_budget_and_an_idle_one_gives_way() {
    let budget = Budget::default();
    let fast = |_| {
        let mut growth = Growth::new(budget.share(Purpose::Growth));
        growth.on_round(WINDOW_BYTES_MAX);
        growth.grow();
        growth
    };
    let mut streams: Vec<_> = (0..20).map(fast).collect();
    assert_eq!(streams.iter().map(Growth::bytes).sum::<u64>(), GROWTH_BYTES_MAX);
    streams[0].shrink();
    assert_eq!(streams[0].bytes(), WINDOW_BYTES_MAX - WINDOW_BYTES_MIN, "it was still needed");
    streams[0].shrink();
    streams[19].grow();
    assert_eq!(streams[19].bytes(), WINDOW_BYTES_MAX - WINDOW_BYTES_MIN);
    drop(streams);
    assert_eq!(budget.share(Purpose::Growth).resize(u64::MAX), GROWTH_BYTES_MAX);
}

#[test]
fn stalled_readers_leave_room_until_the_budget_is_spent() {
    let mut window = ConnectionWindow::new(Budget::default().share(Purpose::Stalls));
    window.update(Claim::default(), Claim { grown_bytes: GROWTH_BYTES_MAX, ..STALLED }, 0);
    for stalled in 2..1_000 {
        window.update(Claim::default(), STALLED, 0);
        let unread = stalled.min(300) * WINDOW_BYTES_MIN + GROWTH_BYTES_MAX;
        assert!(u64::from(window.bytes()) * 7 / 8 > unread + WINDOW_BYTES_MAX);
    }
    assert!(window.bytes() < 600 << 20);
}

#[test]
fn a_window_is_not_reduced_again_before_the_last_reduction_has_taken_effect() {
    let mut window = ConnectionWindow::new(Budget::default().share(Purpose::Stalls));
    let grown = Claim { grown_bytes: 7_000, ..Claim::default() };
    let plain = Claim::default();
    assert_eq!(window.update(plain, grown, 0), Some(STREAMS_WINDOW_BYTES + 8_000));
    assert_eq!(window.update(grown, plain, 0), Some(STREAMS_WINDOW_BYTES));
    window.update(plain, grown, 0);
    assert_eq!(window.update(grown, plain, 0), None);
    assert_eq!(window.update(plain, plain, 8_000), Some(STREAMS_WINDOW_BYTES));
}

#[test]
fn the_header_is_pinned_and_is_neither_a_stream_header_nor_an_offer() {
    let header = Header { stream: 4, attempt: 1, index: STRIPES };
    let bytes = [0xa3, 8, 4, 9, 1, 10, 12];
    assert_eq!(cbor::encode(&header), bytes);
    assert_eq!(Header::decode(&bytes), Some(header));
    assert!(crate::stream::Header::decode(&bytes).is_err());
    assert!(crate::lanes::Offer::decode(&bytes).is_none());
    for at in 0..bytes.len() {
        for byte in 0..=u8::MAX {
            let mut bad = bytes;
            bad[at] = byte;
            assert!(Header::decode(&bad).is_none_or(|header| header.index <= STRIPES));
        }
    }
}
