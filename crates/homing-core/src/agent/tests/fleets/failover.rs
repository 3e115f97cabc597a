//! A name follows the newest member that runs.

use super::peering::{SECOND, THIRD, add_at, add_seed, three_relays};
use super::*;

/// The newer member with the database's name.
const TWIN: u8 = 3;
const BY_NAME: &str = r#"{"default": "deny", "rule": [
    {"from": "*", "to": "*", "services": ["ping"]},
    {"from": "tag:worker", "to": "postgres", "services": [5432]},
    {"from": "postgres", "to": "tag:worker", "services": ["http"]}]}"#;

impl Fleet {
    /// Starts two members named `postgres`, under rules that mention the name on either side.
    fn with_twins() -> Self {
        let (mut fleet, db, _) = Self::new(member);
        fleet.set_policy(BY_NAME);
        fleet.add(TWIN, "postgres", &db);
        fleet
    }

    /// Pings the name, and returns who has answered within 2 s.
    #[track_caller]
    fn answerer(&mut self) -> NodeId {
        let ping = Command::Ping { peer: name("postgres"), timeout: secs(2) };
        match self.world.command(WORKER, ping) {
            Ok(Answer::Pinged { peer, .. }) => peer,
            other => panic!("{other:?}"),
        }
    }

    /// Checks the holder for a caller, for both sides of the policy and in the roster.
    #[track_caller]
    fn assert_holder(&mut self, n: u8) {
        assert_eq!(self.connect(WORKER, "postgres.research", "5432"), Ok(id(n)));
        assert!(self.authorizes(n, WORKER, "5432") && self.authorizes(WORKER, n, "http"));
        assert_eq!(self.view(n).name_holder, Some(id(n)));
        let named = self.roster(ADMIN).into_iter().filter(|entry| entry.holds_name);
        let holders: Vec<_> = named.map(|entry| entry.membership.node_id()).collect();
        assert!(holders.len() >= 2 && holders.contains(&id(n)));
        assert!(!holders.contains(&id(DB + TWIN - n)));
    }
}

#[test]
fn a_name_passes_on_when_its_holder_is_killed_and_returns_with_it() {
    let mut fleet = Fleet::with_twins();
    fleet.assert_holder(TWIN);
    fleet.world.kill(TWIN);
    fleet.world.run_for(millis(100));
    fleet.assert_holder(DB);
    fleet.start(TWIN, "postgres");
    fleet.world.run_for(secs(1));
    fleet.assert_holder(TWIN);
    assert!(!fleet.authorizes(DB, WORKER, "5432"));
}

#[test]
fn a_caller_without_a_link_learns_from_the_relay_that_a_stop_was_planned() {
    for (is_planned, delay, expected) in [(true, 1, true), (true, 11, false), (false, 1, false)] {
        let (mut fleet, ..) = Fleet::new(member);
        fleet.set_policy(BY_NAME);
        fleet.world.command(DB, Command::SetDraining(is_planned)).unwrap();
        fleet.world.run_for(millis(100));
        fleet.world.command(DB, Command::Stop).unwrap();
        fleet.world.run_for(secs(delay));
        let ping = Command::Ping { peer: name("postgres"), timeout: secs(1) };
        assert!(fleet.world.command(WORKER, ping).is_err());
        let now = fleet.world.clock(WORKER);
        assert_eq!(fleet.world.agent(WORKER).expects_successor(now, &name("postgres")), expected);
    }
}

#[test]
fn a_caller_that_asked_too_early_still_hears_of_a_names_next_holder() {
    let (mut fleet, db, _) = Fleet::new(member);
    assert!(fleet.connect(WORKER, "cache.research", "5432").is_err());
    fleet.add(TWIN, "cache", &db);
    fleet.add(TWIN + 1, "cache", &db);
    fleet.world.run_for(secs(1));
    let now = fleet.world.clock(WORKER);
    assert_eq!(fleet.world.agent(WORKER).resolve_locally(now, &name("cache")), Ok(id(TWIN + 1)));
}

#[test]
fn the_newest_keeps_a_name_that_no_running_member_claims() {
    let mut fleet = Fleet::with_twins();
    fleet.world.kill(TWIN);
    fleet.world.kill(DB);
    fleet.world.run_for(millis(100));
    let roster = fleet.roster(ADMIN);
    assert!(roster.iter().any(|entry| entry.holds_name && entry.membership.node_id() == id(TWIN)));
}

