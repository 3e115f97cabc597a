//! Members on different relays, none of which gossips with another.

use std::assert_matches;

use homing_types::fleet::Membership;

use super::*;
use crate::fleets::wire::{Exchange, FleetMessage, Listing};
use crate::message::Message;

const FIRST: u8 = 9;
pub(super) const SECOND: u8 = 10;
pub(super) const THIRD: u8 = 11;
/// A member on the second relay.
const FAR: u8 = 20;

/// Starts a relay that names only the given ones, which take it for a stranger.
fn start_stranger(fleet: &mut Fleet, n: u8, peers: &[u8]) {
    let relays = [n].iter().chain(peers).map(|n| relay(*n)).collect();
    fleet.world.start(n, Settings { public: true, relays, ..settings(n, 1) });
}

/// Starts a relay that the operators of the given ones name too, or it would be told of no member.
fn start_carrier(fleet: &mut Fleet, n: u8, peers: &[u8]) {
    start_stranger(fleet, n, peers);
    peers.iter().for_each(|peer| add_seed(fleet, *peer, n));
    fleet.world.run_for(millis(500));
}

fn start_at(fleet: &mut Fleet, n: u8, name: &str, at: u8) {
    fleet.runs += 1;
    fleet.world.kill(n);
    let (name, relays) = (name.parse().ok(), vec![relay(at)]);
    fleet.world.start(n, Settings { name, relays, ..member(n, fleet.runs.into()) });
}

pub(super) fn add_at(fleet: &mut Fleet, n: u8, name: &str, at: u8, token: &Token) {
    start_at(fleet, n, name, at);
    fleet.join(n, token).unwrap();
    fleet.world.run_for(millis(1_200));
}

pub(super) fn add_seed(fleet: &mut Fleet, n: u8, seed: u8) {
    let hint = PeerHint::At { peer: None, direct: vec![addr(seed)] };
    fleet.world.command(n, Command::AddPeer(hint)).unwrap();
}

/// Starts three linked relays, with `far` on the second. Returns the tokens of `db` and `worker`.
pub(super) fn three_relays() -> (Fleet, Token, Token) {
    let (mut fleet, db, worker) = Fleet::new(member);
    start_carrier(&mut fleet, SECOND, &[FIRST]);
    start_carrier(&mut fleet, THIRD, &[FIRST, SECOND]);
    add_at(&mut fleet, FAR, "far", SECOND, &worker);
    (fleet, db, worker)
}

fn listed(fleet: &mut Fleet, asker: u8, n: u8) -> Option<RosterEntry> {
    fleet.roster(asker).into_iter().find(|entry| entry.membership.node_id() == id(n))
}

fn is_listed_online(fleet: &mut Fleet, asker: u8, n: u8) -> bool {
    listed(fleet, asker, n).expect("it is listed").presence.online
}

#[test]
fn every_relay_lists_and_finds_the_members_of_the_others() {
    let (mut fleet, _, worker) = three_relays();
    add_at(&mut fleet, 30, "farther", THIRD, &worker);
    for asker in [ADMIN, FAR, 30] {
        let roster = fleet.roster(asker);
        assert_eq!(roster.len(), 4);
        for RosterEntry { presence, holds_name, record, .. } in roster {
            assert!(presence.online && presence.software.is_some());
            assert!(holds_name && record.is_some());
        }
    }
    fleet.open_stream(FAR);
    assert_eq!(fleet.connect(WORKER, "farther.research", "ping"), Ok(id(30)));
    fleet.world.kill(FAR);
    fleet.world.run_for(millis(50));
    for asker in [ADMIN, 30] {
        let presence = listed(&mut fleet, asker, FAR).unwrap().presence;
        assert!(!presence.online && presence.last_seen.is_some());
    }
}

#[test]
fn a_new_relay_learns_absent_members_a_delegates_members_and_who_claimed_a_name_first() {
    let (mut fleet, _, worker) = Fleet::new(member);
    (40..56).for_each(|n| fleet.add(n, "postgres", &worker));
    fleet.publish(Body::Delegation { key: key(101).public(), name: "ci".parse().unwrap() });
    fleet.signer = key(101);
    let delegated = fleet.invite("worker", |_| {});
    fleet.add(3, "worker-3", &delegated);
    fleet.world.kill(WORKER);
    start_carrier(&mut fleet, SECOND, &[FIRST]);
    add_at(&mut fleet, FAR, "far", SECOND, &worker);
    let roster = fleet.roster(FAR);
    assert_eq!(roster.len(), 20);
    let absent = roster.iter().filter(|entry| !entry.presence.online);
    assert_eq!(absent.map(|entry| entry.membership.node_id()).collect::<Vec<_>>(), [id(WORKER)]);
    fleet.open_stream(FAR);
}

