use std::assert_matches;
use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::io::LinkId;
use crate::io::ReplicaHealth::{Draining, Offline, Ready, TargetDown};

/// A time by which links measured at zero have settled.
const LATER: Mono = Mono(6_000_000);

fn id(number: u8) -> NodeId {
    NodeId([number; 32])
}

fn replica(number: u8, health: ReplicaHealth) -> Replica {
    let link = Some(LinkId(number.into()));
    Replica { peer: id(number), name: None, health, lists_service: true, link }
}

fn ready(caller: u8, count: u8) -> Chooser {
    let mut chooser = Chooser::new(id(caller));
    chooser.set_replicas((0..count).map(|number| replica(number, Ready)).collect());
    chooser
}

fn path(relayed: bool, rtt_ms: u64) -> Path {
    Path { relayed, rtt: Duration::from_millis(rtt_ms) }
}

fn settle(chooser: &mut Chooser, number: u8, path: Path) {
    for now in [Mono(0), LATER] {
        chooser.on_path(now, id(number), path);
    }
}

/// Returns the replicas that get one of a hundred calls that do not overlap.
fn used(chooser: &mut Chooser, now: Mono) -> BTreeSet<u8> {
    (0..100).filter_map(|_| chooser.choose(now, &[])).map(|peer| peer.0[0]).collect()
}

#[test]
fn a_sticky_caller_moves_only_when_its_replica_leaves() {
    let first_choice = |caller, accepting| {
        let mut chooser = ready(caller, 3);
        chooser.on_accepted(id(accepting), true);
        let number = used(&mut chooser, LATER).pop_last().unwrap();
        (chooser, number)
    };
    let of_callers: BTreeSet<_> = (100..130).map(|caller| first_choice(caller, 0).1).collect();
    assert_eq!(of_callers.len(), 3);

    let (mut chooser, first) = first_choice(100, 0);
    assert_eq!(first_choice(100, 1).1, first);
    chooser.set_replicas((0..50).map(|number| replica(number, Ready)).collect());
    chooser.on_failure(LATER, id(first));
    assert_ne!(chooser.choose(LATER, &[id(first)]), Some(id(first)));
    assert_eq!(used(&mut chooser, LATER), [first].into());
    chooser.update(vec![(id(first), Some(replica(first, ReplicaHealth::Offline)))]);
    assert_eq!(used(&mut chooser, LATER), [first].into());

    chooser.update(vec![(id(first), Some(replica(first, Draining)))]);
    let second = chooser.choose(LATER, &[]).unwrap();
    chooser.update(vec![(id(first), Some(replica(first, Ready)))]);
    assert_eq!(used(&mut chooser, LATER), [second.0[0]].into());
    chooser.on_accepted(second, false);
    assert_eq!(used(&mut chooser, LATER).len(), SUBSET);
}

#[test]
fn near_direct_replicas_are_preferred_until_they_are_busy() {
    for worse in [path(true, 2), path(false, 80)] {
        let mut chooser = ready(0, 3);
        settle(&mut chooser, 0, path(false, 1));
        settle(&mut chooser, 1, path(false, 20));
        settle(&mut chooser, 2, worse);
        assert_eq!(used(&mut chooser, LATER), [0, 1].into());
        for _ in 0..=HANDICAP_CALLS {
            chooser.begin(LATER, id(0));
            chooser.begin(LATER, id(1));
        }
        assert_eq!(used(&mut chooser, LATER), [2].into());
    }
}

#[test]
fn a_replica_that_is_not_dialled_or_still_punching_shares_with_the_best() {
    for best in [path(false, 1), path(true, 200)] {
        let mut chooser = ready(0, 3);
        settle(&mut chooser, 0, best);
        chooser.on_path(LATER, id(1), path(true, 900));
        assert_eq!(used(&mut chooser, LATER), [0, 1, 2].into());
    }
}

#[test]
fn a_quick_answer_corrects_a_slow_measurement() {
    let mut chooser = ready(0, 2);
    settle(&mut chooser, 0, path(false, 1));
    settle(&mut chooser, 1, path(false, 300));
    chooser.on_answer(id(1), Duration::from_millis(3));
    chooser.on_path(LATER, id(1), path(false, 300));
    assert_eq!(used(&mut chooser, LATER), [0, 1].into());
}

#[test]
fn a_failing_replica_is_avoided_for_a_growing_time_until_its_health_changes() {
    let (mut chooser, mut now) = (ready(0, 2), Mono(0));
    for pause in [250, 500, 1_000, 2_000, 4_000, 8_000, 8_000] {
        chooser.on_failure(now, id(1));
        chooser.on_failure(now, id(1));
        now = now.after(Duration::from_millis(pause));
        assert_eq!(used(&mut chooser, Mono(now.0 - 1)), [0].into());
        assert_eq!(used(&mut chooser, now), [0, 1].into());
    }
    chooser.on_failure(now, id(1));
    assert_eq!(chooser.choose(now, &[id(0)]), Some(id(1)), "it is better than none");
    for health in [Offline, Ready] {
        chooser.set_replicas(vec![replica(0, Ready), replica(1, health)]);
    }
    assert_eq!(used(&mut chooser, now), [0, 1].into());
}

