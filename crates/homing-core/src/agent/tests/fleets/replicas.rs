//! The members that can stand for a tag.

use ReplicaHealth::{Draining, Offline, Ready, TargetDown};

use super::peering::{THIRD, add_at, three_relays};
use super::*;
use crate::fleets::wire::{Exchange, FleetMessage};
use crate::message::Message;

impl Fleet {
    pub(super) fn replicas(
        &mut self,
        n: u8,
        tag: &str,
        service: &str,
    ) -> Result<Vec<Replica>, Failure> {
        let (tag, service) = (tag.parse().unwrap(), service.parse().ok());
        match self.world.command(n, Command::Replicas { tag, service, timeout: secs(4) })? {
            Answer::Replicas(replicas) => Ok(replicas),
            other => panic!("{other:?}"),
        }
    }

    /// Returns what the worker knows of one database.
    fn replica(&mut self, n: u8) -> Option<Replica> {
        self.replicas(WORKER, "tag:db", "http").unwrap().into_iter().find(|it| it.peer == id(n))
    }

    /// Makes a change, checks that the worker's shell hears of it unasked, and returns the result.
    #[track_caller]
    fn health_after(&mut self, n: u8, change: impl FnOnce(&mut Self)) -> Option<ReplicaHealth> {
        self.world.log.clear();
        change(self);
        self.world.run_for(millis(100));
        assert!(self.world.log.iter().any(|it| matches!(it, (WORKER, Output::ReplicasChanged))));
        self.replica(n).map(|replica| replica.health)
    }

    fn set(
        &mut self,
        n: u8,
        command: fn(Vec<homing_types::Service>) -> Command,
        services: &[&str],
    ) {
        let services = services.iter().map(|service| service.parse().unwrap()).collect();
        self.world.command(n, command(services)).unwrap();
    }

    /// Counts the exchanges of a kind that an agent has sent since the log was cleared.
    fn sent(&self, n: u8, is_counted: fn(&Exchange) -> bool) -> usize {
        let counted = self.world.log.iter().filter(|(who, output)| {
            let Output::Send { message: Message::Fleet(bytes), .. } = output else { return false };
            let message = FleetMessage::decode(bytes);
            *who == n && matches!(message, Ok(FleetMessage::About(_, it)) if is_counted(&it))
        });
        counted.count()
    }
}

#[test]
fn a_caller_hears_of_every_change_to_a_tag_without_asking_again() {
    let (mut fleet, db, _) = three_relays();
    assert_eq!(fleet.replica(DB).map(|it| (it.health, it.lists_service)), Some((Ready, false)));
    for (n, relay) in [(3, 9), (4, THIRD)] {
        assert_eq!(fleet.health_after(n, |f| add_at(f, n, "db", relay, &db)), Some(Ready));
        let list = |f: &mut Fleet| {
            f.set(n, Command::SetServices, &["http"]);
            f.world.run_for(secs(2));
        };
        assert_eq!(fleet.health_after(n, list), Some(Ready));
        assert!(fleet.replica(n).unwrap().lists_service);
        assert_eq!(fleet.health_after(n, |f| f.set(n, Command::SetDown, &["5432"])), Some(Ready));
        let down = |f: &mut Fleet| f.set(n, Command::SetDown, &["http"]);
        assert_eq!(fleet.health_after(n, down), Some(TargetDown));
        assert_eq!(fleet.health_after(n, |f| f.set_draining(n, true)), Some(Draining));
        assert_eq!(fleet.health_after(n, |f| f.world.kill(n)), Some(Offline));
        assert_eq!(fleet.sent(WORKER, |_| true), 0);
    }
    let leave = |f: &mut Fleet| drop(f.command(DB, FleetCommand::Leave(f.ledger.id())).unwrap());
    assert_eq!(fleet.health_after(DB, leave), None);
}

#[test]
fn the_list_is_paged_leaves_out_the_caller_and_needs_no_further_lookup() {
    let (mut fleet, _, worker) = Fleet::new(member);
    (10..27).for_each(|n| fleet.add(n, &format!("worker-{n}"), &worker));
    fleet.world.log.clear();
    let replicas = fleet.replicas(WORKER, "tag:worker.research", "").unwrap();
    assert_eq!(replicas.len(), 17);
    assert!(replicas.iter().all(|it| it.health == Ready && it.peer != id(WORKER)));
    assert_eq!(fleet.connect(WORKER, &id(10).to_string(), "ping"), Ok(id(10)));
    let linked = fleet.replicas(WORKER, "tag:worker", "").unwrap();
    assert_eq!(linked.iter().filter(|it| it.link.is_some()).count(), 1);
    assert_eq!(fleet.sent(WORKER, |it| matches!(it, Exchange::Tagged(..))), 2);
    assert_eq!(fleet.sent(WORKER, |it| matches!(it, Exchange::Find(..) | Exchange::List(..))), 0);
}

