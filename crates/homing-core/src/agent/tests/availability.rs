//! Tests that callers expect a successor after a planned stop, and only then.

use super::world::*;
use crate::io::*;
use crate::limits::{SUCCESSOR_SETTLING, SUCCESSOR_WAIT};

fn linked() -> World {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    world
}

fn expects_successor(world: &World) -> bool {
    world.agent(1).expects_successor(world.clock(1), &PeerRef::NodeId(id(2)))
}

fn set_draining(world: &mut World, draining: bool) {
    world.command(2, Command::SetDraining(draining)).unwrap();
    world.run_for(secs(1));
}

#[test]
fn a_successor_is_expected_while_a_peer_drains_and_briefly_after_it_has_gone() {
    let mut world = linked();
    for draining in [true, false, true] {
        set_draining(&mut world, draining);
        world.run_for(2 * SUCCESSOR_WAIT);
        assert_eq!(expects_successor(&world), draining);
    }
    world.command(2, Command::Stop).unwrap();
    world.run_for(SUCCESSOR_WAIT / 2);
    assert!(expects_successor(&world));
    world.run_for(SUCCESSOR_WAIT);
    assert!(!expects_successor(&world));
}

#[test]
fn a_successor_ends_the_wait_and_does_not_inherit_the_draining() {
    let mut world = linked();
    set_draining(&mut world, true);
    world.kill(2);
    world.start(2, member(2, 2));
    world.run_for(SUCCESSOR_SETTLING + secs(3));
    assert!(!expects_successor(&world));
}

#[test]
fn nobody_waits_for_a_peer_that_died() {
    let mut world = linked();
    world.kill(2);
    world.run_for(secs(4));
    assert!(!expects_successor(&world));
}
