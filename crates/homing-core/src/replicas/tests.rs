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
fn near_direct_replicas_are_preferred_until_they_are_busy() {
    for worse in [path(true, 2), path(false, 80)] {
        let mut chooser = ready(0, 3);
        settle(&mut chooser, 0, path(false, 1));
        settle(&mut chooser, 1, path(false, 20));
        settle(&mut chooser, 2, worse);
        assert_eq!(used(&mut chooser, LATER), [0, 1].into());
        for _ in 0..=HANDICAP_CALLS {
            chooser.on_begin(id(0));
            chooser.on_begin(id(1));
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
    assert_eq!(subset.len(), SUBSET_MAX);
    assert_ne!(subset, used(&mut ready(2, 250), Mono(0)));
    chooser.set_replicas((0..250).rev().map(|number| replica(number, Ready)).collect());
    assert_eq!(used(&mut chooser, Mono(0)), subset);

    let failed = *subset.first().unwrap();
    chooser.on_failure(Mono(0), id(failed));
    let widened = used(&mut chooser, Mono(0));
    assert_eq!(widened.len(), SUBSET_MAX);
    assert_eq!(subset.difference(&widened).collect::<Vec<_>>(), [&failed]);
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
        let mut open: Vec<(Mono, NodeId, u64)> = Vec::new();
        for (step, noise) in (0_u64..).zip(noise) {
            let now = Mono(5_000 * step);
            for (_, peer, took) in open.extract_if(.., |(ends, ..)| *ends <= now) {
                chooser.on_answer(peer, Duration::from_millis(took));
                chooser.on_end(peer);
            }
            let peer = chooser.choose(now, &[]).unwrap();
            chooser.on_begin(peer);
            chooser.on_path(now, peer, path(step < 400 && peer == id(2), noise));
            let took = noise % slowest_ms;
            open.push((now.after(Duration::from_millis(took)), peer, took));
            shares[usize::from(peer.0[0])] += 1;
        }
        prop_assert!(shares.iter().all(|share| (500..=840).contains(share)), "{:?}", shares);
    }
}
