//! A relay whose node is slow while its connection holds, and a caller that is slow itself.

use std::assert_matches;

use super::*;

const RELAY: u8 = 9;

/// Stops the relay's node from answering, and returns the worker's link to it. The members have no
/// direct address, or they would meet without it.
fn with_silent_relay() -> (Fleet, LinkId) {
    let mut fleet = Fleet::empty(member);
    let tokens = ["db", "worker"].map(|tag| fleet.invite(tag, |_| {}));
    for ((n, name), token) in [(DB, "postgres"), (WORKER, "worker-1")].into_iter().zip(tokens) {
        fleet.start(n, name);
        let facts =
            EndpointFacts { relays: vec![relay(RELAY)], online: true, ..Default::default() };
        fleet.world.input(n, Input::Endpoint(Box::new(facts)));
        fleet.join(n, &token).unwrap();
        fleet.world.run_for(millis(1_200));
    }
    let link = fleet.world.view(WORKER, RELAY).unwrap().links[0].link;
    fleet.world.input(WORKER, Input::Ports(PortEvent::Relayed { link, relayed: true }));
    fleet.world.dark.insert(RELAY);
    (fleet, link)
}

#[track_caller]
fn assert_calls_wait(fleet: &mut Fleet, seconds: u64) {
    for second in 0..seconds {
        let outcome = fleet.connect(WORKER, "postgres.research", "5432");
        assert_matches!(outcome, Err(Failure::Busy { .. }), "after {second} s: {outcome:?}");
    }
}

#[test]
fn the_link_to_a_slow_relay_lasts_until_its_connection_is_lost() {
    let (mut fleet, link) = with_silent_relay();
    // It must not close the link from its side.
    fleet.world.nodes.remove(&RELAY);
    assert_calls_wait(&mut fleet, 10);
    assert_eq!(fleet.world.was_closed(WORKER, link), None);
    fleet.world.input(WORKER, Input::LinkInDoubt { link });
    fleet.world.run_for(millis(10));
    assert!(fleet.world.was_closed(WORKER, link).is_some());
}

#[test]
fn a_tag_is_not_empty_because_the_relay_is_late_with_its_list() {
    let (mut fleet, _) = with_silent_relay();
    fleet.world.nodes.remove(&RELAY);
    for round in 0..12 {
        let tag = "tag:other".parse().unwrap();
        let outcome =
            fleet.world.command(WORKER, Command::Replicas { tag, service: None, timeout: secs(1) });
        assert_matches!(outcome, Err(Failure::Busy { .. }), "{round}: {outcome:?}");
        fleet.world.run_for(millis(200));
    }
}

#[test]
fn a_known_member_is_not_offline_while_a_crowded_relay_owes_an_answer() {
    let (mut fleet, link) = with_silent_relay();
    fleet.world.dark.clear();
    fleet.open_stream(WORKER);
    fleet.world.kill(DB);
    fleet.world.run_for(secs(3_600));
    let call = |fleet: &mut Fleet| {
        let (peer, service) = ("postgres.research".parse().unwrap(), "5432".parse().unwrap());
        fleet.world.command(WORKER, Command::Connect { peer, service, timeout: millis(1_700) })
    };
    let message = Box::new(crate::message::Message::Pace(10_000));
    fleet.world.input(WORKER, Input::Message { link, message });
    fleet.world.dark.insert(RELAY);
    for _ in 0..3 {
        let outcome = call(&mut fleet);
        assert_matches!(outcome, Err(Failure::Busy { .. }));
    }
    fleet.world.dark.clear();
    fleet.world.run_for(secs(60));
    assert_matches!(call(&mut fleet), Err(Failure::Offline { .. }));
}

#[test]
fn a_member_is_not_unknown_while_the_link_to_the_relay_is_being_restored() {
    let (mut fleet, link) = with_silent_relay();
    fleet.world.input(WORKER, Input::LinkDown { link, reason: "lost".into() });
    assert_calls_wait(&mut fleet, 7);
    fleet.world.dark.clear();
    fleet.world.run_for(secs(20));
    fleet.open_stream(WORKER);
}

#[test]
fn a_new_member_calls_neither_a_name_nor_a_tag_unknown_before_its_relay_has_spoken() {
    let (mut fleet, _, token) = Fleet::new(member);
    fleet.world.dark.insert(RELAY);
    fleet.start(5, "job");
    fleet.world.input(5, Input::Endpoint(Box::default()));
    fleet.join(5, &token).unwrap();
    for round in 0..5 {
        let by_name = fleet.connect(5, "postgres.research", "5432");
        assert_matches!(by_name, Err(Failure::Busy { .. }), "{round}: {by_name:?}");
        let tag = "tag:db".parse().unwrap();
        let by_tag =
            fleet.world.command(5, Command::Replicas { tag, service: None, timeout: secs(1) });
        assert_matches!(by_tag, Err(Failure::Busy { .. }), "{round}: {by_tag:?}");
    }
}

