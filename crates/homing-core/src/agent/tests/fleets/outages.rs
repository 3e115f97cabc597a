//! Members that have never met, after the loss of their only relay.

use std::assert_matches;
use std::ops::Range;

use super::*;
use crate::fleets::limits::{STAND_IN_IDLE, STAND_INS_MIN};
use crate::fleets::wire::{Addresses, Exchange, Fellow, FleetMessage};
use crate::message::{LookupKey, Message};

/// Enough that most pairs neither remember each other nor have a common link.
const MANY: Range<u8> = 10..34;
const FEW: Range<u8> = 10..15;
/// `postgres`, `worker-1` and the first three jobs have been there longest.
const STAND_INS: [u8; STAND_INS_MIN] = [DB, WORKER, 10, 11, 12];

impl Fleet {
    /// Starts `postgres` and some workers, none of which has called another.
    fn unacquainted(workers: Range<u8>) -> Self {
        let mut fleet = Self::empty(member);
        let [db, token] = ["db", "worker"].map(|tag| fleet.invite(tag, lasting));
        fleet.add(DB, "postgres", &db);
        fleet.add(WORKER, "worker-1", &token);
        for n in workers {
            fleet.start(n, &format!("job-{n}"));
            fleet.join(n, &token).unwrap();
            fleet.world.run_for(millis(1));
        }
        fleet.world.run_for(secs(5));
        fleet.world.kill(ADMIN);
        fleet
    }

    fn lose_only_relay(&mut self) {
        self.world.kill(9);
        self.set_relay_connected(false);
        self.world.log.clear();
        self.world.run_for(secs(30));
    }

    /// Tells all members what their transports have found out.
    fn set_relay_connected(&mut self, online: bool) {
        for n in Vec::from_iter(self.world.nodes.keys().copied().filter(|n| *n != 9)) {
            let relays = Vec::from_iter(online.then(|| relay(9)));
            let facts =
                EndpointFacts { relays, direct: vec![addr(n)], online, ..Default::default() };
            self.world.input(n, Input::Endpoint(Box::new(facts)));
        }
    }

    fn stand_ins(&self, n: u8) -> Vec<u8> {
        let named = self.view(n).stand_ins;
        (1..60).filter(|other| named.iter().any(|(node, _)| *node == id(*other))).collect()
    }

    /// Counts the dials of some members, other than to the relay.
    fn dials_by(&self, members: impl Fn(u8) -> bool) -> usize {
        let is_dial = |output: &Output| match output {
            Output::Dial { target, .. } => !matches!(target, DialTarget::Relay(_)),
            _ => false,
        };
        self.world.log.iter().filter(|(n, output)| members(*n) && is_dial(output)).count()
    }

    /// Lists the fleet's exchanges that a node has sent.
    fn exchanges_of(&self, sender: u8) -> Vec<Exchange> {
        let sent = self.world.log.iter().filter_map(|(n, output)| match output {
            Output::Send { message: Message::Fleet(bytes), .. } if *n == sender => {
                FleetMessage::decode(bytes).ok()
            }
            _ => None,
        });
        let exchanges = sent.filter_map(|message| match message {
            FleetMessage::About(_, exchange) => Some(exchange),
            FleetMessage::FleetHello(_) => None,
        });
        exchanges.collect()
    }

    fn pings_job(&mut self, from: u8, to: u8) -> bool {
        let ping = Command::Ping { peer: name(&format!("job-{to}")), timeout: secs(15) };
        self.world.command(from, ping).is_ok()
    }

    fn set_policy_at(&mut self, n: u8, json: &str) {
        self.publish_at(n, self.ledger.next_policy(serde_json::from_str(json).unwrap()));
    }

    fn remove_at(&mut self, n: u8, removed: u8) {
        self.publish_at(n, Body::Removal { members: vec![id(removed)] });
    }

    fn publish_at(&mut self, n: u8, body: Body) {
        self.ledger.sign(self.world.clock(n).wall, &self.signer, body).unwrap();
        self.administer(n);
        self.world.run_for(secs(1));
    }

    /// Links an agent with a member, sends a message for it, and returns the answers.
    fn answers_to(&mut self, n: u8, member: u8, message: Message) -> Vec<Message> {
        let peers = vec![PeerHint::At { peer: None, direct: vec![addr(member)] }];
        self.world.kill(n);
        self.world.start(n, Settings { peers, ..settings(n, 99) });
        self.world.run_for(secs(1));
        let link = self.world.agent(member).state.connections.best_link(id(n)).unwrap().id;
        self.world.log.clear();
        self.world.inject(member, link, message);
        let sent = self.world.log.iter().filter_map(|(_, output)| match output {
            Output::Send { link: over, message } => {
                assert_eq!(*over, link, "{message:?} was passed on");
                Some(message.clone())
            }
            _ => None,
        });
        sent.collect()
    }
}

