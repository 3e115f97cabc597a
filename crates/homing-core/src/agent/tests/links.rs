//! Tests of link authentication, duplicates, liveness, rate limits and upgrades.

use std::assert_matches;

use super::instances::{hello, record};
use super::world::*;
use crate::io::*;
use crate::limits::{LINKS_PER_PEER_MAX, LINKS_UNPROVEN_MAX, MESSAGES_BURST};
use crate::message::{ByeReason, Message};
use homing_types::Service;

#[test]
fn crossing_dials_end_in_one_link_on_both_sides() {
    let mut world = World::new();
    let hint = |n| PeerHint::At { peer: Some(PeerRef::NodeId(id(n))), direct: vec![addr(n)] };
    world.start_offline(1, Settings { peers: vec![hint(2)], ..settings(1, 1) });
    world.start_offline(2, Settings { peers: vec![hint(1)], ..settings(2, 1) });
    world.go_online(1);
    world.go_online(2);
    world.run_for(secs(1));
    assert_eq!((world.agent(1).counters().dials, world.agent(2).counters().dials), (1, 1));
    assert!(world.log.iter().any(|(_, output)| matches!(output, Output::LinkReplaced(_))));
    assert_eq!((world.links(1, 2), world.links(2, 1)), (1, 1));
    world.run_for(secs(60));
    assert_eq!((world.links(1, 2), world.links(2, 1)), (1, 1));
}

#[test]
fn a_link_whose_dialler_has_moved_is_replaced_without_a_gap() {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    world.run_for(secs(3));
    let link_of = |world: &World, n, peer| world.view(n, peer).unwrap().links[0].link;
    let dialled =
        |n, peer| world.agent(n).state.connections.links.of(id(peer)).any(|it| it.dial.is_some());
    let (host, mover) = if dialled(1, 2) { (2, 1) } else { (1, 2) };
    let old = link_of(&world, host, mover);

    world.log.clear();
    world.input(host, Input::LinkMoved { link: old });
    world.run_for(secs(2));
    assert_eq!((world.links(1, 2), world.links(2, 1)), (1, 1));
    assert_ne!(link_of(&world, host, mover), old);
    assert!(!world.events(host).iter().any(|it| matches!(it, Event::PeerDisconnected { .. })));
}

#[test]
fn a_message_that_crosses_the_close_of_a_duplicate_is_answered() {
    let mut world = World::new();
    let hint = |n| PeerHint::At { peer: Some(PeerRef::NodeId(id(n))), direct: vec![addr(n)] };
    world.start_offline(1, Settings { peers: vec![hint(2)], ..settings(1, 1) });
    world.start_offline(2, Settings { peers: vec![hint(1)], ..settings(2, 1) });
    world.go_online(1);
    world.go_online(2);
    let closed_by_one = |world: &World| {
        world.log.iter().find_map(|(n, output)| match output {
            Output::Close { link, reason: ByeReason::Duplicate } if *n == 1 => Some(*link),
            _ => None,
        })
    };
    for _ in 0..1_000 {
        if closed_by_one(&world).is_none() {
            world.run_for(millis(1));
        }
    }

    let closed = closed_by_one(&world).expect("the dials have crossed");
    world.inject(1, closed, Message::Echo(7));
    let kept = world.view(1, 2).unwrap().links[0].link;
    assert!(world.heard(1, kept).iter().any(|it| matches!(it, Message::EchoReply(_))));
}

#[test]
fn friends_behind_relays_end_up_with_one_link_between_their_main_doors() {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    world.run_for(secs(3));
    let view = world.view(1, 2).unwrap();
    assert_eq!(view.links.len(), 1);
    assert_eq!(view.links[0].door, Door::Main);
    assert_eq!(view.links[0].endpoint, world.nodes[&2].settings.main);
    assert!(view.network.is_some());
    for (n, other) in [(1, 2), (2, 1)] {
        let is_told = |it: &Output| matches!(it, Output::LinkReplaced(peer) if *peer == id(other));
        assert!(world.log.iter().any(|(who, output)| *who == n && is_told(output)));
    }
    let dials = world.agent(1).counters().dials + world.agent(2).counters().dials;
    world.run_for(secs(120));
    assert_eq!(world.agent(1).counters().dials + world.agent(2).counters().dials, dials);
}

