//! Members that have never met, after the loss of their only relay.

use std::ops::Range;

use super::*;
use crate::fleets::limits::RING_LINKS;
use crate::introductions::{IntroductionMessage, Search};
use crate::links::redial::Goal;
use crate::message::{LookupKey, Message, Sought};

/// Enough that most pairs neither remember each other nor have a common link.
const MANY: Range<u8> = 10..34;
const FEW: Range<u8> = 10..15;

impl Fleet {
    /// Starts `postgres` and some workers, none of which has called another.
    fn unacquainted(workers: Range<u8>) -> Self {
        let (mut fleet, _, token) = Self::new(member);
        for n in workers {
            fleet.start(n, &format!("job-{n}"));
            fleet.join(n, &token).unwrap();
        }
        fleet.world.run_for(secs(5));
        fleet.world.kill(ADMIN);
        fleet
    }

    fn lose_only_relay(&mut self) {
        self.world.kill(9);
        self.world.run_for(secs(30));
        self.world.log.clear();
    }

    fn pings_job(&mut self, from: u8, to: u8) -> bool {
        let ping = Command::Ping { peer: name(&format!("job-{to}")), timeout: secs(15) };
        self.world.command(from, ping).is_ok()
    }

    fn remove_at(&mut self, n: u8, removed: u8) {
        let removal = Body::Removal { members: vec![id(removed)] };
        self.ledger.sign(self.world.clock(n).wall, &self.signer, removal).unwrap();
        self.command(n, FleetCommand::Publish(self.ledger.notices().cloned().collect())).unwrap();
        self.world.run_for(secs(1));
    }

    fn introductions_sent(&self) -> usize {
        let outputs = self.world.log.iter().map(|(_, output)| output);
        outputs
            .filter(|it| matches!(it, Output::Send { message: Message::Introduction(_), .. }))
            .count()
    }
}

#[test]
fn members_find_each_other_by_name_and_by_tag() {
    let mut fleet = Fleet::unacquainted(MANY);
    for n in MANY {
        assert!(fleet.world.disks[&n].last_addresses.len() < MANY.len() / 2);
    }
    fleet.lose_only_relay();
    for n in MANY {
        let replicas = fleet.replicas(n, "tag:db", "5432").unwrap();
        let found: Vec<_> = replicas.iter().map(|it| (it.peer, it.health)).collect();
        assert_eq!(found, [(id(DB), ReplicaHealth::Ready)]);
    }
    for n in MANY.skip(1) {
        assert!(fleet.pings_job(n - 1, n), "{n}");
    }
}

#[test]
fn a_call_wakes_the_members_whose_relay_has_fallen_silent() {
    let mut fleet = Fleet::unacquainted(10..18);
    fleet.world.run_for(secs(100));
    fleet.world.dark.insert(9);
    for n in 11..18 {
        assert!(fleet.pings_job(10, n), "{n}");
    }
}

#[test]
fn members_meet_after_a_weekend_that_ends_every_record_and_membership() {
    let mut fleet = Fleet::unacquainted(FEW);
    for n in FEW.chain([9, DB, WORKER]) {
        fleet.world.kill(n);
    }
    fleet.world.run_for(secs(3 * 86_400));
    for n in FEW {
        fleet.start(n, &format!("job-{n}"));
    }
    for n in FEW.skip(1) {
        assert!(fleet.pings_job(n - 1, n), "{n}");
    }
}

#[test]
fn a_member_that_was_off_hears_of_a_removal_before_it_takes_calls() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.lose_only_relay();
    assert!(fleet.pings_job(10, 11));
    fleet.world.kill(10);
    fleet.world.kill(11);
    fleet.remove_at(DB, 10);
    // Nobody else answers at first, so neither of the two knows.
    fleet.world.dark.extend([DB, WORKER, 12, 13, 14]);
    fleet.start(10, "job-10");
    fleet.start(11, "job-11");
    let call = fleet.world.begin(10, Command::Ping { peer: name("job-11"), timeout: secs(9) });
    fleet.world.run_for(secs(4));
    assert!(fleet.world.links(10, 11) > 0 && !fleet.world.replies.contains_key(&call));
    fleet.world.dark.clear();
    fleet.start(12, "job-12");
    assert!(fleet.pings_job(12, 11));
    fleet.world.run_for(secs(9));
    assert!(fleet.world.replies[&call].is_err());
}

