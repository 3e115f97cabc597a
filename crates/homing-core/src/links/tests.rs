//! Unit tests for the link modules.

use std::time::Duration;

use homing_types::{IdentityKey, InstanceId, Mono, NodeId};

use super::admission::Admission;
use super::duplicates;
use super::liveness::{Liveness, Verdict, probe_after};
use super::rate::Bucket;
use super::redial::{Redial, backoff};
use super::{Link, Links, PeerIdentity, hello};
use crate::io::{DialId, DialTarget, Door, LinkId, LinkUp};
use crate::limits::{DRAIN, PROBES_PER_SECOND_MAX, REDIAL};

fn at(millis: u64) -> Mono {
    Mono(millis * 1_000)
}

fn peer(n: u8) -> NodeId {
    NodeId([n; 32])
}

fn endpoint(n: u8) -> InstanceId {
    InstanceId([n; 32])
}

fn link(id: u64, dial: Option<u64>, remote: u8) -> Link {
    let (link, remote, dial) = (LinkId(id), endpoint(remote), dial.map(DialId));
    let mut link =
        Link::new(at(0), LinkUp { link, dial, remote, door: Door::Main, address: None }, true);
    link.proven = Some(PeerIdentity {
        peer: peer(2),
        instance: remote,
        public: false,
        at: at(0),
        confirmed: true,
    });
    link
}

#[test]
fn a_bucket_gives_its_burst_and_then_its_rate() {
    let mut bucket = Bucket::new(at(0), 3, 60);
    assert_eq!((0..5).filter(|_| bucket.take(at(0))).count(), 3);
    assert!(!bucket.take(at(999)));
    assert!(bucket.take(at(1_000)));
    assert!(!bucket.take(at(1_001)));
    assert_eq!((0..9).filter(|_| bucket.take(at(3_600_000))).count(), 3);
}

#[test]
fn after_a_move_a_link_must_answer_sooner() {
    let mut liveness = Liveness::new(at(0));
    liveness.put_on_trial(at(100));
    liveness.on_probe(at(100), 7);
    assert_eq!(liveness.deadline(1), at(350));
    assert_eq!(liveness.verdict(at(349), 1), Verdict::Healthy);
    assert_eq!(liveness.verdict(at(350), 1), Verdict::Suspect);
    liveness.suspect();
    liveness.put_on_trial(at(351));
    assert!(liveness.is_suspected(), "a second word of the change prolongs nothing");
    assert_eq!(liveness.verdict(at(351), 1), Verdict::Healthy);
    assert_eq!(liveness.deadline(1), at(600));
    assert_eq!(liveness.verdict(at(600), 1), Verdict::Dead);
    liveness.on_heard(at(599));
    assert!(liveness.is_suspected(), "that we hear does not say that we are heard");
    assert_eq!(liveness.verdict(at(600), 1), Verdict::Healthy, "but its streams may come back");
    liveness.on_pong(at(700), 7);
    assert!(!liveness.is_suspected());

    liveness.rtt = Some(Duration::from_millis(300));
    liveness.put_on_trial(at(1_000));
    assert_eq!(liveness.verdict(at(1_899), 1), Verdict::Probe, "three long round trips");
    assert_eq!(liveness.verdict(at(1_900), 1), Verdict::Suspect);
    liveness.rtt = Some(Duration::from_secs(5));
    liveness.restart_timers(at(2_000));
    liveness.put_on_trial(at(2_000));
    assert_eq!(liveness.verdict(at(3_000), 1), Verdict::Suspect, "but a second at most");
}

#[test]
fn a_slow_move_does_not_make_the_next_one_slower() {
    let mut liveness = Liveness::new(at(0));
    liveness.put_on_trial(at(100));
    liveness.on_probe(at(100), 7);
    liveness.on_pong(at(530), 7);
    assert_eq!(liveness.rtt, None, "it waited behind what was lost with the old path");
    liveness.on_heard(at(5_000));
    liveness.put_on_trial(at(5_000));
    assert_eq!(liveness.verdict(at(5_250), 1), Verdict::Suspect);
}