#[test]
fn a_draining_holder_passes_its_name_on_and_keeps_its_streams() {
    let mut fleet = Fleet::with_twins();
    fleet.assert_holder(TWIN);
    fleet.world.log.clear();
    fleet.set_draining(TWIN, true);
    fleet.assert_holder(DB);
    let is_cut = |output: &Output| matches!(output, Output::Sever { .. } | Output::Confine { .. });
    assert!(!fleet.world.log.iter().any(|(_, output)| is_cut(output)));
    let listed = fleet.roster(ADMIN).into_iter().filter(|it| it.presence.draining == Some(true));
    assert_eq!(listed.map(|it| it.membership.node_id()).collect::<Vec<_>>(), [id(TWIN)]);
    // One that drains is still better than none.
    fleet.world.kill(DB);
    fleet.world.run_for(millis(100));
    assert_eq!(fleet.answerer(), id(TWIN));
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(1));
    fleet.set_draining(TWIN, false);
    fleet.assert_holder(TWIN);
}

#[test]
fn a_name_leaves_a_host_that_vanishes_within_two_seconds() {
    for is_linked in [true, false] {
        let mut fleet = Fleet::with_twins();
        fleet.world.run_for(secs(20));
        if is_linked {
            assert_eq!(fleet.answerer(), id(TWIN));
        }
        fleet.world.dark.insert(TWIN);
        assert_eq!(fleet.answerer(), id(DB), "linked: {is_linked}");
        fleet.assert_holder(DB);
    }
}

#[test]
fn a_member_that_only_one_caller_cannot_reach_keeps_its_name() {
    let mut fleet = Fleet::with_twins();
    fleet.assert_holder(TWIN);
    fleet.world.block(WORKER, TWIN);
    for _ in 0..30 {
        fleet.world.run_for(millis(100));
        assert_eq!(fleet.view(DB).name_holder, Some(id(TWIN)));
    }
}

#[test]
fn members_that_start_later_find_the_older_holder_and_the_roster_does_not_mislead_them() {
    let mut fleet = Fleet::with_twins();
    fleet.assert_holder(TWIN);
    fleet.world.kill(TWIN);
    fleet.start(DB, "postgres");
    fleet.start(WORKER, "worker-1");
    fleet.world.run_for(secs(1));
    fleet.assert_holder(DB);
    let worker = fleet.invite("worker", |_| {});
    fleet.add(4, "worker-4", &worker);
    assert_eq!(fleet.connect(4, "postgres", "5432"), Ok(id(DB)));
    assert_eq!(fleet.roster(4).len(), 4);
    assert_eq!(fleet.connect(4, "postgres", "5432"), Ok(id(DB)));
}

#[test]
fn a_name_follows_members_on_other_relays() {
    let (mut fleet, db, _) = three_relays();
    fleet.set_policy(BY_NAME);
    add_at(&mut fleet, TWIN, "postgres", THIRD, &db);
    fleet.assert_holder(TWIN);
    fleet.set_draining(TWIN, true);
    fleet.assert_holder(DB);
    fleet.set_draining(TWIN, false);
    fleet.world.run_for(secs(20));
    fleet.assert_holder(TWIN);
    fleet.world.dark.insert(TWIN);
    assert_eq!(fleet.answerer(), id(DB));
}

#[test]
fn a_holder_whose_relay_dies_has_ten_seconds_to_reach_another() {
    for returns in [true, false] {
        let (mut fleet, db, _) = three_relays();
        add_at(&mut fleet, TWIN, "postgres", SECOND, &db);
        fleet.world.kill(SECOND);
        fleet.world.run_for(secs(3));
        assert_eq!(fleet.view(DB).name_holder, Some(id(TWIN)));
        if returns {
            add_seed(&mut fleet, TWIN, THIRD);
        }
        fleet.world.run_for(secs(8));
        assert_eq!(fleet.view(DB).name_holder, Some(id(if returns { TWIN } else { DB })));
    }
}

#[test]
fn a_name_stays_while_members_return_to_a_restarted_relay_in_any_order() {
    let mut fleet = Fleet::with_twins();
    fleet.world.run_for(secs(20));
    fleet.world.dark.insert(TWIN);
    fleet.restart_relay();
    for _ in 0..30 {
        fleet.world.run_for(millis(100));
        assert_eq!(fleet.view(DB).name_holder, Some(id(TWIN)));
    }
    assert_eq!(fleet.world.links(DB, 9), 1);
    fleet.world.run_for(secs(5));
    assert_eq!(fleet.view(DB).name_holder, Some(id(DB)));
}