#[test]
fn a_stream_has_a_target_and_a_permission_as_soon_as_the_main_door_stands() {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    let service: Service = "8080".parse().unwrap();
    let peer = PeerRef::NodeId(id(2));
    let connect = Command::Connect { peer, service: service.clone(), timeout: secs(2) };
    let Ok(Answer::Connected { target, .. }) = world.command(1, connect) else { panic!() };
    let main = world.nodes[&2].settings.main;
    assert_matches!(target, DialTarget::Endpoint { endpoint, from: Door::Main, .. } if endpoint == main);
    let endpoint = world.nodes[&1].settings.main;
    let may = world.command(2, Command::Authorize { endpoint, service: service.clone() });
    assert_matches!(may, Ok(Answer::Authorized { .. }));
    world.command(2, revoke(1)).unwrap();
    let may = world.command(2, Command::Authorize { endpoint, service });
    assert!(may.is_err());
}

#[test]
fn a_stranger_behind_a_relay_learns_no_address() {
    let mut world = World::fleet(&[1, 2]);
    world.log.clear();
    world.command(1, handshake(2)).unwrap();
    world.run_for(secs(5));
    assert_eq!(world.state(2, 1), TrustState::Pending);
    for (_, output) in &world.log {
        assert!(!matches!(output, Output::Send { message: Message::Candidates(_), .. }));
        if let Output::Dial { target: DialTarget::Endpoint { from, direct, .. }, .. } = output {
            assert!(*from == Door::Front && direct.is_empty());
        }
    }
    let public = world.agent(1).own_record().unwrap();
    assert!(public.direct.is_empty() && !public.relays.is_empty());
}

#[test]
fn a_link_that_never_says_who_it_is_is_closed_after_five_seconds() {
    let mut world = World::new();
    world.start(1, settings(1, 1));
    let link = world.stranger(1, instance(5, 1, 1));
    world.run_for(millis(4_900));
    assert_eq!(world.was_closed(1, link), None);
    world.run_for(millis(200));
    assert_eq!(world.was_closed(1, link), Some(ByeReason::Protocol));
}

#[test]
fn messages_before_hello_are_ignored() {
    let mut world = World::pair();
    let link = world.stranger(1, world.nodes[&2].settings.instance);
    world.log.clear();
    world.inject(1, link, Message::Echo(1));
    world.inject(1, link, Message::Watch(vec![id(2)]));
    assert!(world.heard(1, link).is_empty());
    world.input(1, Input::Garbage { link });
    assert_eq!(world.was_closed(1, link), Some(ByeReason::Protocol));
}

#[test]
fn a_hello_is_accepted_only_from_the_instance_it_names() {
    let mut world = World::new();
    world.start(1, settings(1, 1));
    let victim = record(5, 1, WALL, world.clock(1).wall);
    let link = world.stranger(1, instance(6, 1, 1));
    world.inject(1, link, hello(&victim));
    assert_eq!(world.was_closed(1, link), Some(ByeReason::RecordRefused));
    let link = world.stranger(1, victim.instance);
    world.inject(1, link, hello(&victim));
    assert_eq!(world.was_closed(1, link), None, "its own link");
}

#[test]
fn who_talks_too_fast_is_shed() {
    let mut world = World::new();
    world.start(1, settings(1, 1));
    let stranger = record(5, 1, WALL, world.clock(1).wall);
    let link = world.stranger(1, stranger.instance);
    world.inject(1, link, hello(&stranger));
    for n in 0..=MESSAGES_BURST {
        world.inject(1, link, Message::Ping(n));
    }
    assert_eq!(world.was_closed(1, link), Some(ByeReason::Overload));
    assert!(world.agent(1).counters().messages_shed > 0);
}

