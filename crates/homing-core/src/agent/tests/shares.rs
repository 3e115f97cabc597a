//! A share opens one service to one agent until its own end, whatever else the two have agreed.

use std::collections::BTreeMap;

use homing_types::permit::CallLimits;
use homing_types::ticket::ShareSecret;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::world::*;
use crate::io::*;
use crate::message::ClaimRefusal;

const SERVICES: [&str; 3] = ["docs", "llm", "mcp"];

fn offer(world: &mut World, owner: u8, service: &str, seconds: u64) -> ShareSecret {
    let secret = ShareSecret([world.agent(owner).share_offers().len() as u8; 20]);
    let now = world.clock(owner).wall;
    let offer = ShareOffer {
        id: ShareOffer::id_of(&secret),
        service: service.parse().unwrap(),
        limits: CallLimits::default(),
        requirement: None,
        issued: now,
        expires: Some(now.after(secs(seconds))),
        borrower: None,
        lapses: None,
    };
    world.command(owner, Command::Share(ShareCommand::Offer(Box::new(offer)))).unwrap();
    secret
}

/// Has the other agent of the pair claim an offer, and returns the refusal.
fn claim(world: &mut World, owner: u8, secret: ShareSecret) -> Option<ClaimRefusal> {
    let claim = ShareCommand::Borrow { peer: id(owner), secret, timeout: secs(10) };
    let answer = world.command(3 - owner, Command::Share(claim));
    let Ok(Answer::Borrowed(answer)) = answer else { panic!("{answer:?}") };
    world.run_for(secs(2));
    answer.err()
}

fn open_at(world: &World, owner: u8) -> Vec<&'static str> {
    let access = world.agent(owner).access(world.clock(owner), id(3 - owner));
    SERVICES.into_iter().filter(|it| access.incoming(&it.parse().unwrap()).is_permitted()).collect()
}

#[test]
fn a_refused_claim_leaves_nothing_behind() {
    let mut world = World::pair();
    let secret = offer(&mut world, 2, "llm", 5);
    assert_eq!(claim(&mut world, 2, ShareSecret([9; 20])), Some(ClaimRefusal::Unknown));
    world.run_for(secs(5));
    assert_eq!(claim(&mut world, 2, secret), Some(ClaimRefusal::Ended));
    assert_eq!(world.states(1, 2), (TrustState::None, TrustState::None));
}

#[test]
fn a_borrower_that_has_moved_need_not_wait_for_its_lender_to_redial() {
    let mut world = World::new();
    world.start(3, Settings { public: true, ..settings(3, 1) });
    world.start(1, seeded(1, 1));
    world.start(2, seeded(2, 1));
    world.run_for(secs(2));
    let secret = offer(&mut world, 2, "llm", 6_000);
    assert_eq!(claim(&mut world, 2, secret), None);
    world.kill(1);
    world.run_for(secs(200));
    world.disks.remove(&1);
    world.start(1, seeded(1, 2));
    let (peer, service) = (PeerRef::NodeId(id(2)), "llm".parse().unwrap());
    world.command(1, Command::Connect { peer, service, timeout: secs(5) }).unwrap();
}

#[test]
fn a_lender_that_has_moved_revokes_a_borrower_that_it_has_not_heard_of() {
    let mut world = World::pair();
    let secret = offer(&mut world, 2, "llm", 6_000);
    assert_eq!(claim(&mut world, 2, secret), None);
    world.kill(1);
    world.kill(2);
    world.disks.remove(&2);
    world.start(2, Settings { may_have_moved: true, ..settings(2, 2) });
    world.command(2, Command::Revoke { peer: PeerRef::NodeId(id(1)) }).unwrap();
    world.start(1, settings(1, 2));
    world.run_for(secs(60));
    assert_eq!(world.states(1, 2), (TrustState::RevokedByPeer, TrustState::RevokedByUs));
}