#[test]
fn a_member_that_has_slept_takes_calls_once_others_have_answered() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.lose_only_relay();
    fleet.world.skew.insert(11, 30_000);
    fleet.world.input(11, Input::Wakeup);
    assert!(fleet.world.agent(11).state.fleets.is_catching_up());
    fleet.world.run_for(millis(200));
    assert!(!fleet.world.agent(11).state.fleets.is_catching_up());
}

#[test]
fn a_restart_holds_no_call_once_the_relay_has_answered() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.start(11, "job-11");
    fleet.world.run_for(millis(50));
    assert!(!fleet.world.agent(11).state.fleets.is_catching_up());
}

#[test]
fn a_member_that_hears_from_nobody_stops_waiting_unless_it_is_behind() {
    let mut fleet = Fleet::unacquainted(10..11);
    for n in [9, DB, WORKER] {
        fleet.world.kill(n);
    }
    for is_behind in [false, true] {
        fleet.start(10, "job-10");
        fleet.world.run_behind(if is_behind { &[10] } else { &[] }, 8);
        assert_eq!(fleet.world.agent(10).state.fleets.is_catching_up(), is_behind);
    }
}

#[test]
fn nobody_answers_or_passes_on_the_search_of_a_stranger_or_a_removed_member() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.lose_only_relay();
    fleet.remove_at(DB, 10);
    fleet.world.kill(10);
    for n in [10, 50] {
        let peers = vec![PeerHint::At { peer: None, direct: vec![addr(11)] }];
        fleet.world.start(n, Settings { peers, ..settings(n, 99) });
        fleet.world.run_for(secs(1));
        let link = fleet.world.agent(11).state.connections.best_link(id(n)).unwrap().id;
        let search = Search {
            id: n.into(),
            fleet: fleet.ledger.id(),
            sought: Sought::Member(LookupKey::Name("job-11".parse().unwrap())),
            endpoint: instance(n, 99, 1),
            path: vec![id(12)],
        };
        let bytes = IntroductionMessage::Search(search).encode();
        fleet.world.inject(11, link, Message::Introduction(bytes));
    }
    assert_eq!(fleet.introductions_sent(), 0);
}

#[test]
fn an_idle_outage_needs_no_search_and_its_links_end_with_it() {
    let mut fleet = Fleet::unacquainted(MANY);
    let links = |fleet: &Fleet| -> usize {
        MANY.map(|n| fleet.world.agent(n).state.connections.links.peers().count()).sum()
    };
    assert_eq!(links(&fleet), MANY.len());
    fleet.world.kill(DB);
    fleet.lose_only_relay();
    fleet.world.run_for(secs(60));
    assert_eq!(fleet.introductions_sent(), 0);
    assert!((4 * MANY.len()..=8 * MANY.len()).contains(&links(&fleet)), "{}", links(&fleet));
    fleet.restart_relay();
    fleet.world.run_for(secs(60) + 2 * crate::limits::LINK_IDLE);
    assert_eq!(links(&fleet), MANY.len());
}

#[test]
fn members_that_are_behind_spread_no_search_until_they_have_caught_up() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.world.kill(DB);
    fleet.world.kill(WORKER);
    fleet.lose_only_relay();
    fleet.world.run_behind(&Vec::from_iter(MANY), 1);
    fleet.world.begin(10, Command::Ping { peer: name("nobody"), timeout: secs(4) });
    fleet.world.run_behind(&Vec::from_iter(MANY), 5);
    let mut senders = fleet.world.log.iter().filter_map(|(n, output)| {
        matches!(output, Output::Send { message: Message::Introduction(_), .. }).then_some(*n)
    });
    assert!(fleet.introductions_sent() > 0 && senders.all(|n| n == 10));
    for n in MANY.skip(1) {
        assert!(fleet.pings_job(10, n), "{n}");
    }
}

#[test]
fn a_member_that_is_behind_tries_no_further_fellows_until_it_has_caught_up() {
    let mut fleet = Fleet::unacquainted(MANY);
    let dialled = |fleet: &Fleet| {
        let goals = &fleet.world.agent(10).state.dialer.goals;
        goals.keys().filter(|goal| matches!(goal, Goal::Peer(_))).count()
    };
    fleet.world.dark.extend(MANY.skip(1).chain([DB, WORKER]));
    fleet.world.kill(9);
    fleet.world.run_behind(&[10], 9);
    assert_eq!(dialled(&fleet), RING_LINKS);
    fleet.world.run_for(secs(10));
    assert!(dialled(&fleet) > RING_LINKS);
}