#[test]
fn the_policy_and_removals_decide_who_is_a_replica() {
    let (mut fleet, db, _) = Fleet::new(member);
    fleet.add(3, "db-3", &db);
    assert_refused(fleet.replicas(WORKER, "tag:db", "22"), "denied");
    assert_refused(fleet.replicas(WORKER, "tag:db.staging", "http"), "not a member");
    assert_eq!(fleet.replicas(WORKER, "tag:nobody", "http"), Ok(Vec::new()));
    let only_one = |f: &mut Fleet| f.set_policy(&POLICY.replace("tag:db", "postgres"));
    assert_eq!(fleet.health_after(3, only_one), None);
    assert_eq!(fleet.health_after(3, |f| f.set_policy(POLICY)), Some(Ready));
    assert_eq!(fleet.health_after(3, |f| f.publish(Body::Removal { members: vec![id(3)] })), None);
}

#[test]
fn a_new_link_changes_one_replica_and_a_policy_all() {
    let (mut fleet, db, _) = Fleet::new(member);
    fleet.add(3, "db-3", &db);
    assert!(fleet.replica(3).is_some());
    fleet.world.run_for(secs(5));
    let tag = "tag:db".parse().unwrap();
    let http = "http".parse().unwrap();
    let changes = |fleet: &Fleet, since| {
        let now = fleet.world.clock(WORKER);
        fleet.world.agent(WORKER).replica_changes(now, &tag, Some(&http), since)
    };
    let since = Some(changes(&fleet, None).version);
    assert_eq!(changes(&fleet, since).members, Some(Vec::new()));
    fleet.open_stream(WORKER);
    let linked = fleet.replica(DB);
    assert_eq!(changes(&fleet, since).members, Some(vec![(id(DB), linked)]));
    fleet.set_policy(&POLICY.replace("tag:db", "postgres"));
    fleet.world.run_for(millis(100));
    assert_eq!(changes(&fleet, since).members, None);
}

#[test]
fn a_live_link_beats_the_relays_word() {
    let (mut fleet, ..) = Fleet::new(member);
    assert!(fleet.replica(DB).is_some());
    assert_eq!(fleet.health_after(DB, |f| f.open_stream(WORKER)), Some(Ready));
    fleet.world.block(DB, 9);
    assert_eq!(fleet.health_after(DB, |f| f.set_draining(DB, true)), Some(Draining));
    assert_eq!(fleet.health_after(DB, |f| f.set_draining(DB, false)), Some(Ready));
    let link = fleet.world.view(9, DB).unwrap().links[0].link;
    fleet.world.log.clear();
    fleet.world.input(9, Input::LinkDown { link, reason: "reset".into() });
    fleet.world.run_for(millis(10));
    assert_eq!(fleet.sent(9, |it| matches!(it, Exchange::Changed(_))), 1);
    assert_eq!(fleet.replica(DB).unwrap().health, Offline);
    assert_eq!(fleet.health_after(DB, |f| f.world.run_for(secs(1))), Some(Ready));
}

#[test]
fn a_replica_whose_host_vanishes_is_offline_within_two_seconds_of_a_call() {
    let (mut fleet, ..) = Fleet::new(member);
    assert!(fleet.replica(DB).is_some());
    fleet.world.dark.insert(DB);
    fleet.world.begin(WORKER, ping(DB));
    assert_eq!(fleet.health_after(DB, |f| f.world.run_for(millis(1_800))), Some(Offline));
}

#[test]
fn a_watch_is_renewed_at_a_new_relay_and_ends_when_it_is_not_used() {
    let (mut fleet, ..) = Fleet::new(member);
    assert!(fleet.replica(DB).is_some());
    fleet.world.run_for(secs(20));
    fleet.world.kill(9);
    fleet.world.run_for(millis(100));
    assert_eq!(fleet.replica(DB).unwrap().health, Ready);
    fleet.restart_relay();
    fleet.world.run_for(secs(10));
    assert_eq!(fleet.health_after(DB, |f| f.set_draining(DB, true)), Some(Draining));
    fleet.world.run_for(secs(670));
    assert_eq!(fleet.sent(WORKER, |it| matches!(it, Exchange::Unwatch(_))), 1);
    fleet.world.log.clear();
    fleet.set_draining(DB, false);
    assert_eq!(fleet.sent(9, |it| matches!(it, Exchange::Changed(_))), 0);
    assert_eq!(fleet.replica(DB).unwrap().health, Ready);
}