#[test]
fn silence_is_probed_then_given_up() {
    let mut liveness = Liveness::new(at(0));
    assert_eq!(liveness.verdict(at(799), 1), Verdict::Healthy);
    assert_eq!(liveness.verdict(at(800), 1), Verdict::Probe);
    liveness.on_probe(at(800), 7);
    assert_eq!(liveness.verdict(at(801), 1), Verdict::Healthy);
    assert_eq!(liveness.deadline(1), at(2_000));
    assert_eq!(liveness.verdict(at(2_000), 1), Verdict::Dead);
    liveness.on_heard(at(900));
    liveness.on_pong(at(900), 7);
    assert_eq!(liveness.rtt, Some(Duration::from_millis(100)));
    assert_eq!(liveness.deadline(1), at(1_700));
}

#[test]
fn many_links_are_probed_more_slowly() {
    let links = 640;
    let per_second = links as u128 * 1_000 / probe_after(links).as_millis();
    assert!(per_second <= u128::from(PROBES_PER_SECOND_MAX));
    assert_eq!(probe_after(1), Duration::from_millis(800));
}

fn redundant(
    now: Mono,
    links: &[&Link],
    me: NodeId,
    peer: NodeId,
    remote_main: Option<InstanceId>,
) -> Vec<LinkId> {
    duplicates::redundant(now, links, me, peer, remote_main).into_keys().collect()
}

#[test]
fn both_sides_drop_the_same_duplicate() {
    // As 1 sees it: link 10 was dialled by us, link 11 by peer 2. As 2 sees it: the reverse.
    let (mine, theirs) = (link(10, Some(1), 7), link(11, None, 7));
    assert_eq!(redundant(at(1), &[&mine, &theirs], peer(1), peer(2), None), [LinkId(11)]);
    let (mine, theirs) = (link(20, None, 7), link(21, Some(1), 7));
    assert_eq!(redundant(at(1), &[&mine, &theirs], peer(2), peer(1), None), [LinkId(21)]);
}

#[test]
fn only_the_dialler_drops_what_it_dialled_twice() {
    let (first, second) = (link(10, Some(1), 7), link(11, Some(2), 7));
    assert_eq!(redundant(at(1), &[&first, &second], peer(2), peer(1), None), [LinkId(11)]);
    let (first, second) = (link(10, None, 7), link(11, None, 7));
    assert!(redundant(at(1), &[&first, &second], peer(1), peer(2), None).is_empty());
}

#[test]
fn a_late_duplicate_link_is_closed_in_either_direction() {
    let (mine, mut theirs) = (link(10, Some(1), 7), link(11, None, 7));
    theirs.up_at = at(2_000);
    for (me, peer) in [(peer(1), peer(2)), (peer(2), peer(1))] {
        assert_eq!(redundant(at(1), &[&mine, &theirs], me, peer, None), [LinkId(11)]);
    }
}

#[test]
fn a_silent_winner_wins_nothing_yet() {
    let (mine, mut theirs) = (link(10, Some(1), 7), link(11, None, 7));
    theirs.liveness.on_heard(at(1_500));
    assert!(redundant(at(1_500), &[&mine, &theirs], peer(1), peer(2), None).is_empty());

    let (mut mine, theirs) = (link(10, Some(1), 7), link(11, None, 7));
    mine.liveness.put_on_trial(at(0));
    mine.liveness.suspect();
    assert!(redundant(at(1), &[&mine, &theirs], peer(1), peer(2), None).is_empty());
}

#[test]
fn a_suspect_link_is_not_used_while_another_exists() {
    let (mut front, mut main) = (link(10, Some(1), 7), link(11, None, 8));
    front.local_main = false;
    main.liveness.put_on_trial(at(0));
    let mut links = Links::default();
    for one in [front, main] {
        let proven = one.proven.expect("by `link`");
        let id = one.id;
        links.insert(one);
        links.prove(id, proven);
    }
    let best = |links: &Links| links.best(peer(2), Some(endpoint(8))).map(|l| l.id);
    assert_eq!(best(&links), Some(LinkId(11)), "main door first");
    links.link_mut(LinkId(11)).expect("put in").liveness.suspect();
    assert_eq!(best(&links), Some(LinkId(10)));
}

