//! What becomes of memberships when a key is replaced.

use std::assert_matches;

use super::*;

const THIEF: u8 = 7;

fn rotate(fleet: &mut Fleet, n: u8, name: &str, stolen: bool) {
    fleet.world.issue(n, stolen);
    fleet.start(n, name);
    fleet.world.run_for(secs(3));
}

fn steal(fleet: &mut Fleet, n: u8, name: &str) {
    fleet.world.keys.insert(THIEF, fleet.world.keys[&n].clone());
    fleet.world.disks.insert(THIEF, fleet.world.disks[&n].clone());
    fleet.start(THIEF, name);
    fleet.world.run_for(secs(3));
}

#[test]
fn a_member_keeps_its_name_and_renews_after_rotations_and_thefts() {
    let (mut fleet, ..) = Fleet::new(relayed);
    for stolen in [false, false, true, true, false] {
        rotate(&mut fleet, DB, "postgres", stolen);
        fleet.open_stream(WORKER);
    }
    for n in [DB, WORKER, ADMIN, 9] {
        fleet.world.kill(n);
    }
    fleet.world.run_for(secs(5 * 86_400));
    fleet.start(DB, "postgres");
    assert_eq!(fleet.validity(DB), Ok(()));
}

#[test]
fn a_thief_cannot_end_the_membership_for_good() {
    for has_store in [true, false] {
        let (mut fleet, token, _) = Fleet::new(relayed);
        rotate(&mut fleet, DB, "postgres", false);
        fleet.open_stream(WORKER);
        steal(&mut fleet, DB, "postgres");
        fleet.command(THIEF, FleetCommand::Leave(fleet.ledger.id())).unwrap();
        fleet.world.run_for(secs(2));
        assert!(fleet.connect(WORKER, "postgres.research", "5432").is_err());
        if !has_store {
            fleet.world.disks.remove(&DB);
        }
        rotate(&mut fleet, DB, "postgres", true);
        if !has_store {
            fleet.join(DB, &token).unwrap();
        }
        fleet.world.run_for(secs(2));
        fleet.open_stream(WORKER);
    }
}

#[test]
fn a_fleet_that_the_thief_has_joined_waits_for_the_owner() {
    for is_reclaimed in [true, false] {
        let mut fleet = Fleet::empty(relayed);
        let (db, worker) = (fleet.invite("db", |_| {}), fleet.invite("worker", |_| {}));
        fleet.add(WORKER, "worker-1", &worker);
        rotate(&mut fleet, DB, "postgres", false);
        steal(&mut fleet, DB, "postgres");
        fleet.join(THIEF, &db).unwrap();
        fleet.world.run_for(secs(2));
        // The owner still has the stolen key, and takes the thief's membership for its own.
        fleet.start(DB, "postgres");
        fleet.world.run_for(secs(3));
        fleet.open_stream(WORKER);
        for stolen in [true, false] {
            rotate(&mut fleet, DB, "postgres", stolen);
            assert_eq!(fleet.world.agent(DB).key().memberships.len(), 1);
            assert!(fleet.connect(WORKER, "postgres.research", "5432").is_err());
            assert!(!fleet.authorizes(DB, WORKER, "5432"));
        }
        let decide = if is_reclaimed { FleetCommand::Reclaim } else { FleetCommand::Leave };
        fleet.command(DB, decide(fleet.ledger.id())).unwrap();
        fleet.world.run_for(secs(3));
        assert!(fleet.world.agent(DB).key().memberships.is_empty());
        assert_eq!(fleet.connect(WORKER, "postgres.research", "5432").is_ok(), is_reclaimed);
    }
}

#[test]
fn a_returned_membership_reveals_a_missed_theft() {
    let (mut fleet, ..) = Fleet::new(relayed);
    rotate(&mut fleet, DB, "postgres", true);
    let epoch = fleet.world.issue_elsewhere(DB);
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(3));
    let agent = fleet.world.agent(DB);
    assert_eq!(agent.key().memberships[0].epoch(), epoch);
    assert_eq!(agent.key().missed_epoch, Some(epoch));
}

#[test]
fn a_membership_reveals_a_missed_theft_without_its_record() {
    let (mut fleet, ..) = Fleet::new(relayed);
    rotate(&mut fleet, DB, "postgres", true);
    let old = fleet.world.agent(DB).own_record().unwrap().clone();
    let epoch = fleet.world.issue_elsewhere(DB);
    for n in [WORKER, ADMIN, 9] {
        fleet.world.kill(n);
    }
    fleet.start(DB, "postgres");
    assert_eq!(fleet.world.agent(DB).missed_epoch(), None);

    // The fleet protocol takes only the memberships from a record.
    let now = fleet.world.clock(DB);
    let agent = &mut fleet.world.nodes.get_mut(&DB).unwrap().agent;
    agent.state.fleets.machine.handle_record(now, &old, crate::fleets::Interest::Needed);
    fleet.world.command(DB, Command::NetworkChanged).unwrap();
    assert_eq!(fleet.world.agent(DB).missed_epoch(), Some(epoch));
}

#[test]
fn a_member_that_gets_a_new_key_and_disk_while_it_is_removed_returns_with_its_assigned_name() {
    let (mut fleet, token, _) = Fleet::new(relayed);
    let held = fleet.view(DB).membership.unwrap();
    let name = "other".parse().ok();
    let now = fleet.world.clock(ADMIN).wall;
    let change =
        fleet.ledger.assign(now, &fleet.signer, &held, held.notice(), name.as_ref(), None).unwrap();
    fleet.ledger.insert(now, change.reassignment).unwrap();
    fleet.command(DB, FleetCommand::Confirm(vec![change.confirmation])).unwrap();
    fleet.world.run_for(secs(2));
    fleet.publish(Body::Exclusion { members: vec![id(DB)] });

    fleet.world.kill(DB);
    fleet.world.disks.remove(&DB);
    fleet.world.issue(DB, false);
    fleet.add(DB, "postgres", &token);
    assert_matches!(fleet.validity(DB), Err(FleetError::Removed { .. }));
    fleet.restart_relay();
    fleet.world.run_for(secs(30));
    fleet.publish(Body::Readmission { members: vec![id(DB)] });
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.connect(WORKER, "other.research", "5432"), Ok(id(DB)));
}