#[test]
fn a_caller_that_is_behind_keeps_its_dials_until_it_has_caught_up() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.world.run_for(secs(30));
    fleet.world.dark.insert(DB);
    fleet.world.begin(WORKER, Command::Ping { peer: name("postgres"), timeout: secs(1) });
    fleet.world.run_behind(&[WORKER], 6);
    assert!(fleet.world.agent(WORKER).state.requests.needs_link(id(DB)));
    fleet.world.run_for(secs(4));
    assert!(!fleet.world.agent(WORKER).state.requests.needs_link(id(DB)));
}

#[test]
fn a_member_without_its_relay_waits_for_a_name_or_tag_and_then_blames_the_relay() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.world.run_for(secs(70));
    fleet.world.kill(RELAY);
    fleet.world.run_for(secs(120));
    let timeout = secs(4);
    let by_name = Command::Ping { peer: "other.research".parse().unwrap(), timeout };
    let by_tag = Command::Replicas { tag: "tag:other".parse().unwrap(), service: None, timeout };
    for command in [by_name, by_tag] {
        let began = fleet.world.now;
        let outcome = fleet.world.command(WORKER, command);
        let Err(Failure::Timeout { what }) = outcome else { panic!("{outcome:?}") };
        assert!(what.contains("relay is unreachable"), "{what}");
        assert!(fleet.world.now.since(began) >= timeout / 2);
    }
}

#[test]
fn a_slow_relay_is_not_asked_the_same_again_at_once() {
    let (mut fleet, _) = with_silent_relay();
    fleet.world.nodes.remove(&RELAY);
    fleet.world.log.clear();
    let peer = "other.research".parse().unwrap();
    fleet.world.begin(WORKER, Command::Ping { peer, timeout: secs(20) });
    for expected in [1, 2] {
        fleet.world.run_for(secs(8));
        let finds = fleet.world.log.iter().filter(|(n, it)| *n == WORKER && crowds::is_find(it));
        assert_eq!(finds.count(), expected);
    }
}

/// Starts members that know each other only as fellows, and has the relay tell the worker of a
/// crowd. Returns the worker's link to the relay, which is direct.
fn with_crowded_relay() -> (Fleet, LinkId) {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.world.run_for(secs(30));
    let link = fleet.world.view(WORKER, RELAY).unwrap().links[0].link;
    fleet.world.inject(WORKER, link, crate::message::Message::Pace(5_000));
    (fleet, link)
}

#[test]
fn a_direct_link_to_a_crowded_relay_lasts_until_its_connection_is_lost() {
    let (mut fleet, link) = with_crowded_relay();
    fleet.world.dark.insert(RELAY);
    fleet.world.nodes.remove(&RELAY);
    fleet.world.begin(WORKER, Command::Ping { peer: name("other"), timeout: secs(20) });
    fleet.world.run_for(secs(20));
    assert_eq!(fleet.world.was_closed(WORKER, link), None);
    fleet.world.input(WORKER, Input::LinkInDoubt { link });
    fleet.world.run_for(millis(10));
    assert!(fleet.world.was_closed(WORKER, link).is_some());
}

#[test]
fn a_former_fellow_is_not_offline_while_a_crowded_relay_owes_its_record() {
    let (mut fleet, _) = with_crowded_relay();
    // A member forgets the addresses of such a fellow, but not its name.
    fleet.world.nodes.get_mut(&WORKER).unwrap().agent.state.connections.addresses =
        Default::default();
    fleet.world.dark.insert(RELAY);
    assert_calls_wait(&mut fleet, 4);
}

#[test]
fn a_crowded_relay_may_take_back_its_verdict_while_an_introduction_is_under_way() {
    for is_back in [true, false] {
        let (mut fleet, _) = with_crowded_relay();
        fleet.world.dark.insert(DB);
        let (peer, service) = ("postgres.research".parse().unwrap(), "5432".parse().unwrap());
        let connect = Command::Connect { peer, service, timeout: millis(1_700) };
        let early = fleet.world.command(WORKER, connect);
        assert!(fleet.world.agent(WORKER).state.fleets.machine.is_reported_stopped(id(DB)));
        assert_matches!(early, Err(Failure::Busy { .. }));
        if is_back {
            fleet.world.dark.clear();
            fleet.world.run_for(secs(3));
            fleet.open_stream(WORKER);
        } else {
            let late = fleet.connect(WORKER, "postgres.research", "5432");
            assert_matches!(late, Err(Failure::Offline { .. }));
        }
    }
}