#[test]
fn a_caller_is_told_at_once_that_a_member_has_moved_to_a_third_relay() {
    let (mut fleet, ..) = three_relays();
    assert_eq!(fleet.connect(WORKER, "far.research", "ping"), Ok(id(FAR)));
    fleet.world.run_for(secs(30));
    start_at(&mut fleet, FAR, "far", THIRD);
    fleet.world.run_for(millis(100));
    let known = fleet.world.view(WORKER, FAR).and_then(|view| view.record).unwrap();
    assert_eq!(known.instance, fleet.world.nodes[&FAR].settings.instance);
    assert!(is_listed_online(&mut fleet, ADMIN, FAR));
}

#[test]
fn a_replacement_on_another_relay_takes_over_a_waiting_command() {
    let (mut fleet, db, _) = three_relays();
    fleet.open_stream(WORKER);
    fleet.world.dark.insert(DB);
    let waiting =
        fleet.world.begin(WORKER, Command::Ping { peer: name("postgres"), timeout: secs(10) });
    add_at(&mut fleet, 3, "postgres", THIRD, &db);
    let reply = &fleet.world.replies[&waiting];
    assert_matches!(reply, Ok(Answer::Pinged { peer, .. }) if *peer == id(3));
}

#[test]
fn a_departure_reaches_the_other_relays_and_those_who_looked_up_the_name() {
    let (mut fleet, _, worker) = three_relays();
    let resolve = Command::Resolve { peer: name("far"), timeout: secs(1) };
    fleet.world.command(WORKER, resolve).unwrap();
    fleet.command(FAR, FleetCommand::Leave(fleet.ledger.id())).unwrap();
    fleet.world.run_for(millis(100));
    assert!(listed(&mut fleet, ADMIN, FAR).is_none());
    assert_refused(fleet.connect(WORKER, "far.research", "ping"), "not a member");
    add_at(&mut fleet, 3, "far", THIRD, &worker);
    assert_eq!(fleet.connect(WORKER, "far.research", "ping"), Ok(id(3)));
}

#[test]
fn a_relay_learns_who_claimed_a_name_first_from_a_carrier_that_becomes_its_seed() {
    let (mut fleet, _, worker) = Fleet::new(member);
    (40..44).for_each(|n| fleet.add(n, "postgres", &worker));
    fleet.world.kill(DB);
    start_carrier(&mut fleet, SECOND, &[]);
    add_seed(&mut fleet, FIRST, SECOND);
    fleet.world.run_for(secs(1));
    add_seed(&mut fleet, SECOND, FIRST);
    add_at(&mut fleet, FAR, "far", SECOND, &worker);
    assert!(listed(&mut fleet, FAR, DB).is_some_and(|entry| entry.holds_name));
}

#[test]
fn a_stranger_cannot_make_a_member_look_offline_or_gone_or_take_its_name() {
    let (mut fleet, _, worker) = Fleet::new(member);
    start_carrier(&mut fleet, SECOND, &[FIRST]);
    start_stranger(&mut fleet, THIRD, &[FIRST, SECOND]);
    add_at(&mut fleet, FAR, "far", SECOND, &worker);
    assert_lies_are_ignored(fleet, &worker);
}

#[test]
fn a_relay_that_another_fleet_lists_is_a_stranger_to_this_one() {
    let (mut fleet, _, worker) = three_relays();
    let (relays, own_relay) = (vec![relay(FIRST)], Some(relay(FIRST)));
    fleet.world.kill(FIRST);
    fleet.world.start(FIRST, Settings { public: true, relays, own_relay, ..settings(FIRST, 2) });
    fleet.world.run_for(secs(3));
    let other = Ledger::new(FleetId(key(110).public()), "staging".parse().unwrap());
    let own = std::mem::replace(&mut fleet.ledger, other);
    fleet.signer = key(110);
    fleet.publish(fleet.ledger.relay_change(&[relay(FIRST), relay(THIRD)], &[]));
    fleet.world.run_for(secs(3));
    fleet.ledger = own;
    assert_lies_are_ignored(fleet, &worker);
}

/// Sends the first relay a false report in the name of the third.
fn assert_lies_are_ignored(mut fleet: Fleet, worker: &Token) {
    fleet.add(4, "postgres", worker);
    let forged = |membership: Membership, left| Listing {
        member: membership.node_id(),
        membership: membership.bytes().to_vec().into(),
        record: None,
        holds_name: true,
        left,
        presence: Presence { last_seen: Some(Wall(1)), ..Presence::default() },
        pending: None,
        seniority: Some(i64::MIN),
        departure: Some(vec![0xd2].into()),
        confirmation: None,
        addresses: None,
    };
    let lies = [(WORKER, true), (FAR, true), (4, false)];
    let listings = lies.map(|(n, left)| forged(fleet.view(n).membership.unwrap(), left));
    let report = FleetMessage::About(fleet.ledger.id(), Exchange::Report(1, listings.into()));
    let link = fleet.world.view(FIRST, THIRD).unwrap().links[0].link;
    fleet.world.inject(FIRST, link, Message::Fleet(report.encode()));
    assert!([WORKER, FAR, 4].into_iter().all(|n| is_listed_online(&mut fleet, ADMIN, n)));
    fleet.open_stream(WORKER);
}