#[test]
fn the_oldest_members_stand_in_and_are_replaced_when_they_go() {
    let mut fleet = Fleet::unacquainted(MANY);
    assert_eq!(fleet.stand_ins(33), STAND_INS);
    fleet.world.kill(10);
    fleet.world.run_for(secs(61));
    assert_eq!(fleet.stand_ins(33), [DB, WORKER, 11, 12, 13]);
    fleet.lose_only_relay();
    fleet.world.dark.extend([DB, WORKER, 11, 12]);
    assert!(fleet.pings_job(33, 20));
}

#[test]
fn a_guest_with_an_end_date_never_stands_in() {
    let (mut fleet, ..) = Fleet::new(member);
    let token = fleet.invite("worker", lasting);
    fleet.add(10, "job-10", &token);
    assert_eq!(fleet.stand_ins(WORKER), [10]);
}

#[test]
fn a_restart_of_the_relay_makes_nobody_dial_and_keeps_the_stand_ins() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.world.log.clear();
    fleet.world.kill(9);
    fleet.set_relay_connected(false);
    fleet.world.run_for(secs(2));
    fleet.restart_relay();
    fleet.set_relay_connected(true);
    fleet.world.run_for(secs(70));
    assert_eq!(fleet.dials_by(|_| true), 0);
    for exchange in fleet.exchanges_of(9) {
        if let Exchange::StandIns(list) = exchange {
            assert!(STAND_INS.iter().all(|n| list.members.contains(&id(*n))), "{list:?}");
        }
    }
}

#[test]
fn a_restarted_relay_sends_only_what_has_changed_about_a_tag() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.set_policy_at(DB, r#"{"default": "allow"}"#);
    assert_eq!(fleet.replicas(33, "tag:worker", "http").unwrap().len(), MANY.len());
    fleet.world.kill(9);
    fleet.world.kill(20);
    fleet.set_relay_connected(false);
    fleet.world.log.clear();
    fleet.restart_relay();
    fleet.set_relay_connected(true);
    fleet.world.run_for(secs(10));
    let listed = fleet.exchanges_of(9).into_iter().flat_map(|exchange| match exchange {
        Exchange::Members(_, listings) | Exchange::Changed(listings) => listings,
        _ => Vec::new(),
    });
    assert_eq!(Vec::from_iter(listed.map(|it| it.member)), [id(20)]);

    fleet.world.kill(21);
    fleet.world.run_for(secs(1));
    let mut stopped = fleet.replicas(33, "tag:worker", "http").unwrap();
    stopped.retain(|it| it.health == ReplicaHealth::Offline);
    assert!(stopped.len() == 2 && stopped.iter().all(|it| [id(20), id(21)].contains(&it.peer)));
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
fn a_member_that_has_just_started_asks_a_stand_in_too() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.world.kill(9);
    fleet.set_relay_connected(false);
    fleet.world.run_for(secs(2));
    for (from, to) in [(20, 30), (21, 31), (22, 32), (23, 33)] {
        let ping = Command::Ping { peer: name(&format!("job-{to}")), timeout: millis(1_700) };
        fleet.world.command(from, ping).unwrap();
    }
}

#[test]
fn a_call_waits_about_a_second_for_a_relay_that_has_fallen_silent() {
    let mut fleet = Fleet::unacquainted(10..22);
    fleet.world.run_for(secs(100));
    fleet.world.dark.insert(9);
    for n in 10..21 {
        let began = fleet.world.now;
        assert!(fleet.pings_job(21, n), "{n}");
        assert!(fleet.world.now.since(began) < millis(2_200), "{n}");
    }
}

#[test]
fn a_name_passes_to_its_standby_without_the_relay() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.start(ADMIN, "laptop");
    fleet.world.run_for(secs(1));
    let token = fleet.invite("cache", lasting);
    fleet.add(20, "cache", &token);
    fleet.add(21, "cache", &token);
    fleet.lose_only_relay();
    fleet.world.kill(21);
    let answer = fleet.world.command(14, Command::Ping { peer: name("cache"), timeout: secs(9) });
    assert_matches!(answer, Ok(Answer::Pinged { peer, .. }) if peer == id(20));
}

#[test]
fn a_member_that_moves_in_an_outage_tells_a_stand_in() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.lose_only_relay();
    // The same member on host 50, which has another address.
    fleet.world.kill(20);
    let disk = fleet.world.disks.remove(&20).unwrap();
    fleet.world.disks.insert(50, disk);
    fleet.world.keys.insert(50, key(20));
    fleet.start(50, "job-20");
    fleet.world.run_for(secs(6));
    for n in 21..34 {
        assert!(fleet.pings_job(n, 20), "{n}");
    }
}