#[test]
fn a_main_door_link_makes_the_front_one_redundant() {
    let mut front = link(10, Some(1), 7);
    front.local_main = false;
    let main = link(11, None, 8);
    let both = [&front, &main];
    assert_eq!(redundant(at(1), &both, peer(2), peer(1), Some(endpoint(8))), [LinkId(10)]);
    assert!(redundant(at(1), &both, peer(2), peer(1), None).is_empty());
}

#[test]
fn attempts_come_ever_more_rarely() {
    assert_eq!(backoff(0), Duration::ZERO);
    assert_eq!(backoff(1), Duration::from_millis(200));
    assert_eq!(backoff(2), Duration::from_millis(400));
    assert_eq!(backoff(40), REDIAL.max);
}

#[test]
fn an_attempt_has_failed_when_all_its_dials_have() {
    let mut redial = Redial::due_at(at(0));
    let target = |n: u8| DialTarget::Sockets { direct: vec![([10, 0, 0, n], 1).into()] };
    let wait = Duration::from_millis(200);
    redial.on_attempt(
        at(0),
        vec![(DialId(1), Some(target(1))), (DialId(2), Some(target(2)))],
        wait,
    );
    assert!(redial.is_in_flight(&target(1)) && !redial.is_in_flight(&target(3)));
    redial.on_failed(at(10), DialId(1), wait);
    assert!(!redial.is_due(at(1_000)));
    redial.on_failed(at(20), DialId(2), wait);
    assert!(redial.is_due(at(220)));
    assert_eq!(redial.failures(), 1);
}

#[test]
fn a_good_link_is_replaced_at_once_and_a_bad_one_later() {
    let mut redial = Redial::default();
    redial.on_lost(at(0), true, Duration::from_secs(1));
    assert!(redial.is_due(at(0)));
    redial.on_lost(at(0), false, Duration::from_secs(1));
    assert!(!redial.is_due(at(999)) && redial.is_due(at(1_000)));
}

#[test]
fn the_old_runs_endpoints_drain_and_the_new_ones_stay() {
    let mut admission = Admission::default();
    assert!(admission.note(endpoint(1), peer(1), true));
    assert!(!admission.note(endpoint(1), peer(1), true), "admitted once");
    assert!(admission.note(endpoint(2), peer(1), true));
    admission.drain(at(0), peer(1), endpoint(2), |_| true);
    assert_eq!(admission.owner(endpoint(1)), Some(peer(1)));
    let end = at(0).after(DRAIN);
    assert_eq!(admission.deadline(), Some(end));
    assert_eq!(admission.leave(end), [(endpoint(1), true)]);
    assert_eq!(admission.owner(endpoint(1)), None);
    assert_eq!(admission.expel(peer(1)), [endpoint(2)]);
    assert_eq!(admission.admit(peer(1)), [endpoint(2)]);
}

#[test]
fn a_run_that_is_replaced_again_before_its_link_is_up_keeps_its_drain() {
    let mut admission = Admission::default();
    admission.note(endpoint(1), peer(1), true);
    admission.drain(at(0), peer(1), endpoint(2), |_| true);
    admission.note(endpoint(1), peer(1), true);
    admission.drain(at(100), peer(1), endpoint(2), |_| false);
    assert_eq!(admission.deadline(), Some(at(0).after(DRAIN)));
}

#[test]
fn only_the_identity_can_bind_an_endpoint_to_its_run() {
    let (key, other) = (IdentityKey::from_seed([1; 32]), IdentityKey::from_seed([2; 32]));
    let (run, main) = (endpoint(1), endpoint(2));
    let proof = hello::sign_proof(&key, run, main);
    assert!(proof.len() < 200);
    let record = |key: &homing_types::IdentityKey, run| {
        let (sequence, wall) = Default::default();
        homing_types::AgentRecord::new(key.public(), run, sequence, wall).sign(key).unwrap()
    };
    assert!(hello::binds(&record(&key, run), main, Some(&proof)));
    assert!(hello::binds(&record(&key, run), run, None));
    assert!(!hello::binds(&record(&key, run), main, None));
    assert!(!hello::binds(&record(&other, run), main, Some(&proof)));
    assert!(!hello::binds(&record(&key, endpoint(3)), main, Some(&proof)));
    assert!(!hello::binds(&record(&key, run), endpoint(3), Some(&proof)));
    assert!(!hello::binds(&record(&key, run), main, Some(&proof[1..])));
}