#[test]
fn an_old_copy_of_the_store_loses_its_offers_once_a_borrower_returns() {
    let mut world = World::pair();
    let secret = offer(&mut world, 2, "llm", 600);
    let copy = world.disks[&2].clone();
    assert_eq!(claim(&mut world, 2, secret), None);
    world.kill(2);
    world.disks.insert(2, copy);
    world.start(2, settings(2, 2));
    world.run_for(secs(60));
    assert_eq!(open_at(&world, 2), ["llm"]);
    assert!(world.agent(2).share_offers().is_empty());
}

#[test]
fn a_share_does_not_put_an_open_request_of_either_side_into_force() {
    for owner in [1, 2] {
        let mut world = World::pair();
        world.command(1, handshake(2)).unwrap();
        world.run_for(secs(2));
        let secret = offer(&mut world, owner, "llm", 60);
        assert_eq!(claim(&mut world, owner, secret), None);
        assert_eq!((open_at(&world, owner), open_at(&world, 3 - owner)), (vec!["llm"], vec![]));
    }
}

#[test]
fn a_trusted_peer_loses_nothing_and_an_older_line_does_not_undo_a_revocation() {
    let mut world = World::friends();
    let [first, second] = [5, 60].map(|seconds| offer(&mut world, 2, "llm", seconds));
    assert_eq!(claim(&mut world, 2, first), None);
    world.run_for(secs(10));
    assert_eq!([open_at(&world, 1), open_at(&world, 2)], [SERVICES, SERVICES]);
    world.command(2, revoke(1)).unwrap();
    world.run_for(secs(2));
    for secret in [first, second] {
        assert_eq!(claim(&mut world, 2, secret), Some(ClaimRefusal::Ended));
    }
}