#[test]
fn calls_and_ephemeral_members_outlast_the_gap_after_a_relay_dies() {
    let (mut fleet, ..) = three_relays();
    let batch = fleet.invite("batch", |invitation| invitation.ephemeral = Some(true));
    add_at(&mut fleet, 21, "batch-21", SECOND, &batch);
    assert_eq!(fleet.connect(FAR, "worker-1.research", "ping"), Ok(id(WORKER)));
    fleet.world.run_for(secs(30));

    fleet.world.kill(SECOND);
    let since = fleet.world.log.len();
    let call = |to| Command::Ping { peer: name(to), timeout: secs(5) };
    let pending = fleet.world.begin(21, call("postgres"));
    fleet.world.run_for(millis(900));
    // A member without a call waits for the next relay.
    let is_dial_to_member = |(who, output): &(u8, Output)| {
        *who == FAR && matches!(output, Output::Dial { target: DialTarget::Endpoint { .. }, .. })
    };
    assert!(!fleet.world.log[since..].iter().any(is_dial_to_member));
    let later = fleet.world.begin(FAR, call("postgres"));
    fleet.world.run_for(millis(600));
    assert!(listed(&mut fleet, ADMIN, 21).is_some_and(|entry| entry.holds_name));
    // Those who are known do not wait for a relay, in either direction.
    assert_eq!(fleet.connect(FAR, "worker-1.research", "ping"), Ok(id(WORKER)));
    assert_eq!(fleet.connect(WORKER, "batch-21.research", "ping"), Ok(id(21)));

    [FAR, 21].into_iter().for_each(|n| add_seed(&mut fleet, n, THIRD));
    fleet.world.run_for(millis(500));
    for request in [pending, later] {
        let reply = &fleet.world.replies[&request];
        assert_matches!(reply, Ok(Answer::Pinged { peer, .. }) if *peer == id(DB));
    }
    fleet.world.run_for(secs(12));
    assert!(is_listed_online(&mut fleet, ADMIN, 21));
    fleet.publish(Body::Removal { members: vec![id(WORKER)] });
    assert!([DB, FAR, 21].into_iter().all(|n| fleet.view(n).ledger.removals().count() == 1));
}

#[test]
fn a_lost_report_is_made_up_for() {
    let (mut fleet, ..) = three_relays();
    fleet.world.block(FIRST, SECOND);
    fleet.world.kill(FAR);
    fleet.world.run_for(millis(50));
    fleet.world.stuck.clear();
    assert!(is_listed_online(&mut fleet, ADMIN, FAR));
    fleet.world.run_for(secs(61));
    assert!(!is_listed_online(&mut fleet, ADMIN, FAR));
}

#[test]
fn a_member_is_confirmed_by_a_signer_on_another_relay() {
    let mut fleet = Fleet::empty(member);
    let token = fleet.invite("worker", |invitation| invitation.lasting = Some(true));
    start_carrier(&mut fleet, SECOND, &[FIRST]);
    add_at(&mut fleet, FAR, "far", SECOND, &token);
    // The third relay does not exist yet when the confirmation is passed on.
    fleet.world.kill(FAR);
    assert_eq!(fleet.confirm().len(), 1);
    start_carrier(&mut fleet, THIRD, &[FIRST, SECOND]);
    start_at(&mut fleet, FAR, "far", THIRD);
    fleet.world.run_for(secs(1));
    assert!(fleet.view(FAR).membership.unwrap().is_confirmed());
}

#[test]
fn an_idle_member_sends_one_small_fleet_message_a_minute() {
    let (mut fleet, ..) = three_relays();
    let since = fleet.world.log.len();
    fleet.world.run_for(secs(60));
    let sizes = fleet.world.log[since..].iter().filter_map(|entry| match entry {
        (FAR, Output::Send { message: Message::Fleet(bytes), .. }) => Some(bytes.len()),
        _ => None,
    });
    let sizes: Vec<_> = sizes.collect();
    assert_matches!(sizes[..], [size] if size < 100);
}

#[test]
fn a_relay_counts_its_links_against_a_higher_limit_than_a_member() {
    let (fleet, ..) = Fleet::new(member);
    let links = |n| fleet.world.agent(n).usage().remove(0);
    assert_eq!((links(FIRST).used, links(FIRST).max), (3, 8_192));
    assert_eq!((links(DB).used, links(DB).max), (1, 6_144));
}
