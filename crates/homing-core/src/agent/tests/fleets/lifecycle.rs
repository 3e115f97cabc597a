//! Joining, renewal, moves and removal.

use std::assert_matches;

use homing_types::fleet::UseLimit;

use super::*;
use crate::audit::Fact;

fn removal(n: u8) -> Body {
    Body::Removal { members: vec![id(n)] }
}

#[test]
fn removal_closes_streams_without_a_link_and_is_audited() {
    let (mut fleet, _, worker) = Fleet::new(relayed);
    fleet.open_stream(WORKER);
    fleet.world.run_for(secs(30));
    fleet.publish(removal(WORKER));
    assert!(fleet.has_severed(DB, WORKER) && !fleet.authorizes(DB, WORKER, "5432"));
    assert_refused(fleet.connect(DB, "worker-1.research", "ping"), "was removed");
    assert_refused(fleet.connect(DB, "worker-1", "ping"), "was removed");
    assert_refused(fleet.join(WORKER, &worker), "was removed");
    let logged = fleet.world.log.iter().filter_map(|entry| {
        let (ADMIN, Output::Audit { fact, .. }) = entry else { return None };
        let Fact::Fleet(fact) = &**fact else { return None };
        (fact.subject == id(WORKER).to_string()).then_some(fact.event.as_str())
    });
    assert_eq!(logged.collect::<Vec<_>>(), ["admitted", "removed"]);
    let newer = fleet.invite("worker", |_| {});
    fleet.add(WORKER, "worker-1", &newer);
    fleet.open_stream(WORKER);
}

#[test]
fn a_revocation_outlives_restarts_and_reaches_a_member_that_was_away() {
    let (mut fleet, _, worker) = Fleet::new(member);
    fleet.open_stream(WORKER);
    [DB, WORKER].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.publish(Body::Revocation { invitation: worker.invitation().key });
    let relay = fleet.world.nodes[&9].settings.clone();
    [ADMIN, 9].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.world.start(9, relay);
    fleet.start(DB, "postgres");
    fleet.world.run_for(millis(200));
    fleet.world.kill(9);
    fleet.start(DB, "postgres");
    assert_refused(fleet.connect(DB, "worker-1.research", "ping"), "was revoked");
}

#[test]
fn members_keep_each_other_informed_without_a_relay_or_their_seed() {
    let (mut fleet, _, worker) = Fleet::new(|n, run| {
        let seed = PeerHint::At { peer: None, direct: vec![addr(DB)] };
        Settings { peers: vec![seed], gossip: Some(GossipSettings::default()), ..settings(n, run) }
    });
    (3..8).for_each(|n| fleet.add(n, &format!("worker-{n}"), &worker));
    assert_eq!(fleet.connect(3, "worker-7", "ping"), Ok(id(7)));
    fleet.world.kill(DB);
    fleet.world.run_for(secs(20));
    fleet.ledger.sign(fleet.world.clock(3).wall, &fleet.signer, removal(WORKER)).unwrap();
    fleet.administer(3);
    fleet.world.run_for(secs(1));
    assert!((3..8).all(|n| fleet.view(n).ledger.removals().count() == 1));
}

#[test]
fn a_moved_member_recovers_and_renews_until_the_invitation_ends() {
    let (mut fleet, ..) = Fleet::new(member);
    let short = fleet.invite("worker", |invitation| {
        (invitation.lifetime_ms, invitation.expires) = (10_000, Wall(WALL).after(secs(90)));
    });
    fleet.add(3, "worker-3", &short);
    let since = fleet.view(3).membership.unwrap().since;
    [ADMIN, 3].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.world.disks.remove(&3);
    fleet.world.run_for(secs(20));
    fleet.start(3, "");
    fleet.open_stream(3);
    fleet.world.run_for(secs(40));
    assert!(!fleet.has_severed(DB, 3));
    assert_eq!(fleet.view(3).membership.unwrap().since, since);
    assert_eq!(fleet.connect(WORKER, "worker-3.research", "ping"), Ok(id(3)));
    fleet.world.run_for(secs(30));
    assert!(fleet.has_severed(DB, 3));
    assert_matches!(fleet.validity(3), Err(FleetError::InvitationExpired { .. }));
}