#[test]
fn a_peers_software_is_short_and_printable() {
    assert_eq!(hello::software("homing 0.1.0"), "homing 0.1.0");
    assert_eq!(hello::software("a\u{1b}[2Jb"), "a[2Jb");
    assert_eq!(hello::software(&"x".repeat(1_000)).len(), crate::limits::SOFTWARE_CHARS_MAX);
}

#[test]
fn the_accepting_side_probes_later_but_detects_failure_as_fast() {
    let (dialler, mut acceptor) = (Liveness::new(Mono(0)), Liveness::accepted(Mono(0)));
    assert_eq!(acceptor.verdict(dialler.deadline(1), 1), Verdict::Healthy);
    assert_eq!(acceptor.verdict(acceptor.deadline(1), 1), Verdict::Probe);
    acceptor.on_probe(acceptor.deadline(1), 7);
    assert_eq!(acceptor.verdict(Mono(2_000_000), 1), Verdict::Dead);
}

#[test]
fn a_quiet_link_is_probed_rarely_and_at_once_when_it_is_used() {
    let mut liveness = Liveness::new(at(0));
    liveness.on_heard(at(5_000));
    assert_eq!(liveness.deadline(1), at(65_000));
    liveness.use_until(at(32_000));
    assert_eq!(
        liveness.verdict(at(30_000), 1),
        Verdict::Probe,
        "its earlier silence does not count"
    );
    liveness.on_probe(at(30_000), 7);
    assert_eq!(liveness.verdict(at(31_199), 1), Verdict::Healthy);
    assert_eq!(liveness.verdict(at(31_200), 1), Verdict::Dead);
}

#[test]
fn a_slow_public_node_gets_more_time_until_it_is_fast_again() {
    let mut liveness = Liveness::new(at(0));
    liveness.tolerate_delays(Duration::ZERO);
    liveness.use_until(at(100_000));
    let mut answer_after = |sent: u64, took: u64| {
        liveness.on_probe(at(sent), 7);
        let allowed = liveness.deadline(1).since(at(sent));
        liveness.on_heard(at(sent + took));
        liveness.on_pong(at(sent + took), 7);
        allowed.as_millis()
    };
    assert_eq!(answer_after(10_000, 1_000), 1_200);
    assert_eq!(answer_after(20_000, 2_000), 3_000);
    let later = [30_000, 40_000, 50_000, 60_000].map(|sent| answer_after(sent, 10));
    assert_eq!(later, [6_000, 3_000, 1_500, 1_200]);
}

#[test]
fn a_peer_that_lags_is_probed_later_and_has_longer_for_a_while() {
    let mut liveness = Liveness::new(at(0));
    liveness.use_until(at(100_000));
    liveness.on_heard(at(1_100));
    liveness.on_answer(at(1_100), Duration::from_millis(1_100));
    assert_eq!(liveness.deadline(1), at(3_000));
    liveness.on_probe(at(3_000), 7);
    assert_eq!(liveness.deadline(1), at(8_000));
    liveness.on_heard(at(20_000));
    liveness.on_probe(at(20_800), 8);
    assert_eq!(liveness.deadline(1), at(22_000));
}

#[test]
fn an_answer_that_comes_after_the_next_probe_is_a_lag() {
    let second = |n: u64| Mono(n * 1_000_000);
    let mut liveness = Liveness::new(second(0));
    liveness.on_probe(second(1), 1);
    liveness.on_heard(second(2));
    liveness.on_probe(second(3), 2);
    liveness.on_pong(second(4), 1);
    assert_eq!(liveness.lag(second(4)).as_secs(), 3);
}
