//! Tests the verdicts on modelled connections.

use std::assert_matches;

use super::*;

fn at(ms: u64) -> Mono {
    Mono::default().after(Duration::from_millis(ms))
}

/// Returns a judge whose connection has answered its first ping in 10 ms.
fn connected() -> Judge {
    let mut judge = Judge::default();
    judge.on_connected(at(0));
    assert_eq!(judge.poll(at(0)), Verdict::Ping);
    judge.on_pong(at(10));
    judge
}

/// Receives `bytes` every 10 ms while pings take `rtt_ms`. Returns the first fault and its second.
fn first_fault(mut judge: Judge, bytes: usize, rtt_ms: u64) -> Option<(u64, Verdict)> {
    let mut pong = None;
    for ms in (20..30_000).step_by(10) {
        judge.on_frame(at(ms));
        judge.on_packet(at(ms), bytes);
        if pong == Some(ms) {
            judge.on_pong(at(ms));
        }
        match judge.poll(at(ms)) {
            Verdict::Ping => pong = Some(ms + rtt_ms),
            Verdict::Wait(_) => {}
            fault => return Some((ms / 1_000, fault)),
        }
    }
    None
}

#[test]
fn an_idle_link_causes_no_ping_and_no_timer() {
    let mut judge = connected();
    assert!(!judge.on_packet(at(5_000), 60));
    assert_eq!(judge.poll(at(5_000)), Verdict::Wait(None));
}

#[test]
fn a_stray_frame_does_not_excuse_a_large_packet_that_is_stuck() {
    let mut judge = connected();
    assert!(judge.on_packet(at(5_000), 1_200));
    assert_eq!(judge.poll(at(5_000)), Verdict::Ping);
    judge.on_frame(at(5_500));
    assert_eq!(judge.poll(at(6_000)), Verdict::Wait(Some(at(6_500))));
    assert_eq!(judge.poll(at(6_500)), Verdict::Stalled);
}

#[test]
fn a_connection_that_only_receives_is_stalled() {
    assert_eq!(first_fault(connected(), 60_000, 60_000), Some((10, Verdict::Stalled)));
}

#[test]
fn only_a_connection_that_is_both_late_and_slow_is_throttled() {
    for rtt_ms in [100, 5_000] {
        let fault = first_fault(connected(), 1_200, rtt_ms);
        assert_matches!(fault, Some((2, Verdict::Throttled(_))));
    }
    assert_eq!(first_fault(connected(), 1_200, 20), None);
    assert_eq!(first_fault(connected(), 60_000, 100), None);
}

#[test]
fn a_relay_that_keeps_losing_is_left_alone_for_longer() {
    let mut judge = connected();
    judge.on_outrun(at(10));
    judge.on_outrun(at(10));
    assert_matches!(first_fault(judge, 1_200, 100), Some((20..=22, _)));
}