#[test]
fn each_share_keeps_its_own_end_in_any_order_of_commands() {
    for seed in 0..12 {
        let (mut world, mut rng) = (World::pair(), ChaCha8Rng::seed_from_u64(seed));
        let mut ends = BTreeMap::new();
        for step in 0..16 {
            let [owner, service, action, tens] = [2, 3, 3, 8].map(|max| rng.next_u64() % max);
            let (owner, service) = (1 + owner as u8, SERVICES[service as usize]);
            let seconds = 15 + 10 * tens;
            let end = world.clock(owner).wall.after(secs(seconds));
            let share = ShareRef::Loan(id(3 - owner), service.parse().unwrap());
            if ends.insert((owner, service), end).is_none() {
                let secret = offer(&mut world, owner, service, seconds);
                assert_eq!(claim(&mut world, owner, secret), None);
            } else if action == 0 {
                ends.remove(&(owner, service));
                world.command(owner, Command::Share(ShareCommand::End(share))).unwrap();
            } else {
                world.command(owner, Command::Share(ShareCommand::Extend(share, end))).unwrap();
            }
            world.run_for(secs(10));
            ends.retain(|(owner, _), end| *end > world.clock(*owner).wall);
            for owner in [1, 2] {
                let lent: Vec<_> = ends.keys().filter(|it| it.0 == owner).map(|it| it.1).collect();
                assert_eq!(open_at(&world, owner), lent, "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn a_request_for_more_outlasts_the_expiry_of_another_share() {
    let mut world = World::pair();
    for (service, seconds) in [("docs", 600), ("llm", 20)] {
        let secret = offer(&mut world, 2, service, seconds);
        assert_eq!(claim(&mut world, 2, secret), None);
    }
    let (peer, services) = (PeerRef::NodeId(id(2)), Some(vec!["mcp".parse().unwrap()]));
    world.command(1, Command::Handshake { peer, reason: None, services, lifetime: None }).unwrap();
    world.run_for(secs(30));
    assert_eq!(open_at(&world, 2), ["docs"]);
    assert!(world.view(2, 1).unwrap().trust.request().is_some());
}

/// Starts a public node 3, and the agents 1, 2 and 4, of which 2 lends `docs` and `llm` to the others.
fn lender_with_two_borrowers() -> World {
    let mut world = World::new();
    world.start(3, Settings { public: true, ..settings(3, 1) });
    for node in [1, 2, 4] {
        world.start(node, seeded(node, 1));
    }
    world.run_for(secs(2));
    for (borrower, service) in [(1, "docs"), (1, "llm"), (4, "docs"), (4, "llm")] {
        let secret = offer(&mut world, 2, service, 6_000);
        let claim = ShareCommand::Borrow { peer: id(2), secret, timeout: secs(10) };
        world.command(borrower, Command::Share(claim)).unwrap();
        world.run_for(secs(2));
    }
    world
}

fn seeded(node: u8, run: u64) -> Settings {
    let seed = PeerHint::At { peer: Some(PeerRef::NodeId(id(3))), direct: vec![addr(3)] };
    Settings { peers: vec![seed], may_have_moved: run > 1, ..settings(node, run) }
}

fn lent_to(world: &World, borrower: u8) -> Vec<&'static str> {
    let access = world.agent(2).access(world.clock(2), id(borrower));
    SERVICES.into_iter().filter(|it| access.incoming(&it.parse().unwrap()).is_permitted()).collect()
}

#[test]
fn ending_one_share_leaves_the_others_through_a_move() {
    let end = |service: &str| ShareCommand::End(ShareRef::Loan(id(1), service.parse().unwrap()));
    let withdraw = ShareCommand::Withdraw("docs".parse().unwrap());
    let both = vec!["docs", "llm"];
    for (commands, expected) in [
        (vec![Command::Share(end("docs"))], [vec!["llm"], both.clone()]),
        (vec![Command::Share(end("docs")), Command::Share(end("llm"))], [vec![], both.clone()]),
        (vec![Command::Revoke { peer: PeerRef::NodeId(id(1)) }], [vec![], both.clone()]),
        (vec![Command::Share(withdraw)], [vec!["llm"], vec!["llm"]]),
    ] {
        for is_restored in [false, true] {
            let mut world = lender_with_two_borrowers();
            let backup = world.disks[&2].clone();
            world.kill(1);
            world.kill(4);
            for command in &commands {
                world.command(2, command.clone()).unwrap();
                world.run_for(secs(2));
            }
            world.kill(2);
            world.disks.remove(&2);
            world.disks.extend(is_restored.then_some((2, backup)));
            for node in [2, 1, 4] {
                world.start(node, seeded(node, 2));
                world.run_for(secs(30));
            }
            assert_eq!(
                [1, 4].map(|it| lent_to(&world, it)),
                expected,
                "{commands:?} {is_restored}"
            );
        }
    }
}

#[test]
fn a_service_that_is_withdrawn_after_a_move_ends_for_borrowers_that_are_away() {
    let mut world = lender_with_two_borrowers();
    for node in [1, 2, 4] {
        world.kill(node);
    }
    world.disks.remove(&2);
    world.start(2, seeded(2, 2));
    world.run_for(secs(5));
    world.command(2, Command::Share(ShareCommand::Withdraw("llm".parse().unwrap()))).unwrap();
    world.start(1, seeded(1, 2));
    world.run_for(secs(30));
    assert_eq!(lent_to(&world, 1), ["docs"]);
}

#[test]
fn a_second_line_takes_nothing_away_and_outlasts_the_end_of_the_first() {
    let mut world = World::pair();
    let [first, shorter, longer] = [600, 60, 900].map(|it| offer(&mut world, 2, "llm", it));
    let other = offer(&mut world, 2, "docs", 600);
    assert_eq!(claim(&mut world, 2, first), None);
    assert_eq!(claim(&mut world, 2, shorter), Some(ClaimRefusal::Conflict));
    assert_eq!(claim(&mut world, 2, longer), None);
    let end = ShareCommand::End(ShareRef::Loan(id(1), "llm".parse().unwrap()));
    world.command(2, Command::Share(end)).unwrap();
    world.run_for(secs(2));
    assert_eq!(claim(&mut world, 2, other), None);
    assert_eq!(open_at(&world, 2), ["docs"]);
}
