//! When the local network is asked for a peer, and who gets an answer there.

use super::*;
use crate::lan::Note;

fn on_lan(n: u8, run: u64) -> Settings {
    Settings { multicast_dns: true, ..settings(n, run) }
}

fn relayed_on_lan(n: u8, run: u64) -> Settings {
    Settings { multicast_dns: true, ..relayed(n, run) }
}

fn notes_of(world: &World, n: u8) -> Vec<Vec<u8>> {
    let notes = world.log.iter().filter_map(|(who, output)| match output {
        Output::Lan(LanRequest::Send { note, .. }) if *who == n => Some(note.clone()),
        _ => None,
    });
    notes.collect()
}

/// Delivers a note, and returns the answer.
fn deliver(world: &mut World, n: u8, note: Vec<u8>) -> Option<Vec<u8>> {
    world.log.clear();
    world.begin(n, Command::Lead(LeadCommand::Note { note, source: addr(200).ip() }));
    notes_of(world, n).pop()
}

fn question(world: &World, from: u8) -> Note {
    Note {
        from: key(from).public(),
        id: world.now.0,
        is_answer: false,
        issued: world.clock(from).wall,
        endpoint: instance(from, 1, 1),
        direct: vec![addr(from)],
        membership: None,
    }
}

/// Stops two friends, and makes each remember the other at `last`.
fn parted(last: &str) -> World {
    let mut world = World::friends();
    for (n, other) in [(1, 2), (2, 1)] {
        world.kill(n);
        let last = vec![(id(other), vec![last.parse().unwrap()])];
        world.disks.get_mut(&n).unwrap().last_addresses = last;
    }
    world
}

#[test]
fn only_a_silent_peer_nearby_is_asked_for_and_ever_more_rarely() {
    for (last, multicast_dns, expected) in [
        ("192.168.1.7:1", true, 10..20),
        // This agent has got the peer's address.
        ("10.0.0.1:1", true, 10..20),
        ("192.168.1.7:1", false, 0..1),
        ("203.0.113.7:1", true, 0..1),
        ("127.0.0.1:1", true, 0..1),
    ] {
        let mut world = parted(last);
        world.start(1, Settings { multicast_dns, ..settings(1, 2) });
        world.run_for(secs(600));
        let questions = notes_of(&world, 1).len();
        assert!(expected.contains(&questions), "{last}: {questions}");
    }
}

#[test]
fn a_record_that_repeats_the_stored_addresses_leaves_a_peer_on_this_host() {
    let mut world = World::friends();
    let record = Box::new(world.agent(2).own_record().unwrap().clone());
    world.kill(1);
    world.kill(2);

    // The host had the peer's address until now, and had not saved its latest record.
    let last = (id(2), vec![addr(2), ([127, 0, 0, 1], addr(2).port()).into()]);
    let disk = world.disks.get_mut(&1).unwrap();
    disk.records.clear();
    disk.last_addresses = vec![last.clone()];
    world.start(1, on_lan(1, 2));
    world.begin(1, Command::Lead(LeadCommand::Ticket { record, direct: vec![addr(2)] }));

    world.run_for(secs(60));
    assert!(world.disks[&1].last_addresses.contains(&last));
    assert!(notes_of(&world, 1).is_empty());
}

#[test]
fn a_question_is_answered_once_and_leads_to_a_link() {
    let mut world = parted("192.168.1.7:1");
    world.issue(1, false);
    world.start(1, on_lan(1, 2));
    world.start(2, on_lan(2, 2));
    world.run_for(secs(2));
    assert_eq!(world.links(1, 2), 0);
    let asked = notes_of(&world, 1).remove(0);
    let answer = deliver(&mut world, 2, asked.clone()).unwrap();
    assert_eq!(deliver(&mut world, 1, answer), None);
    assert!(world.command(1, ping(2)).is_ok());
    let by_replaced_key = question(&world, 1).sign(&key(1), id(2));
    assert_eq!(deliver(&mut world, 2, by_replaced_key), None);
    for _ in 0..3 {
        assert_eq!(deliver(&mut world, 2, asked.clone()), None);
        world.run_for(secs(700));
        assert!(notes_of(&world, 1).is_empty());
    }
}

#[test]
fn members_get_an_answer_but_strangers_and_revoked_ones_do_not() {
    let (mut fleet, _, token) = Fleet::new(relayed_on_lan);
    let record = fleet.world.agent(WORKER).own_record().unwrap();
    let membership = homing_types::fleet::Membership::encoded_in(record).pop();
    let is_answered = |world: &mut World, from: u8, signer: u8, to: u8| {
        world.run_for(secs(1));
        let note = Note { membership: membership.clone(), ..question(world, from) };
        deliver(world, DB, note.sign(&key(signer), id(to))).is_some()
    };
    assert!(is_answered(&mut fleet.world, WORKER, WORKER, DB));
    assert!(!is_answered(&mut fleet.world, 7, 7, DB));
    assert!(!is_answered(&mut fleet.world, WORKER, 7, DB));
    assert!(!is_answered(&mut fleet.world, WORKER, WORKER, ADMIN));
    fleet.publish(Body::Revocation { invitation: token.invitation().key });
    assert!(!is_answered(&mut fleet.world, WORKER, WORKER, DB));
}

#[test]
fn nobody_is_asked_for_while_the_relay_works() {
    let (mut fleet, ..) = Fleet::new(relayed_on_lan);
    fleet.world.shake_hands(WORKER, ADMIN);
    fleet.world.kill(ADMIN);
    fleet.world.run_for(secs(60));
    assert!(notes_of(&fleet.world, WORKER).is_empty());
}