#[test]
fn the_unproven_cannot_crowd_out_the_rest() {
    let mut world = World::friends();
    let mut last = LinkId(0);
    for n in 0..=LINKS_UNPROVEN_MAX {
        last = world.stranger(1, instance(100, n as u64, 1));
    }
    assert_eq!(world.was_closed(1, last), Some(ByeReason::Overload));
    assert_matches!(world.command(1, ping(2)), Ok(Answer::Pinged { .. }));
}

#[test]
fn a_full_set_of_dead_links_leaves_room_for_their_replacements() {
    let mut world = World::new();
    world.start(1, settings(1, 1));
    let peer = record(5, 1, WALL, world.clock(1).wall);
    let mut connect = || {
        let link = world.stranger(1, peer.instance);
        world.inject(1, link, hello(&peer));
        world.was_closed(1, link)
    };
    let (dead, new) = (4, 4);
    for _ in 0..dead + new {
        assert_eq!(connect(), None);
    }
    let refused = (0..LINKS_PER_PEER_MAX).find_map(|_| connect());
    assert_eq!(refused, Some(ByeReason::Duplicate));
}

#[test]
fn after_a_sleep_no_link_is_blamed() {
    let mut world = World::friends();
    world.run_for(secs(5));
    let dead = world.agent(1).counters().links_dead;
    // The machine is suspended for a minute, then all agents wake at once.
    world.now = world.now.after(secs(60));
    world.run_for(millis(10));
    assert_eq!(world.agent(1).counters().links_dead, dead);
    assert_eq!(world.links(1, 2), 1);
    world.run_for(secs(5));
    assert_eq!(world.links(1, 2), 1);
}

#[test]
fn a_link_that_does_not_move_along_gets_a_twin_before_it_is_given_up() {
    for other in [1, 2] {
        let mut world = World::friends();
        world.run_for(secs(3));
        world.block(1, 2);
        world.log.clear();
        world.command(1, Command::NetworkChanged).unwrap();
        world.run_for(millis(450));
        assert!(world.links(1, 2) > 1, "the old one may still come back");
        assert!(world.command(other, ping(3 - other)).is_ok());
        world.run_for(secs(3));
        assert_eq!((world.links(1, 2), world.links(2, 1)), (1, 1));
        let gone = |event: &&Event| matches!(event, Event::PeerDisconnected { .. });
        assert_eq!(world.events(1).into_iter().chain(world.events(2)).filter(gone).count(), 0);
    }
}

#[test]
fn a_link_that_moves_along_late_survives_its_twin_or_yields_to_it() {
    let mut world = World::friends();
    world.run_for(secs(3));
    world.block(1, 2);
    world.command(1, Command::NetworkChanged).unwrap();
    world.run_for(millis(450));
    world.stuck.clear();
    world.run_for(secs(3));
    assert_eq!((world.links(1, 2), world.links(2, 1)), (1, 1));
    assert!(world.command(1, ping(2)).is_ok());
}

#[test]
fn a_stopped_agent_says_goodbye_and_dials_no_more() {
    let mut world = World::friends();
    world.log.clear();
    world.command(1, Command::Stop).unwrap();
    world.run_for(secs(10));
    let bye =
        |o: &Output| matches!(o, Output::Send { message: Message::Bye(ByeReason::Stopping), .. });
    assert!(world.log.iter().any(|(n, o)| *n == 1 && bye(o)));
    assert!(!world.log.iter().any(|(n, o)| *n == 1 && matches!(o, Output::Dial { .. })));
}

#[test]
fn a_peer_that_is_gone_is_dialled_ever_more_rarely() {
    let mut world = World::friends();
    world.kill(2);
    world.log.clear();
    world.run_for(secs(600));
    let dials = world.log.iter().filter(|(_, o)| matches!(o, Output::Dial { .. })).count();
    assert!((20..200).contains(&dials), "{dials}");
}

#[test]
fn peers_that_know_each_others_last_addresses_meet_without_anybody_else() {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    world.run_for(secs(2));
    (1..=2).chain([9]).for_each(|n| world.kill(n));
    world.run_for(secs(1));
    world.start(1, settings(1, 2));
    world.start(2, settings(2, 2));
    world.run_for(secs(2));
    assert_matches!(world.command(1, ping(2)), Ok(Answer::Pinged { .. }));
}

