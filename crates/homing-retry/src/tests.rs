//! Runs calls against scripted and random peers.

use std::time::Duration;

use homing_types::{Mono, NodeId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::Fate::{Absent, Cut, Down, Refused, Unopened, Unread};
use crate::Recipient::{AnyMember, Peer, Session, Task};
use crate::Setback::{Broken, Busy, Draining, Final, Full, Missing, Silent};
use crate::Verdict::{Again, Exhausted, Fail};
use crate::limits::{REPEATS_MAX, SENDS_MAX};
use crate::{Call, CallLimit, Fate, Loss, Recipient, Setback};

const ONE: NodeId = NodeId([1; 32]);
const TWO: NodeId = NodeId([2; 32]);
const PATIENT: CallLimit = CallLimit::PATIENT;
const STRICT: CallLimit = CallLimit { timeout: Duration::from_secs(5), extensible: false };
const RECIPIENTS: &[Recipient] = &[Peer, AnyMember, Session(ONE), Task(ONE)];
const SETBACKS: &[Setback] = &[Busy, Full, Silent, Broken, Draining, Missing, Final];
const FATES: &[Fate] = &[Absent, Unopened, Unread, Down, Refused, Fate::Broken, Cut];

#[test]
fn a_call_lasts_as_long_as_the_evidence_allows() {
    for (limit, script, expects_successor, seconds) in [
        (PATIENT, &[Silent][..], false, 2),
        (PATIENT, &[Broken, Silent], false, 2),
        (PATIENT, &[Broken, Broken, Silent], false, 2),
        (PATIENT, &[Broken], false, 0),
        (PATIENT, &[Missing], false, 0),
        (PATIENT, &[Busy, Silent], false, 4),
        (PATIENT, &[Busy, Busy, Silent, Busy], false, 120),
        (PATIENT, &[Busy, Busy, Silent], false, 7),
        (PATIENT, &[Full], false, 120),
        (PATIENT, &[Draining], false, 30),
        (PATIENT, &[Missing], true, 30),
        (PATIENT, &[Draining, Silent, Busy], true, 120),
        (STRICT, &[Busy], false, 5),
        (STRICT, &[Draining], false, 5),
    ] {
        let took = run(call(limit, Peer), script, expects_successor);
        assert!(took.as_millis().abs_diff(seconds * 1_000) <= 600, "{script:?}: {took:?}");
    }
}

#[test]
fn a_peer_is_not_blamed_for_a_silence_in_which_this_agent_did_not_run() {
    let mut attempt = Call::new(PATIENT).attempt(at(0));
    assert!(attempt.on_setback(at(4_000), Silent).is_some());
    assert!(attempt.on_setback(at(5_800), Silent).is_none());
}

#[test]
fn a_silent_member_is_raced_soon_and_a_busy_one_late() {
    let mut call = call(PATIENT, AnyMember);
    call.dial(at(0), ONE);
    assert_eq!(call.race_at(at(0)), Some(at(400)));
    assert!(call.on_slow(at(400), false));
    assert!(!call.on_slow(at(3_000), true));
    assert!(call.on_slow(at(4_500), true));
    call.dial(at(4_500), TWO);
    assert_eq!(call.race_at(at(4_500)), Some(at(13_500)), "slow steps delay the next dial");
    assert_eq!(call.avoided(), [ONE, TWO]);
}

#[test]
fn a_lost_request_is_sent_again_only_where_that_is_harmless_and_may_help() {
    for (recipient, fate, was_kept, post, get) in [
        (Peer, Unread, true, Again, Again),
        (Peer, Fate::Broken, true, Fail, Again),
        (Peer, Cut, true, Fail, Fail),
        (Peer, Down, false, Fail, Fail),
        (Peer, Refused, true, Fail, Fail),
        (AnyMember, Down, false, Again, Again),
        (AnyMember, Refused, true, Again, Again),
        (AnyMember, Cut, true, Fail, Again),
        (AnyMember, Absent, false, Exhausted, Exhausted),
        (Session(ONE), Unread, true, Again, Again),
        (Session(ONE), Refused, true, Fail, Fail),
        (Session(ONE), Cut, true, Fail, Fail),
        (Session(ONE), Down, true, Fail, Fail),
        (Task(ONE), Absent, false, Fail, Fail),
    ] {
        for (is_idempotent, expected) in [(false, post), (true, get)] {
            let loss = Loss { fate, member: Some(ONE), was_kept, is_idempotent };
            assert_eq!(call(PATIENT, recipient).on_loss(loss), expected, "{recipient:?} {loss:?}");
        }
    }
}

proptest! {
    #[test]
    fn every_call_ends_by_its_deadline(
        recipient in select(RECIPIENTS),
        script in vec(select(SETBACKS), 1..40),
        timeout_ms in 1..60_000_u64,
        extensible in any::<bool>(),
        expects_successor in any::<bool>(),
    ) {
        let limit = CallLimit { timeout: Duration::from_millis(timeout_ms), extensible };
        prop_assert!(run(call(limit, recipient), &script, expects_successor) <= limit.total());
    }

    #[test]
    fn a_post_never_runs_twice_and_no_request_is_sent_for_ever(
        recipient in select(RECIPIENTS),
        losses in vec((select(FATES), any::<bool>()), SENDS_MAX),
        is_idempotent in any::<bool>(),
    ) {
        let mut call = call(PATIENT, recipient);
        let mut runs = 0;
        let mut verdict = Again;
        for (fate, was_kept) in losses {
            runs += usize::from(matches!(fate, Fate::Broken | Cut));
            verdict = call.on_loss(Loss { fate, member: Some(ONE), was_kept, is_idempotent });
            // After these fates, the gateway may take the request to another server.
            if verdict == Again || matches!(fate, Absent | Down | Unread) {
                prop_assert!(runs <= REPEATS_MAX * usize::from(is_idempotent));
            }
            if verdict != Again {
                break;
            }
        }
        prop_assert_ne!(verdict, Again);
    }
}

fn at(ms: u64) -> Mono {
    Mono(ms * 1_000)
}

fn call(limit: CallLimit, recipient: Recipient) -> Call {
    let mut call = Call::new(limit);
    call.set_recipient(recipient);
    call
}

/// Returns how long a call takes to fail. The last setback of the script repeats.
fn run(mut call: Call, script: &[Setback], expects_successor: bool) -> Duration {
    let mut now = at(0);
    let mut attempt = call.dial(now, ONE);
    for step in 0..10_000 {
        let setback = script[step.min(script.len() - 1)];
        if matches!(setback, Busy | Silent) {
            now = now.after(attempt.period(now));
        }
        if let Some(pause) = attempt.on_setback(now, setback) {
            now = now.after(pause);
            continue;
        }
        call.on_failure(setback);
        if !call.may_dial(now) {
            let Some(pause) = call.next_round(now, expects_successor) else {
                return now.since(at(0));
            };
            now = now.after(pause);
        }
        attempt = call.dial(now, ONE);
    }
    panic!("the call does not end");
}