#[test]
fn a_member_that_left_does_not_recover_its_membership() {
    let (mut fleet, _, worker) = Fleet::new(member);
    fleet.world.dark.insert(WORKER);
    fleet.command(WORKER, FleetCommand::Leave(fleet.ledger.id())).unwrap();
    fleet.world.dark.clear();
    fleet.start(WORKER, "worker-1");
    fleet.world.run_for(secs(2));
    assert!(fleet.world.agent(WORKER).fleets(fleet.world.clock(WORKER)).is_empty());
    fleet.join(WORKER, &worker).unwrap();
    fleet.open_stream(WORKER);
}

#[test]
fn a_counter_enforces_the_use_limit_across_restarts_and_renewals() {
    let (mut fleet, ..) = Fleet::new(member);
    let once = fleet.invite("worker", |invitation| {
        invitation.limit = Some(UseLimit { count: 1, counter: key(DB).public() });
        invitation.lifetime_ms = 20_000;
    });
    fleet.add(3, "worker-3", &once);
    fleet.open_stream(3);
    fleet.world.kill(DB);
    fleet.add(4, "worker-4", &once);
    assert_eq!(fleet.validity(4), Err(FleetError::Uncounted));
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(45));
    assert_eq!(fleet.validity(4), Err(FleetError::UsedUp { count: 1 }));
    fleet.open_stream(3);
}

#[test]
fn members_survive_a_rotation_but_not_their_delegates_dismissal() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.publish(Body::Delegation { key: key(101).public(), name: "ci".parse().unwrap() });
    fleet.publish(fleet.ledger.rotation(key(102).public()));
    fleet.signer = key(101);
    let delegated = fleet.invite("worker", |_| {});
    fleet.add(3, "worker-3", &delegated);
    fleet.open_stream(3);
    fleet.signer = key(102);
    fleet.publish(fleet.ledger.dismissal(key(101).public()));
    assert!(fleet.has_severed(DB, 3));
    fleet.open_stream(WORKER);
    assert_eq!(fleet.view(ADMIN).synced, 1);
}

#[test]
fn a_membership_that_does_not_fit_the_record_travels_in_the_fleet_hello() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.signer = key(110);
    fleet.ledger = Ledger::new(FleetId(key(110).public()), "staging".parse().unwrap());
    fleet.set_policy(r#"{"default": "allow"}"#);
    let token = fleet.invite("any", |_| {});
    fleet.add(DB, "postgres", &token);
    fleet.add(3, "tester", &token);
    assert_eq!(fleet.connect(3, "postgres.staging", "22"), Ok(id(DB)));
    fleet.open_stream(WORKER);
    assert!(fleet.world.command(3, ping(WORKER)).is_err());
}

#[test]
fn a_command_right_after_a_restart_does_not_wait_out_a_dead_relay() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.open_stream(WORKER);
    fleet.world.kill(9);
    fleet.start(WORKER, "worker-1");
    fleet.open_stream(WORKER);
}

#[test]
fn the_relay_corrects_an_outdated_copy_of_a_membership() {
    let (mut fleet, _, worker) = Fleet::new(member);
    let backup = fleet.world.disks[&WORKER].clone();
    let newer = fleet.invite("worker", |_| {});
    fleet.add(WORKER, "worker-1", &newer);
    fleet.publish(Body::Revocation { invitation: worker.invitation().key });
    fleet.world.disks.insert(WORKER, backup);
    fleet.start(WORKER, "worker-1");
    fleet.world.run_for(secs(1));
    fleet.open_stream(WORKER);
}