#[test]
fn a_stand_in_that_is_behind_does_not_bring_back_old_addresses() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.lose_only_relay();
    fleet.world.run_for(secs(120));

    let fleet_id = fleet.ledger.id();
    let known = |fleet: &Fleet| {
        let machine = &fleet.world.agent(10).state.fleets.machine;
        machine.addresses_of(fleet_id, id(12)).unwrap().clone()
    };
    let tell = |fleet: &mut Fleet, addresses: Addresses| {
        let state = &fleet.world.agent(10).state;
        let link = state.connections.best_link(id(11)).unwrap().id;
        let membership = state.fleets.machine.claims_of(id(12)).next().unwrap().bytes().to_vec();
        let fellow = Fellow { member: id(12), membership: membership.into(), addresses };
        let message = FleetMessage::About(fleet_id, Exchange::Fellows(vec![fellow]));
        fleet.world.inject(10, link, Message::Fleet(message.encode()));
    };
    let current = known(&fleet);
    let elsewhere = |since| Addresses { direct: vec![addr(50)], since: Wall(since), is_open: None };

    tell(&mut fleet, elsewhere(current.since.0 - 1));
    assert_eq!(known(&fleet), current);

    let newer = elsewhere(current.since.0 + 1);
    tell(&mut fleet, newer.clone());
    assert_eq!(known(&fleet), newer);
}

#[test]
fn an_idle_member_hears_of_a_removal_before_it_takes_the_removed_ones_call() {
    let mut fleet = Fleet::unacquainted(MANY);
    assert!(fleet.pings_job(20, 21));
    fleet.world.run_for(secs(60));
    fleet.lose_only_relay();
    fleet.remove_at(33, 20);
    assert_eq!(fleet.world.links(21, 20), 0);
    assert!(!fleet.pings_job(20, 21));
    assert!(fleet.view(21).ledger.removal(id(20)).is_some());
}

#[test]
fn so_does_one_whose_rounds_have_failed_while_its_network_was_down() {
    let mut fleet = Fleet::unacquainted(MANY);
    assert!(fleet.pings_job(20, 21));
    fleet.world.dark.insert(21);
    fleet.lose_only_relay();
    fleet.world.run_for(2 * STAND_IN_IDLE.first);
    fleet.remove_at(33, 20);
    fleet.world.dark.remove(&21);
    fleet.world.log.clear();
    assert!(!fleet.pings_job(20, 21));
}

#[test]
fn a_host_redials_a_lost_caller_because_no_relay_would_tell_it_of_a_new_address() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.lose_only_relay();
    fleet.open_stream(14);
    fleet.command(DB, in_use(&[id(14)])).unwrap();
    fleet.world.run_for(secs(3));

    fleet.world.kill(14);
    fleet.world.log.clear();
    fleet.world.run_for(secs(4));
    assert!(fleet.dials_by(|n| n == DB) > 0);
}

#[test]
fn a_member_that_has_lost_its_last_link_does_not_wait_to_try_the_stand_ins() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.lose_only_relay();
    fleet.world.run_for(2 * STAND_IN_IDLE.first);
    let stand_in = STAND_INS.into_iter().find(|n| fleet.world.links(14, *n) > 0).unwrap();

    fleet.world.kill(stand_in);
    fleet.world.run_for(secs(10));
    assert!(STAND_INS.iter().any(|n| *n != stand_in && fleet.world.links(14, *n) > 0));
}

#[test]
fn a_new_host_finds_the_stand_ins_through_its_token() {
    let mut fleet = Fleet::unacquainted(FEW);
    fleet.world.start(ADMIN, member(ADMIN, 90));
    let mut token = fleet.invite("worker", lasting);
    (token.relays, token.stand_ins) = (vec![relay(9)], vec![addr(59), addr(DB)]);
    fleet.world.run_for(secs(5));
    fleet.lose_only_relay();

    fleet.start(20, "job-20");
    fleet.join(20, &token).unwrap();
    fleet.set_relay_connected(false);
    fleet.world.run_for(secs(5));
    assert_eq!(fleet.stand_ins(20), STAND_INS);
    assert!(fleet.pings_job(14, 20));
}

