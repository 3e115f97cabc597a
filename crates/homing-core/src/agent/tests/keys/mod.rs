//! Tests of working keys. The owner trusts one peer, and both are behind a relay.

mod records;
mod references;
mod statements;

use homing_types::{AgentRecord, IdentityKey, InstanceId, Record, Seq};

use super::instances::hello;
use super::world::*;
use crate::io::*;
use crate::message::{ByeReason, Message};

const OWNER: u8 = 1;
const PEER: u8 = 2;
const OTHER: u8 = 3;
const THIEF: u8 = 7;
const RELAY: u8 = 9;

/// Builds a world in which the owner has protected its key after the handshake.
fn protected() -> World {
    let mut world = World::new();
    for n in [RELAY, OWNER, PEER, OTHER] {
        restart(&mut world, n);
    }
    world.run_for(secs(1));
    world.shake_hands(PEER, OWNER);
    rotate(&mut world, false);
    world
}

fn restart(world: &mut World, n: u8) {
    let mut settings =
        Settings { gossip: Some(GossipSettings::default()), ..member(n, world.now.0) };
    if n == RELAY {
        (settings.public, settings.main) = (true, settings.instance);
    }
    world.kill(n);
    world.start(n, settings);
}

/// Restarts the owner with a new key, and returns the old one.
fn rotate(world: &mut World, stolen: bool) -> IdentityKey {
    let old = world.issue(OWNER, stolen);
    restart(world, OWNER);
    world.run_for(secs(3));
    old
}

/// Starts the thief with a copy of the owner's home, and returns his main door.
fn steal(world: &mut World) -> InstanceId {
    world.keys.insert(THIEF, world.keys[&OWNER].clone());
    world.disks.insert(THIEF, world.disks[&OWNER].clone());
    restart(world, THIEF);
    world.run_for(secs(3));
    let door = world.nodes[&THIEF].settings.main;
    assert!(admits(world, PEER, door));
    door
}

fn admits(world: &mut World, host: u8, endpoint: InstanceId) -> bool {
    world.command(host, Command::Authorize { endpoint, service: "http".parse().unwrap() }).is_ok()
}

/// Signs a record that only a later key can outrank.
fn last_record(world: &World, key: &IdentityKey, endpoint: InstanceId) -> Record {
    AgentRecord::new(key.public(), endpoint, Seq(u64::MAX), world.clock(RELAY).wall)
        .sign(key)
        .unwrap()
}

/// Greets a node as a thief who ignores later certificates, and pings it.
fn knock(world: &mut World, n: u8, record: &Record) -> LinkId {
    let link = world.stranger(n, record.instance);
    world.inject(n, link, hello(record));
    world.inject(n, link, Message::Echo(1));
    link
}

/// Asserts that a thief is sent the later certificate and gets nothing else.
#[track_caller]
fn assert_turned_away(world: &mut World, n: u8, record: &Record) {
    let link = knock(world, n, record);
    assert!(!admits(world, n, record.instance));
    world.run_for(millis(500));
    assert_eq!(world.was_closed(n, link), Some(ByeReason::Superseded));
    let heard = world.heard(n, link);
    assert!(heard.iter().any(|m| matches!(m, Message::Records(list) if !list.is_empty())));
    let is_harmless =
        |m: &&Message| matches!(m, Message::Hello(_) | Message::Records(_) | Message::Bye(_));
    assert!(heard.iter().all(is_harmless), "{heard:?}");
}

fn confirm(world: &mut World, peer: u8) {
    world.command(OWNER, Command::ConfirmStatements(vec![id(peer)])).unwrap();
    world.run_for(secs(2));
}