#[test]
fn each_caller_keeps_to_its_own_subset_and_widens_it_on_failure() {
    let mut chooser = ready(1, 250);
    let subset = used(&mut chooser, Mono(0));
    assert_eq!(subset.len(), SUBSET);
    assert_ne!(subset, used(&mut ready(2, 250), Mono(0)));
    chooser.set_replicas((0..250).rev().map(|number| replica(number, Ready)).collect());
    assert_eq!(used(&mut chooser, Mono(0)), subset);

    let failed = *subset.first().unwrap();
    chooser.on_failure(Mono(0), id(failed));
    let widened = used(&mut chooser, Mono(0));
    assert_eq!(widened.len(), SUBSET);
    assert_eq!(subset.difference(&widened).collect::<Vec<_>>(), [&failed]);
}

fn begin(chooser: &mut Chooser, now: Mono) -> OpenCall {
    let peer = chooser.choose(now, &[]).unwrap();
    chooser.begin(now, peer)
}

fn finish(chooser: &mut Chooser, now: Mono, call: OpenCall, outcome: Outcome) {
    chooser.on_outcome(now, call, outcome);
    chooser.end(call);
}

/// Makes 1,000 requests, of which replica 0 fails its share in 20 ms. Returns how many those were.
fn failures_of_a_thousand(concurrency: usize, job: Duration) -> usize {
    let mut chooser = ready(9, 3);
    let mut now = Mono(0);
    let mut unsent = 1_000;
    let mut failed = 0;
    let mut waiting = Vec::new();
    let mut running = Vec::new();
    loop {
        while waiting.len() < unsent && waiting.len() + running.len() < concurrency {
            waiting.push(begin(&mut chooser, now));
        }
        let mut wakeups = Vec::new();
        for call in std::mem::take(&mut waiting) {
            match chooser.admission(now, call) {
                Admission::Send => {
                    let takes = if call.peer == id(0) { Duration::from_millis(20) } else { job };
                    running.push((now.after(takes), call));
                    unsent -= 1;
                }
                Admission::Wait(until) => {
                    waiting.push(call);
                    wakeups.push(until);
                }
                Admission::ChooseAgain => {
                    chooser.end(call);
                    wakeups.push(now);
                }
            }
        }
        let next = running.iter().map(|(ends, _)| *ends).chain(wakeups).min();
        let Some(next) = next else { return failed };
        now = next;
        for (_, call) in running.extract_if(.., |(ends, _)| *ends <= now) {
            let outcome = if call.peer == id(0) { Outcome::Failed } else { Outcome::Served };
            failed += usize::from(outcome == Outcome::Failed);
            finish(&mut chooser, now, call, outcome);
        }
    }
}

#[test]
fn a_replica_that_fails_at_once_costs_few_requests_at_any_concurrency() {
    for concurrency in [1, 10, 75, 300, 1_000] {
        for job_ms in [50, 1_000, 5_000] {
            let failed = failures_of_a_thousand(concurrency, Duration::from_millis(job_ms));
            assert!((3..50).contains(&failed), "{failed} at {concurrency} jobs of {job_ms} ms");
        }
    }
}

#[test]
fn a_paused_replica_gets_one_trial_at_a_time_and_returns_when_it_serves() {
    let mut chooser = ready(9, 2);
    let earlier = chooser.begin(Mono(0), id(0));
    for _ in 0..3 {
        assert!(chooser.paused(Mono(1)).is_empty());
        let call = chooser.begin(Mono(0), id(0));
        finish(&mut chooser, Mono(1), call, Outcome::Failed);
    }
    finish(&mut chooser, Mono(2), earlier, Outcome::Served);
    assert_eq!(chooser.paused(Mono(2)), [id(0)]);
    assert_eq!(used(&mut chooser, Mono(2)), [1].into());

    let mut alone = chooser.clone();
    alone.update(vec![(id(1), None)]);
    assert_eq!(used(&mut alone, Mono(2)), [0].into());
    assert!(alone.paused(Mono(2)).is_empty());

    let trial = begin(&mut chooser, LATER);
    assert_eq!(trial.peer, id(0));
    assert_eq!(used(&mut chooser, LATER), [1].into());
    finish(&mut chooser, LATER, trial, Outcome::Served);
    assert_eq!(used(&mut chooser, LATER), [0, 1].into());
}