#[test]
fn a_removal_ends_open_streams_at_once_and_reaches_the_idle_within_two_minutes() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.set_policy_at(DB, r#"{"default": "allow"}"#);
    assert_eq!(fleet.connect(20, "job-21.research", "http"), Ok(id(21)));
    fleet.command(21, in_use(&[id(20)])).unwrap();
    fleet.lose_only_relay();
    fleet.remove_at(33, 20);
    assert!(fleet.has_severed(21, 20));
    fleet.world.run_for(secs(90));
    for n in MANY {
        assert!(fleet.view(n).ledger.removal(id(20)).is_some(), "{n}");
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
fn a_stand_in_tells_addresses_only_to_members() {
    let mut fleet = Fleet::unacquainted(10..16);
    fleet.lose_only_relay();
    fleet.remove_at(DB, 13);
    let find = Exchange::Find(1, LookupKey::NodeId(id(15)));
    let tagged = Exchange::Tagged(1, "worker".parse().unwrap(), id(1));
    for question in [find, tagged] {
        for (n, is_told) in [(14, true), (13, false), (50, false)] {
            let message = FleetMessage::About(fleet.ledger.id(), question.clone());
            let answers = fleet.answers_to(n, 11, Message::Fleet(message.encode()));
            assert_eq!(answers.iter().any(has_addresses), is_told, "{n}: {answers:?}");
        }
    }
}

fn has_addresses(message: &Message) -> bool {
    let Message::Fleet(bytes) = message else { return false };
    FleetMessage::decode(bytes).unwrap().listings_mut().iter().any(|it| it.addresses.is_some())
}

#[test]
fn an_idle_member_waits_a_minute_and_then_has_one_link_until_the_relay_is_back() {
    let mut fleet = Fleet::unacquainted(MANY);
    let links = |fleet: &Fleet, n| fleet.world.agent(n).state.connections.links.peers().count();
    fleet.lose_only_relay();
    fleet.world.run_for(secs(30));
    assert_eq!(fleet.dials_by(|_| true), 0);
    fleet.world.run_for(secs(600));
    for n in MANY.filter(|n| !STAND_INS.contains(n)) {
        assert_eq!((links(&fleet, n), fleet.dials_by(|it| it == n)), (1, 1), "{n}");
    }
    fleet.restart_relay();
    fleet.set_relay_connected(true);
    fleet.world.run_for(2 * crate::limits::LINK_IDLE);
    assert!(MANY.into_iter().all(|n| links(&fleet, n) == 1 && fleet.world.links(n, 9) == 1));
}

#[test]
fn a_caller_of_an_absent_name_keeps_no_bystander_busy() {
    let mut fleet = Fleet::unacquainted(MANY);
    fleet.lose_only_relay();
    for _ in 0..10 {
        let outcome = fleet.world.command(33, Command::Ping { peer: name("x"), timeout: secs(2) });
        assert_matches!(outcome, Err(Failure::Timeout { .. }));
    }
    let is_bystander = |n: u8| n != 33 && !STAND_INS.contains(&n);
    let has_sent = |(n, it): &(u8, Output)| is_bystander(*n) && matches!(it, Output::Send { .. });
    assert!(!fleet.world.log.iter().any(has_sent));
}

#[test]
fn a_member_that_reaches_no_stand_in_tries_ever_more_rarely() {
    let mut fleet = Fleet::unacquainted(10..14);
    fleet.world.dark.insert(13);
    fleet.lose_only_relay();
    fleet.world.run_for(2 * STAND_IN_IDLE.max);
    fleet.world.log.clear();
    fleet.world.run_for(STAND_IN_IDLE.max);
    assert!((1..=4 * STAND_INS_MIN).contains(&fleet.dials_by(|n| n == 13)));
}

#[test]
fn a_joiner_leaves_a_stranger_once_the_host_name_is_corrected() {
    const STRANGER: u8 = 20;
    const JOINER: u8 = 21;
    let mut fleet = Fleet::unacquainted(10..11);
    fleet.world.start(ADMIN, member(ADMIN, 90));
    let token = fleet.invite("worker", lasting);
    fleet.world.run_for(secs(5));
    fleet.world.start(STRANGER, settings(STRANGER, 91));
    fleet.world.named = Some(STRANGER);
    let peers = vec![PeerHint::Named { peer: None, host: "fleet.example".into(), port: 1 }];
    fleet.world.start(JOINER, Settings { peers, ..settings(JOINER, 92) });
    fleet.join(JOINER, &token).unwrap();
    fleet.world.log.clear();
    fleet.world.run_for(secs(300));
    assert!(fleet.world.agent(JOINER).state.connections.links.is_connected(id(STRANGER)));
    assert_eq!(fleet.view(JOINER).peers, 0);
    let dials = fleet.dials_by(|n| n == JOINER);
    assert!((5..30).contains(&dials), "{dials} dials");

    fleet.world.named = Some(DB);
    fleet.world.run_for(secs(45));
    assert_ne!(fleet.view(JOINER).peers, 0);
    fleet.world.log.clear();
    fleet.world.run_for(secs(120));
    let is_by_name =
        |it: &Output| matches!(it, Output::Dial { target: DialTarget::Host { .. }, .. });
    assert!(!fleet.world.log.iter().any(|(_, output)| is_by_name(output)));
}
