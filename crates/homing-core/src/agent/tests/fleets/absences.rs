//! Members that are away for longer than their memberships last.

use std::assert_matches;

use super::*;
use crate::messages::limits::LIFETIME;

impl Fleet {
    /// Lets 400 days pass, after which `postgres` is still off.
    fn without_database() -> Self {
        let (mut fleet, _) = Self::lasting();
        fleet.confirm();
        fleet.skip(400, &[ADMIN, WORKER]);
        fleet
    }

    /// Starts the relay with an empty disk.
    fn rebuild_relay(&mut self) {
        self.world.disks.remove(&9);
        self.restart_relay();
        let mut settings = self.world.nodes[&9].settings.clone();
        settings.references.stored_since = self.world.clock(9).wall;
        self.world.kill(9);
        self.world.start(9, settings);
    }

    fn add_late(&mut self, n: u8, name: &str, tag: &str) {
        let expires = self.world.clock(ADMIN).wall.after(secs(86_400));
        let token = self.invite(tag, |it| (it.expires, it.lasting) = (expires, Some(true)));
        self.add(n, name, &token);
    }

    #[track_caller]
    fn assert_database_is_offline(&mut self, n: u8, name: &str) {
        let outcome = self.connect(n, name, "ping");
        assert_matches!(outcome, Err(Failure::Offline { peer, .. }) if peer == id(DB));
    }
}

#[test]
fn an_absent_member_keeps_its_name_and_tags_but_no_access() {
    let mut fleet = Fleet::without_database();
    fleet.add_late(3, "postgres", "guest");
    assert_eq!(fleet.view(3).name_holder, Some(id(DB)));
    fleet.add_late(4, "newcomer", "worker");
    fleet.assert_database_is_offline(4, "postgres");
    assert_refused(fleet.connect(4, "postgres.research", "22"), "denied");
    let tag = "tag:db".parse().unwrap();
    let listed = fleet.world.command(4, Command::Replicas { tag, service: None, timeout: secs(2) });
    let Ok(Answer::Replicas(all)) = listed else { panic!("{listed:?}") };
    assert_eq!((all[0].peer, all[0].health), (id(DB), ReplicaHealth::Offline));
    assert!(!fleet.world.agent(4).access(fleet.world.clock(4), id(DB)).relation().is_trusted());

    fleet.publish(Body::Exclusion { members: vec![id(DB)] });
    assert!(fleet.connect(4, "postgres", "ping").is_err(), "a guest does not inherit the name");
}

#[test]
fn after_an_end_date_the_name_passes_on_within_its_role() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.skip(3, &[ADMIN, WORKER]);
    fleet.assert_database_is_offline(WORKER, "postgres");
    fleet.skip(5, &[ADMIN]);
    fleet.add_late(3, "postgres", "guest");
    assert_eq!(fleet.view(3).name_holder, Some(id(DB)));
    fleet.add_late(4, "postgres", "db");
    assert_eq!(fleet.view(4).name_holder, Some(id(4)));
}

#[test]
fn a_message_waits_for_an_absent_member() {
    let mut fleet = Fleet::without_database();
    let (kind, body) = (MessageKind::Text, b"hi".to_vec());
    let draft = Draft { kind, body, source: None, lifetime: LIFETIME, tag: None };
    fleet.world.command(WORKER, Command::Send { peer: name("postgres"), draft }).unwrap();
    fleet.world.run_for(secs(100));
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(5));
    assert_eq!(fleet.world.agent(DB).inbox().count(), 1);
}

#[test]
fn members_give_a_relay_back_the_absent_holder_of_a_name() {
    let mut fleet = Fleet::without_database();
    fleet.add_late(3, "postgres", "guest");
    [ADMIN, WORKER, 9].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.rebuild_relay();
    fleet.skip(0, &[3]);
    fleet.start(WORKER, "worker-1");
    fleet.world.run_for(secs(3));
    fleet.assert_database_is_offline(WORKER, "postgres");
}

#[test]
fn a_new_relay_is_in_doubt_across_restarts_if_every_member_has_been_off() {
    let mut fleet = Fleet::without_database();
    [ADMIN, WORKER, 9].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.rebuild_relay();
    fleet.start(ADMIN, "laptop");
    fleet.add_late(3, "newcomer", "guest");
    fleet.skip(1, &[3]);
    let resolve = || Command::Resolve { peer: name("nobody"), timeout: secs(5) };
    assert_refused(fleet.world.command(3, resolve()), "incomplete");
    fleet.skip(1, &[WORKER]);
    fleet.skip(1, &[3]);
    assert_refused(fleet.world.command(3, resolve()), "incomplete");
    fleet.command(9, FleetCommand::DeclareComplete(fleet.ledger.id())).unwrap();
    fleet.skip(1, &[3]);
    assert_matches!(fleet.world.command(3, resolve()), Err(Failure::NotFound { .. }));
}

#[test]
fn a_name_that_a_new_relay_has_given_back_survives_a_move() {
    let (mut fleet, token) = Fleet::lasting();
    fleet.confirm();
    fleet.add_late(3, "worker-1", "guest");
    [ADMIN, DB, WORKER, 9].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.rebuild_relay();
    fleet.skip(0, &[3]);
    fleet.start(WORKER, "worker-1");
    fleet.world.run_for(secs(3));

    fleet.world.kill(WORKER);
    fleet.world.disks.remove(&WORKER);
    fleet.add(WORKER, "worker-1", &token);
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.view(WORKER).name_holder, Some(id(WORKER)));
}

#[test]
fn a_cached_member_that_has_since_left_gives_up_its_name() {
    let (mut fleet, _) = Fleet::lasting();
    fleet.confirm();
    fleet.open_stream(WORKER);
    fleet.skip(2, &[DB]);
    fleet.command(DB, FleetCommand::Leave(fleet.ledger.id())).unwrap();
    fleet.world.run_for(secs(1));
    fleet.skip(100, &[]);
    fleet.world.run_for(secs(70));
    fleet.start(WORKER, "worker-1");
    assert_refused(fleet.connect(WORKER, "postgres.research", "ping"), "has left");
}

#[test]
fn a_name_is_not_called_unknown_while_the_relay_is_down() {
    let (mut fleet, ..) = Fleet::new(member);
    let resolve = || Command::Resolve { peer: name("nobody"), timeout: secs(5) };
    assert_matches!(fleet.world.command(WORKER, resolve()), Err(Failure::NotFound { .. }));
    fleet.world.kill(9);
    fleet.world.run_for(secs(90));
    let outcome = fleet.world.command(WORKER, resolve());
    assert_matches!(outcome, Err(Failure::Timeout { .. }));
}
