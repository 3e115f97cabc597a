//! What becomes of trust when a key is replaced.

use homing_types::permit::{CallLimits, Filter, GrantLimits};

use super::*;
use crate::io::TrustState::{Expired, Mutual};

fn is_listed(world: &World, peer: u8) -> bool {
    world.agent(OWNER).key().statements.iter().any(|statement| statement.to == id(peer))
}

#[test]
fn five_planned_rotations_keep_trust_and_aliases() {
    let mut world = protected();
    let alias =
        Command::Alias { name: "db".parse().unwrap(), peer: Some(PeerRef::NodeId(id(OWNER))) };
    world.command(PEER, alias).unwrap();
    world.log.clear();
    for _ in 0..5 {
        let old = rotate(&mut world, false);
        world.command(PEER, Command::Ping { peer: name("db"), timeout: millis(50) }).unwrap();
        world.command(OWNER, ping(PEER)).unwrap();
        let record = last_record(&world, &old, instance(THIEF, 1, 1));
        assert_turned_away(&mut world, PEER, &record);
    }
    let events = world.events(PEER);
    assert_eq!(
        events.iter().filter(|e| matches!(e, Event::KeyChanged { was_stolen: false, .. })).count(),
        5
    );
    assert!(!events.iter().any(|e| matches!(e, Event::TrustChanged { .. })));
}

#[test]
fn after_a_theft_every_grant_waits_for_the_owner() {
    for has_store in [true, false] {
        let mut world = protected();
        let door = steal(&mut world);
        world.command(OTHER, handshake(OWNER)).unwrap();
        world.run_for(secs(1));
        world.command(THIEF, approve(OTHER)).unwrap();
        world.run_for(secs(1));
        assert_eq!(world.state(OTHER, OWNER), Mutual);
        if !has_store {
            world.disks.remove(&OWNER);
        }
        world.log.clear();
        rotate(&mut world, true);
        assert!(world.log.iter().any(|entry| matches!(entry, (PEER, Output::Sever { .. }))));
        assert!(world.agent(THIEF).key().replaced_by.is_some());
        for n in [PEER, OTHER] {
            assert_eq!(world.states(OWNER, n), (Expired, Expired));
            assert!(is_listed(&world, n));
        }
        confirm(&mut world, PEER);
        world.command(PEER, ping(OWNER)).unwrap();
        assert!(!admits(&mut world, PEER, door) && world.command(OTHER, ping(OWNER)).is_err());
    }
}

#[test]
fn a_confirmation_restores_limits_requirement_and_expiry() {
    let mut world = protected();
    let filter = Filter::new(vec!["search".to_owned()], vec![], vec![]);
    let limits = GrantLimits::from([("mcp".parse().unwrap(), CallLimits::new(filter, None))]);
    let approval = Command::ApproveIf {
        peer: PeerRef::NodeId(id(PEER)),
        services: Some(limits.keys().cloned().collect()),
        lifetime: Some(secs(3_600)),
        requirement: Some("tdx,mrtd=01".parse().unwrap()),
    };
    world.command(OWNER, Command::Limited(limits, Box::new(approval))).unwrap();
    world.run_for(secs(1));
    let terms = |world: &World| {
        let grant = world.disks[&PEER].statements.iter().find(|s| s.to == id(PEER)).unwrap();
        (
            grant.limits().clone(),
            grant.scope(),
            grant.requirement().unwrap().unwrap(),
            grant.expires.unwrap(),
        )
    };
    let before = terms(&world);
    for stolen in [true, false, true] {
        rotate(&mut world, stolen);
        assert_eq!(world.states(OWNER, PEER), (Expired, Expired));
    }
    confirm(&mut world, PEER);
    assert_eq!(terms(&world), before);
    assert_eq!(world.states(OWNER, PEER), (Mutual, Mutual));
}

#[test]
fn the_thief_cannot_revoke_a_peer_for_good() {
    let mut world = protected();
    steal(&mut world);
    world.command(THIEF, revoke(PEER)).unwrap();
    world.run_for(secs(1));
    rotate(&mut world, true);
    confirm(&mut world, PEER);
    world.command(PEER, ping(OWNER)).unwrap();
    assert_eq!(world.agent(OWNER).own_record().unwrap().trust_floor, None);
}

#[test]
fn revoking_one_listed_peer_does_not_revoke_those_that_return_later() {
    let mut world = protected();
    world.shake_hands(OTHER, OWNER);
    world.kill(PEER);
    world.disks.remove(&OWNER);
    rotate(&mut world, true);
    world.command(OWNER, revoke(OTHER)).unwrap();
    restart(&mut world, PEER);
    world.run_for(secs(3));
    assert!(is_listed(&world, PEER) && !is_listed(&world, OTHER));
    confirm(&mut world, PEER);
    assert_eq!(world.states(OWNER, PEER), (Mutual, Mutual));
}

#[test]
fn a_returned_grant_reveals_a_missed_theft_although_the_old_record_is_gone() {
    let mut world = protected();
    rotate(&mut world, true);
    confirm(&mut world, PEER);
    world.kill(PEER);
    let old = world.agent(OWNER).own_record().unwrap().clone();
    let epoch = world.issue_elsewhere(OWNER);
    restart(&mut world, OWNER);
    world.run_for(secs(3));
    // The peer learns of the new key in the owner's absence.
    world.kill(OWNER);
    world.disks.remove(&OWNER);
    restart(&mut world, PEER);
    world.run_for(secs(60));
    world.log.clear();
    restart(&mut world, OWNER);
    world.run_for(secs(60));
    assert!(is_listed(&world, PEER));
    confirm(&mut world, PEER);
    let agent = world.agent(OWNER);
    assert!(!was_sent(&world, &old), "the old record has arrived");
    assert_eq!(agent.key().missed_epoch, Some(epoch));
}

/// Returns whether any message in the log contains the record.
fn was_sent(world: &World, record: &Record) -> bool {
    let bytes = record.bytes();
    world.log.iter().any(|(_, output)| match output {
        Output::Send { message, .. } => message.encode().windows(bytes.len()).any(|it| it == bytes),
        _ => false,
    })
}
