//! Tests that work queues, and that a busy peer is told from a dead one.

use std::assert_matches;

use homing_types::{AgentRecord, Mono, Seq};

use super::world::*;
use crate::agent::overload;
use crate::io::*;
use crate::limits::{BUSY_MAX, DIALS_BACKGROUND_MAX, DIALS_MAX};
use crate::message::Message;

/// Builds two friends with a stream between them, freezes the second, and returns the first one's link.
fn frozen_friend() -> (World, LinkId) {
    let mut world = World::friends();
    world.command(1, Command::Fleet(in_use(&[id(2)]))).unwrap();
    world.run_for(secs(5));
    let link = world.view(1, 2).unwrap().links[0].link;
    // Unlike a kill, this closes no link.
    world.nodes.remove(&2);
    (world, link)
}

/// Lists the nodes whose instances node 1 has dialled, in order.
fn dialled(world: &World) -> Vec<u8> {
    let dials = world.log.iter().filter_map(|entry| match entry {
        (1, Output::Dial { target: DialTarget::Endpoint { endpoint, .. }, .. }) => {
            Some(endpoint.0[0])
        }
        _ => None,
    });
    dials.collect()
}

#[test]
fn a_peer_whose_transport_responds_keeps_its_link_but_not_for_ever() {
    let (mut world, link) = frozen_friend();
    let acknowledge_for = |world: &mut World, seconds: u64| {
        for _ in 0..2 * seconds {
            world.run_for(millis(500));
            world.input(1, Input::LinkAlive { link });
        }
    };
    let request = world.begin(1, ping(2));
    acknowledge_for(&mut world, 20);
    assert_matches!(world.replies[&request], Err(Failure::Busy { .. }));
    assert_eq!(world.links(1, 2), 1);
    acknowledge_for(&mut world, BUSY_MAX.as_secs());
    assert_eq!(world.links(1, 2), 0);
}

/// Returns whether node 1 waits on for node 2, although nothing is known to be overloaded.
fn waits_without_overload(world: &World, since: Mono) -> bool {
    let (agent, now) = (world.agent(1), world.clock(1));
    assert!(!overload::is_busy(&agent.state, now.mono, id(2), since));
    agent.is_busy(now, id(2), since)
}

#[test]
fn a_peer_is_not_silent_before_it_has_been_asked() {
    let mut world = World::friends();
    world.run_for(secs(5));
    let link = world.view(1, 2).unwrap().links[0].link;
    world.inject(1, link, Message::Pace(5_000));
    world.nodes.remove(&2);
    let since = world.clock(1).mono;
    world.run_for(millis(1_700));
    assert!(waits_without_overload(&world, since));
    world.run_for(secs(60));
    assert!(!waits_without_overload(&world, world.clock(1).mono));
}

#[test]
fn a_peer_that_has_closed_its_link_during_a_wait_gets_one_more_period() {
    let mut world = World::friends();
    world.run_for(secs(5));
    let since = world.clock(1).mono;
    world.run_for(secs(1));
    world.command(1, ping(2)).unwrap();
    world.kill(2);
    world.run_for(millis(1_300));
    assert!(waits_without_overload(&world, since));
    world.run_for(secs(2));
    assert!(!waits_without_overload(&world, since));
}

#[test]
fn no_peer_is_blamed_while_its_answer_may_be_waiting_here() {
    let (mut world, _) = frozen_friend();
    let unproven = world.stranger(1, instance(5, 1, 1));
    for _ in 0..16 {
        world.run_for(millis(500));
        world.note_backlog(1);
    }
    assert_eq!(world.links(1, 2), 1);
    assert_eq!(world.was_closed(1, unproven), None);
    world.run_for(millis(1_300));
    assert_eq!(world.links(1, 2), 0);
    assert!(world.was_closed(1, unproven).is_some());
}

#[test]
fn a_peer_is_offline_only_once_this_agent_has_caught_up() {
    let (mut world, _) = frozen_friend();
    world.run_for(secs(3));
    let request = world.begin(1, ping(2));
    world.run_for(secs(1));
    world.note_backlog(1);
    world.run_for(secs(1));
    assert_matches!(world.replies[&request], Err(Failure::Busy { .. }));
    assert_matches!(world.command(1, ping(2)), Err(Failure::Offline { .. }));
}

