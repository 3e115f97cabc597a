//! Tests for relay failures and NAT traversal.

use homing_core::Command;
use homing_core::io::{LeadCommand, PeerHint};
use homing_sim::{AgentIx, Mesh, MovedState, NatKind};

use crate::{Expectations, friends, ms, secs};

#[test]
fn a_dead_relay_is_replaced_by_the_second_in_seconds() {
    let mut two = friends(51, NatKind::Symmetric, NatKind::Symmetric, 2);
    let relay = two.relays[0];
    let world = &mut two.world;
    world.kill_relay(relay, None);
    let took = world.first_ping(two.a, two.b, secs(20));
    world.holds();
    assert!(took.is_some_and(|took| took < secs(4)), "{took:?}");
    // The connection must still work two minutes later.
    world.run_for(secs(120));
    assert!(world.ping(two.a, two.b).is_ok());
    world.holds();
}

#[test]
fn a_relay_that_restarts_is_used_again() {
    let mut two = friends(52, NatKind::Symmetric, NatKind::CgnatSymmetric, 1);
    let relay = two.relays[0];
    let world = &mut two.world;
    world.kill_relay(relay, Some(secs(1)));
    let took = world.first_ping(two.a, two.b, secs(20));
    world.holds();
    assert!(took.is_some_and(|took| took < secs(6)), "{took:?}");
}

#[test]
fn symmetric_networks_stay_relayed_and_others_go_direct() {
    use NatKind::{Cgnat, FullCone, PortRestricted, Public, Symmetric, UdpBlocked};
    let cases = [
        (Symmetric, Symmetric, false),
        (Symmetric, PortRestricted, false),
        (UdpBlocked, Public, false),
        (PortRestricted, PortRestricted, true),
        (Cgnat, PortRestricted, true),
        (FullCone, Symmetric, true),
        (Public, Symmetric, true),
    ];
    for (kind_a, kind_b, direct) in cases {
        let two = friends(53, kind_a, kind_b, 1);
        let link = two.world.linked(two.a, two.b).expect("friends are linked");
        assert_eq!(two.world.links[link.0].paths.direct, direct, "{kind_a:?} × {kind_b:?}");
    }
}

#[test]
fn without_relay_and_bootstrap_last_addresses_still_connect() {
    let mut two = friends(54, NatKind::PortRestricted, NatKind::Public, 1);
    let relay = two.relays[0];
    let world = &mut two.world;
    world.kill_relay(relay, None);
    world.run_for(secs(5));
    // b restarts on the same address, which is a's only way to find it.
    world.restart(two.b, ms(500));
    world.run_for(ms(600));
    let took = world.first_ping(two.a, two.b, secs(60));
    world.holds();
    assert!(took.is_some(), "a knows where b last was");
}

#[test]
fn two_public_agents_need_no_relay_at_all() {
    let mut world = Mesh::new(55);
    let a = world.agent(NatKind::Public, &[]);
    world.run_for(secs(1));
    let hint = world.ticket(a).expect("it has published");
    let host = world.add_host(NatKind::PortRestricted);
    let b = world.add_agent(host, &[]);
    world.identities[b.0].hints.push(hint);
    world.start(b);
    world.run_for(secs(2));
    world.establish_trust(b, a);
    world.demand_convergence_of_friends(a, b);
    world.move_to_new_ip(b, NatKind::Symmetric, MovedState::Home);
    let took = world.first_ping(b, a, secs(5));
    world.holds();
    assert!(took.is_some_and(|took| took < secs(2)), "{took:?}");
}

/// Returns a guest and a worker that have met by a ticket, and share no relay.
fn met_by_ticket(seed: u64, has_relay: bool) -> (Mesh, AgentIx, AgentIx) {
    let mut world = Mesh::new(seed);
    let theirs = world.add_relay();
    let ours = Vec::from_iter(has_relay.then(|| world.add_relay()));
    let worker = world.agent(NatKind::Symmetric, &[theirs]);
    let guest = world.agent(NatKind::Symmetric, &ours);
    world.run_for(secs(3));
    let Some(PeerHint::Ticket { record, direct }) = world.ticket(worker) else {
        panic!("it has published");
    };
    world.command(world.run_of(guest), Command::Lead(LeadCommand::Ticket { record, direct }));
    world.establish_trust(guest, worker);
    assert!(world.run_until(secs(20), |w| w.reports_mutual(guest, worker)));
    world.run_for(secs(5));
    (world, guest, worker)
}

#[test]
fn a_peer_on_another_relay_is_found_after_both_have_restarted() {
    for seed in 0..20 {
        let (mut world, guest, worker) = met_by_ticket(seed, seed % 2 == 0);
        world.restart(guest, secs(5));
        world.restart(worker, ms(500));
        world.run_for(secs(6));
        let took = world.first_ping(guest, worker, secs(20));
        world.holds();
        assert!(took.is_some_and(|took| took < secs(3)), "seed {seed}: {took:?}");
    }
}

#[test]
fn one_call_finds_a_peer_that_is_still_starting_on_another_relay() {
    let (mut world, guest, worker) = met_by_ticket(58, false);
    world.restart(worker, ms(60_400));
    world.run_for(secs(60));
    world.ping(guest, worker).unwrap();
    world.holds();
}

#[test]
fn another_relay_is_rarely_asked_for_an_absent_peer_unless_a_call_waits() {
    let (mut world, guest, worker) = met_by_ticket(57, false);
    let links = |world: &Mesh| world.core(guest).unwrap().counters().links_proven;
    let before = links(&world);
    world.run_for(secs(600));
    assert_eq!(links(&world), before);

    world.restart(worker, secs(3_600));
    world.run_for(secs(3_603));
    let asked = links(&world) - before;
    assert!((10..50).contains(&asked), "{asked}");
    let took = world.first_ping(guest, worker, secs(20));
    world.holds();
    assert!(took.is_some_and(|took| took < secs(3)), "{took:?}");
}

#[test]
fn a_peer_that_is_gone_fails_in_seconds_and_says_so() {
    let mut two = friends(56, NatKind::PortRestricted, NatKind::PortRestricted, 1);
    let world = &mut two.world;
    world.kill(two.b);
    world.run_for(secs(5));
    let failure = world.ping(two.a, two.b).unwrap_err();
    assert!(failure.contains("Offline") || failure.contains("Timeout"), "{failure}");
    world.holds();
}
