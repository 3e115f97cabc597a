//! How peers learn and remember which key is in force.

use std::assert_matches;

use homing_types::{RootKey, Wall};

use super::*;
use crate::records::cache::RecordCache;

#[test]
fn a_peer_that_last_saw_the_thief_refuses_him_when_it_returns() {
    for days in [0, 30] {
        let mut world = protected();
        steal(&mut world);
        let endpoint = world.nodes[&THIEF].settings.instance;
        world.kill(PEER);
        let old = rotate(&mut world, true);
        for n in [OWNER, THIEF, OTHER, RELAY] {
            world.kill(n);
        }
        world.run_for(secs(days * 86_400));
        restart(&mut world, RELAY);
        world.run_for(crate::limits::RECORDS_SWEEP + secs(1));
        restart(&mut world, PEER);
        let record = last_record(&world, &old, endpoint);
        assert_turned_away(&mut world, PEER, &record);

        world.kill(RELAY);
        world.log.clear();
        restart(&mut world, PEER);
        assert_turned_away(&mut world, PEER, &record);
        let dials_him = |output: &Output| match output {
            Output::Dial { target: DialTarget::Sockets { direct }, .. } => {
                direct.contains(&addr(THIEF))
            }
            _ => false,
        };
        assert!(!world.log.iter().any(|(_, output)| dials_him(output)));
    }
}

#[test]
fn without_a_relay_a_key_is_admitted_after_a_second_and_checked_later() {
    let mut world = protected();
    world.kill(PEER);
    let old = rotate(&mut world, true);
    world.kill(OWNER);
    world.kill(RELAY);
    restart(&mut world, PEER);
    let record = last_record(&world, &old, instance(THIEF, 1, 1));
    let link = knock(&mut world, PEER, &record);
    world.run_for(millis(900));
    assert!(!admits(&mut world, PEER, record.instance));
    world.run_for(millis(200));
    assert!(admits(&mut world, PEER, record.instance));
    assert!(world.heard(PEER, link).iter().any(|m| matches!(m, Message::EchoReply(_))));
    restart(&mut world, RELAY);
    world.run_for(secs(5));
    assert!(
        world.events(PEER).iter().any(|e| matches!(e, Event::KeyChanged { was_stolen: true, .. }))
    );
    assert!(!admits(&mut world, PEER, record.instance));
}

#[test]
fn no_key_outranks_a_retirement() {
    let mut world = protected();
    let tombstone = RootKey::from_seed([OWNER; 32]).retire(world.clock(OTHER).wall).unwrap();
    world.command(OTHER, Command::Retire(Box::new(tombstone))).unwrap();
    world.run_for(secs(2));
    assert!(world.agent(OWNER).key().replaced_by.unwrap().is_retirement());
    world.disks.remove(&OWNER);
    rotate(&mut world, true);
    assert!(world.agent(OWNER).key().replaced_by.unwrap().is_retirement());
    assert_matches!(world.command(PEER, ping(OWNER)), Err(Failure::Retired { .. }));
    let by_root = last_record(&world, &key(OWNER), instance(THIEF, 1, 1));
    assert_turned_away(&mut world, PEER, &by_root);
}

#[test]
fn a_peer_that_was_away_learns_that_an_unprotected_agent_is_retired() {
    let mut world = World::new();
    for n in [RELAY, OWNER, PEER, OTHER] {
        restart(&mut world, n);
    }
    world.run_for(secs(1));
    world.shake_hands(PEER, OWNER);
    world.kill(PEER);
    let tombstone = RootKey::from_seed([OWNER; 32]).retire(world.clock(OTHER).wall).unwrap();
    world.command(OTHER, Command::Retire(Box::new(tombstone))).unwrap();
    world.run_for(secs(2));
    for n in [OWNER, OTHER, RELAY] {
        world.kill(n);
    }
    // Gossip no longer carries the retirement.
    world.run_for(secs(30 * 86_400));
    restart(&mut world, RELAY);
    world.run_for(secs(1));
    restart(&mut world, PEER);
    let record = last_record(&world, &key(OWNER), instance(THIEF, 1, 1));
    knock(&mut world, PEER, &record);
    world.run_for(secs(1));
    assert!(
        world.events(PEER).iter().any(|e| matches!(e, Event::KeyChanged { was_stolen: true, .. }))
    );
    assert!(!admits(&mut world, PEER, record.instance));
}

#[test]
fn a_flood_of_identities_does_not_evict_a_certificate() {
    let mut world = World::new();
    let mut cache = RecordCache::new(Vec::new(), 16);
    for n in OWNER..100 {
        world.issue(n, true);
        let key = if n % 2 == 1 { world.keys[&n].clone() } else { key(n) };
        cache.keep(last_record(&world, &key, instance(n, 1, 1)), true);
        cache.make_room(|_| false);
        world.run_for(secs(3_600));
    }
    assert!(cache.len() <= 16);
    cache.sweep(world.clock(OWNER), |_| false);
    assert_eq!(cache.generation(id(OWNER)), world.keys[&OWNER].generation());
}

#[test]
fn a_full_cache_does_not_spare_the_thief_his_check() {
    let mut world = protected();
    world.kill(OTHER);
    let old = rotate(&mut world, true);
    let wall = world.clock(OTHER).wall;
    let flood = (0..crate::limits::RECORDS_PRIVATE_MAX as u64).map(|n| {
        let root = RootKey::from_seed(instance(0, n, 0).0);
        last_record(
            &world,
            &root.issue(wall, [0; 32], Default::default()).unwrap(),
            InstanceId([0; 32]),
        )
    });
    let records = flood.collect();
    world.disks.insert(OTHER, Stored { records, ..Stored::default() });
    restart(&mut world, OTHER);
    // The oldest record is the first to be evicted.
    let record = AgentRecord::new(old.public(), instance(THIEF, 1, 1), Seq(1), Wall(WALL));
    assert_turned_away(&mut world, OTHER, &record.sign(&old).unwrap());
}

#[test]
fn the_same_sequence_of_another_key_has_another_dht_digest() {
    let mut world = World::new();
    let [first, second] = [(); 2].map(|()| {
        world.issue(OWNER, true);
        let record = last_record(&world, &world.keys[&OWNER], instance(OWNER, 1, 1));
        homing_dht::store::digest(&Slot::agent(id(OWNER)), &homing_dht::Item::Agent(record))
    });
    assert_ne!(first, second);
}