#[test]
fn back_online_everything_is_tried_at_once() {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    let facts = |online| {
        let relays = vec![relay(9)];
        let direct = vec![addr(1)];
        Input::Endpoint(Box::new(EndpointFacts { relays, direct, online, ..Default::default() }))
    };
    world.dark.extend([2, 9]);
    world.input(1, facts(false));
    world.run_for(secs(120));
    assert_eq!(world.links(1, 2), 0);
    world.dark.clear();
    world.input(1, facts(true));
    world.run_for(millis(500));
    assert!(world.links(1, 2) > 0);
}

/// Builds two friends that have had nothing to say for a while.
fn idle_friends() -> World {
    let mut world = World::friends();
    world.run_for(secs(40));
    world
}

fn probes_sent(world: &World, n: u8) -> usize {
    let is_probe = |o: &Output| matches!(o, Output::Send { message: Message::Ping(_), .. });
    world.log.iter().filter(|(who, output)| *who == n && is_probe(output)).count()
}

#[test]
fn an_idle_link_is_probed_once_a_minute_even_if_the_peer_probes_it_often() {
    let mut world = idle_friends();
    world.log.clear();
    world.run_for(secs(600));
    assert!((9..=11).contains(&(probes_sent(&world, 1) + probes_sent(&world, 2))));

    world.command(2, Command::Fleet(in_use(&[id(1)]))).unwrap();
    world.run_for(secs(60));
    assert!(probes_sent(&world, 2) > 60);
    assert!(probes_sent(&world, 1) <= 11);
}

#[test]
fn a_dead_peer_with_open_streams_is_noticed_in_two_seconds() {
    let mut world = idle_friends();
    world.command(1, Command::Fleet(in_use(&[id(2)]))).unwrap();
    world.run_for(secs(100));
    world.dark.insert(2);
    world.run_for(millis(2_050));
    assert_eq!(world.links(1, 2), 0);
}

#[test]
fn silent_streams_have_their_link_probed_less_often_until_they_resume() {
    let report = |world: &mut World, silent| {
        world
            .command(1, Command::Fleet(FleetCommand::InUse { peers: vec![id(2)], silent }))
            .unwrap()
    };
    for (resumes, noticed_within) in [(false, 5_750), (true, 1_250)] {
        let mut world = idle_friends();
        report(&mut world, vec![id(2)]);
        world.log.clear();
        world.run_for(secs(90));
        assert!((19..=21).contains(&probes_sent(&world, 1)), "{}", probes_sent(&world, 1));

        world.dark.insert(2);
        if resumes {
            world.run_for(secs(1));
            report(&mut world, Vec::new());
        }
        world.run_for(millis(noticed_within));
        assert_eq!(world.links(1, 2), 0);
    }
}

#[test]
fn a_quiet_link_is_checked_when_it_is_needed_or_in_doubt() {
    let wakers: [fn(LinkId) -> Input; 3] = [
        |link| Input::LinkInDoubt { link },
        |_| Input::Command { request: RequestId(0), command: ping(2) },
        |_| {
            let (endpoint, service) = (instance(2, 1, 1), "8080".parse().unwrap());
            let command = Command::Authorize { endpoint, service };
            Input::Command { request: RequestId(0), command }
        },
    ];
    for wake in wakers {
        let mut world = idle_friends();
        world.dark.insert(2);
        world.run_for(secs(10));
        let link = world.view(1, 2).unwrap().links[0].link;
        world.input(1, wake(link));
        world.run_for(millis(1_100));
        assert_eq!(world.links(1, 2), 1);
        world.run_for(millis(200));
        assert_eq!(world.links(1, 2), 0);
    }
}

#[test]
fn a_quiet_link_that_only_one_side_has_lost_gives_way_to_a_new_one() {
    let mut world = idle_friends();
    let link = world.view(1, 2).unwrap().links[0].link;
    world.block(1, 2);
    world.input(1, Input::LinkDown { link, reason: "reset".into() });
    world.run_for(secs(3));
    assert_eq!((world.links(1, 2), world.links(2, 1)), (1, 1));
    assert!(world.command(2, ping(1)).is_ok());
}