#[test]
fn wakeups_that_are_late_again_and_again_probe_a_quiet_link_only_at_first() {
    let mut world = World::friends();
    world.run_for(secs(40));
    let link = world.view(1, 2).unwrap().links[0].link;
    for round in 0..8 {
        world.log.clear();
        // The stranger's time for a `Hello` provides the wakeup.
        world.stranger(1, instance(5, round, 1));
        world.run_for(millis(4_900));
        world.now = world.now.after(secs(1));
        world.run_for(millis(10));
        let was_probed = world.heard(1, link).iter().any(|it| matches!(it, Message::Ping(_)));
        // The second round still sees the probes that follow a suspend.
        assert!(round == 1 || was_probed == (round == 0), "round {round}");
    }
}

#[test]
fn dials_wait_their_turn_and_dead_peers_give_up_their_slots() {
    let mut world = World::new();
    let peers: Vec<u8> = (10..).take(DIALS_MAX + 2).collect();
    let wall = world.clock(1).wall;
    for &n in &peers {
        world.start(n, settings(n, 1));
        world.dark.insert(n);
        let mut record = AgentRecord::new(key(n).public(), instance(n, 1, 1), Seq(1), wall);
        record.direct = vec![addr(n)];
        world.disks.entry(1).or_default().records.push(record.sign(&key(n)).unwrap());
    }
    world.start(1, settings(1, 1));
    for &n in &peers {
        world.command(1, handshake(n)).unwrap();
    }
    assert_eq!(dialled(&world), peers[..DIALS_BACKGROUND_MAX]);
    world.run_for(millis(1_100));
    assert_eq!(dialled(&world), peers);
    world.run_for(secs(7));
    assert_eq!(dialled(&world), peers, "a dial that hangs is not doubled");
}

#[test]
fn a_command_waits_for_a_relay_that_is_slow_to_link() {
    let mut world = World::fleet(&[2]);
    // The first dial hangs for 10 s.
    world.dark.insert(9);
    world.start(1, member(1, 1));
    world.run_for(millis(10));
    world.dark.clear();
    assert_matches!(world.command(1, ping(2)), Err(Failure::Busy { .. }));
    let request = world.begin(1, Command::Resolve { peer: name("agent-2"), timeout: secs(10) });
    world.run_for(secs(3));
    assert!(!world.replies.contains_key(&request));
    world.command(1, Command::NetworkChanged).unwrap();
    world.run_for(secs(1));
    assert_matches!(world.replies[&request], Ok(Answer::Resolved(_)));
}

#[test]
fn a_peer_that_lagged_has_longer_to_answer_on_its_next_link_too() {
    for has_lagged in [false, true] {
        let (mut world, link) = frozen_friend();
        for _ in 0..6 {
            world.run_for(millis(500));
            if has_lagged {
                world.input(1, Input::LinkAlive { link });
            }
        }
        world.input(1, Input::LinkDown { link, reason: "lost".into() });
        let record = world.view(1, 2).unwrap().record.unwrap();
        let next = world.stranger(1, record.instance);
        world.inject(1, next, super::instances::hello(&record));
        world.run_for(secs(4));
        assert_eq!(world.links(1, 2), usize::from(has_lagged));
        world.run_for(secs(11));
        assert_eq!(world.links(1, 2), 0);
    }
}

#[test]
fn coming_online_does_not_double_the_first_dial_of_a_relay() {
    let mut world = World::fleet(&[]);
    world.start(1, member(1, 1));
    let facts = world.agent(1).state.instance.facts.clone().unwrap();
    for online in [false, true] {
        world.input(1, Input::Endpoint(Box::new(EndpointFacts { online, ..facts.clone() })));
    }
    world.run_for(secs(1));
    assert_eq!(world.links(1, 9), 1);
    assert_eq!(world.agent(1).counters().dials, 1);
}