#[test]
fn requests_that_fail_everywhere_pause_nobody_for_long() {
    for (count, interval_ms) in [(1, 10), (3, 1), (3, 500), (100, 10), (100, 500)] {
        let mut chooser = ready(9, count);
        let before = used(&mut chooser, Mono(0));
        let mut now = Mono(0);
        for _ in 0..500 {
            now = now.after(Duration::from_millis(interval_ms));
            let call = begin(&mut chooser, now);
            finish(&mut chooser, now, call, Outcome::Failed);
        }
        now = now.after(Duration::from_secs(1));
        assert!(chooser.paused(now).is_empty(), "{count} at {interval_ms} ms");
        assert!(used(&mut chooser, now).is_superset(&before), "{count} at {interval_ms} ms");
    }
}

#[test]
fn the_subset_grows_with_the_open_calls_and_shrinks_again() {
    let mut chooser = ready(1, 250);
    let subset = used(&mut chooser, Mono(0));
    for count in [40, 250, 40] {
        let calls: Vec<_> = (0..count).map(|_| begin(&mut chooser, Mono(0))).collect();
        assert_eq!(calls.iter().map(|call| call.peer).collect::<BTreeSet<_>>().len(), count);
        assert_eq!(chooser.choose_idle(Mono(0), &[]).is_some(), count < 250);
        for call in calls {
            chooser.end(call);
        }
        assert_eq!(used(&mut chooser, Mono(0)), subset);
    }
}

#[test]
fn many_jobs_go_to_far_replicas_rather_than_queue_at_near_ones() {
    let mut chooser = ready(1, 150);
    for number in 0..150 {
        settle(&mut chooser, number, path(number % 4 > 0, 1));
    }
    let busy: BTreeSet<_> = (0..150).map(|_| begin(&mut chooser, LATER).peer).collect();
    assert!(busy.len() > 150 - SUBSET, "{}", busy.len());
}

#[test]
fn calls_wait_for_the_rest_of_the_list_rather_than_share_a_replica() {
    let mut chooser = ready(1, 1);
    chooser.set_partial(true);
    let first = begin(&mut chooser, Mono(0));
    let second = begin(&mut chooser, Mono(0));
    assert_eq!(chooser.admission(Mono(0), first), Admission::Send);
    assert_matches!(chooser.admission(Mono(0), second), Admission::Wait(_));
    assert_eq!(chooser.admission(LATER, second), Admission::Send);
    chooser.set_partial(false);
    assert_eq!(chooser.admission(Mono(0), second), Admission::ChooseAgain);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_choice_is_made_exactly_when_a_member_can_take_the_call(
        members in prop::collection::vec(
            (prop::sample::select(vec![Ready, TargetDown, Draining, Offline]), any::<[bool; 3]>()),
            0..8,
        ),
    ) {
        let (mut chooser, mut replicas, mut avoid) = (Chooser::new(id(99)), vec![], vec![]);
        for (number, (health, [lists_service, avoided, _])) in (0..).zip(members.clone()) {
            replicas.push(Replica { lists_service, ..replica(number, health) });
            avoid.extend(avoided.then(|| id(number)));
        }
        chooser.set_replicas(replicas.clone());
        for (number, (_, [.., failed])) in (0..).zip(members) {
            if failed {
                chooser.on_failure(Mono(0), id(number));
            }
        }
        let is_listed = replicas.iter().any(|r| r.lists_service && r.health != Offline);
        replicas.retain(|r| r.health == Ready && r.lists_service == is_listed);
        replicas.retain(|r| !avoid.contains(&r.peer));
        match chooser.choose(Mono(0), &avoid) {
            Some(peer) => prop_assert!(replicas.iter().any(|r| r.peer == peer)),
            None => prop_assert!(replicas.is_empty()),
        }
    }

    /// Ten seconds at 200 requests a second, on a host whose load inflates the round trips.
    #[test]
    fn three_equal_replicas_share_the_calls_despite_noise(
        slowest_ms in prop::sample::select(vec![1_u64, 20, 200]),
        noise in prop::collection::vec(0_u64..400, 2_000),
    ) {
        let (mut chooser, mut shares) = (ready(9, 3), [0; 3]);
        let mut open: Vec<(Mono, OpenCall, u64)> = Vec::new();
        for (step, noise) in (0_u64..).zip(noise) {
            let now = Mono(5_000 * step);
            for (_, call, took) in open.extract_if(.., |(ends, ..)| *ends <= now) {
                chooser.on_answer(call.peer, Duration::from_millis(took));
                chooser.end(call);
            }
            let peer = chooser.choose(now, &[]).unwrap();
            let call = chooser.begin(now, peer);
            chooser.on_path(now, peer, path(step < 400 && peer == id(2), noise));
            let took = noise % slowest_ms;
            open.push((now.after(Duration::from_millis(took)), call, took));
            shares[usize::from(peer.0[0])] += 1;
        }
        prop_assert!(shares.iter().all(|share| (500..=840).contains(share)), "{:?}", shares);
    }
}
