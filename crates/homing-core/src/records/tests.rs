//! Unit tests for storing and signing records.

use std::assert_matches;

use homing_types::{AgentRecord, IdentityKey, InstanceId, Mono, NodeId, Now, Record, Seq, Wall};

use super::cache::{Freshness, RecordCache};
use super::own::{OwnRecord, OwnRecordOutcome};
use crate::io::{EndpointFacts, Settings};
use crate::limits::{ADOPT_WINDOW, ADOPTIONS_MAX};

const WALL: u64 = 1_795_230_000_000;

fn at(seconds: u64) -> Now {
    Now { mono: Mono(seconds * 1_000_000), wall: Wall(WALL + seconds * 1_000) }
}

fn key(n: u16) -> IdentityKey {
    let mut seed = [7; 32];
    seed[..2].copy_from_slice(&n.to_be_bytes());
    IdentityKey::from_seed(seed)
}

fn record(n: u16, sequence: u64, issued: Wall, name: Option<&str>) -> Record {
    let instance = InstanceId([1; 32]);
    let mut content = AgentRecord::new(key(n).public(), instance, Seq(sequence), issued);
    content.name = name.map(|name| name.parse().unwrap());
    content.sign(&key(n)).unwrap()
}

fn settings() -> Settings {
    Settings {
        name: None,
        instance: InstanceId([9; 32]),
        main: InstanceId([9; 32]),
        relays: Vec::new(),
        peers: Vec::new(),
        public: false,
        services: Vec::new(),
        software: String::new(),
        record_lifetime: std::time::Duration::from_secs(3_600),
        takeover: false,
        dht: None,
        gossip: None,
        references: Default::default(),
        port_prediction: false,
        multicast_dns: false,
        public_relays: Vec::new(),
        is_sandboxed: false,
        may_have_moved: false,
        is_dht_open: false,
        token_relays: Default::default(),
        own_relay: None,
    }
}

#[test]
fn only_a_newer_record_is_news() {
    let (old, new) = (record(1, 1, Wall(WALL), None), record(1, 2, Wall(WALL), None));
    let mut known = RecordCache::new(vec![], 10);
    assert_eq!(known.freshness(&old), Freshness::First);
    known.keep(old.clone(), true);
    assert_eq!(known.freshness(&old), Freshness::Same);
    assert_matches!(known.freshness(&new), Freshness::Newer { .. });
    known.keep(new, true);
    assert_eq!(known.freshness(&old), Freshness::Older);
}

#[test]
fn a_name_is_claimed_by_valid_newest_records_only() {
    let planner = "planner".parse().unwrap();
    let mut known = RecordCache::new(vec![record(1, 1, Wall(WALL), Some("planner"))], 10);
    known.keep(record(2, 1, Wall(WALL), Some("planner")), true);
    let mut both = vec![key(1).node_id(), key(2).node_id()];
    both.sort();
    assert_eq!(known.claimants(at(1), &planner), both);
    known.keep(record(1, 2, Wall(WALL), Some("other")), true);
    assert_eq!(known.claimants(at(1), &planner), [key(2).node_id()]);
    assert!(known.claimants(at(25 * 3_600), &planner).is_empty());
}

#[test]
fn at_the_bound_the_oldest_without_a_relation_goes() {
    let mut known = RecordCache::new(vec![], 32);
    for n in 0..33 {
        known.keep(record(n, 1, Wall(WALL + u64::from(n)), None), true);
    }
    let related = key(0).node_id();
    let gone = known.make_room(|id| id == related);
    assert_eq!(gone, [1, 2, 3].map(|n| key(n).node_id()));
    assert!(known.record(related).is_some() && known.len() == 30);
}

#[test]
fn an_address_finds_the_node_it_abbreviates() {
    let known = RecordCache::new(vec![record(1, 1, Wall(WALL), None)], 10);
    let id = key(1).node_id();
    assert_eq!(known.by_address(homing_types::Address::of(&id).prefix()), Some(id));
    assert_eq!(known.by_address([0; 15]), None);
    let _: NodeId = id;
}

#[test]
fn a_record_is_signed_again_only_when_necessary() {
    let (settings, facts, key) = (settings(), EndpointFacts::default(), key(1));
    let mut own = OwnRecord::new(at(0), &settings, &key, None);
    assert!(own.due(at(0), &key, &settings, &facts));
    let signed = own.sign(at(0), &key, &settings, &facts, &own.floors).unwrap();
    own.keep(at(0), signed);
    assert!(!own.due(at(1), &key, &settings, &facts));
    assert!(own.due(at(1_800), &key, &settings, &facts), "half its life is over");
    let back = Now { wall: Wall(WALL - 120_000), ..at(1) };
    assert!(own.due(back, &key, &settings, &facts), "the clock went back");
    let mut more = facts.clone();
    more.relays.push("https://relay.test/".parse().unwrap());
    assert!(own.due(at(1), &key, &settings, &more));
    assert!(!own.may_publish(at(0)) && own.may_publish(at(1)));
}

#[test]
fn oversized_content_is_omitted_and_not_retried() {
    let mut settings = settings();
    settings.services = (0..16).map(|n| format!("{n:0>32}").parse().unwrap()).collect();
    let url = |n: u8| format!("https://{}{n}.test/", "x".repeat(110)).parse().unwrap();
    let facts = EndpointFacts {
        relays: (0..4).map(url).collect(),
        direct: (0..16).map(|n| ([10, 0, 0, n], 1).into()).collect(),
        publish_direct: true,
        ..EndpointFacts::default()
    };
    let mut own = OwnRecord::new(at(0), &settings, &key(1), None);
    let signed = own.sign(at(0), &key(1), &settings, &facts, &own.floors).unwrap();
    assert!(signed.record.bytes().len() <= 1_000 && !signed.record.relays.is_empty());
    own.keep(at(0), signed);
    assert!(!own.due(at(10), &key(1), &settings, &facts));
}

#[test]
fn the_sequence_follows_every_run_before() {
    let stored = record(1, WALL * 2, Wall(WALL), None);
    let settings = settings();
    let own = OwnRecord::new(at(0), &settings, &key(1), Some(&stored));
    let signed =
        own.sign(at(0), &key(1), &settings, &EndpointFacts::default(), &own.floors).unwrap();
    assert_eq!(signed.record.sequence, Seq(WALL * 2 + 1));
}

#[test]
fn a_higher_sequence_is_outbid_early_and_obeyed_late() {
    let (settings, facts) = (settings(), EndpointFacts::default());
    let fresh = || {
        let mut own = OwnRecord::new(at(0), &settings, &key(1), None);
        let signed = own.sign(at(0), &key(1), &settings, &facts, &own.floors).unwrap();
        own.keep(at(0), signed);
        own
    };
    let higher = record(1, WALL * 2, Wall(WALL), None);
    let mut own = fresh();
    for _ in 0..ADOPTIONS_MAX {
        let above = own.record().unwrap().sequence.0.max(WALL * 2) + 10;
        let higher = record(1, above, Wall(WALL), None);
        assert_eq!(own.on_seen(at(1), &higher, &settings), OwnRecordOutcome::Outbid);
        let signed = own.sign(at(1), &key(1), &settings, &facts, &own.floors).unwrap();
        assert!(signed.record.sequence > higher.sequence);
        own.keep(at(1), signed);
    }
    let last = record(1, WALL * 3, Wall(WALL), None);
    assert_eq!(own.on_seen(at(2), &last, &settings), OwnRecordOutcome::Superseded);
    let mut own = fresh();
    let late = at(ADOPT_WINDOW.as_secs());
    assert_eq!(own.on_seen(late, &higher, &settings), OwnRecordOutcome::Superseded);
    assert_eq!(own.on_seen(late, &higher, &settings), OwnRecordOutcome::Old);
    let successor = record(1, WALL * 2, at(2).wall, None);
    assert_eq!(fresh().on_seen(at(2), &successor, &settings), OwnRecordOutcome::Superseded);
    assert_eq!(fresh().on_seen(at(1), &successor, &settings), OwnRecordOutcome::Outbid);
    let mut own = fresh();
    own.replaced = Some(successor.instance);
    assert_eq!(own.on_seen(at(2), &successor, &settings), OwnRecordOutcome::Outbid);
    let lower = record(1, 5, Wall(WALL), None);
    assert_eq!(fresh().on_seen(at(1), &lower, &settings), OwnRecordOutcome::Old);
}

#[test]
fn a_takeover_outbids_a_record_that_was_renewed_before_its_first_link() {
    let (settings, facts) = (Settings { takeover: true, ..settings() }, EndpointFacts::default());
    for (issued, outcome) in [(1, OwnRecordOutcome::Outbid), (3, OwnRecordOutcome::Superseded)] {
        let mut own = OwnRecord::new(at(0), &settings, &key(1), None);
        let signed = own.sign(at(0), &key(1), &settings, &facts, &own.floors).unwrap();
        own.keep(at(0), signed);
        own.on_linked(at(2).mono);
        own.on_linked(at(4).mono);
        let other = record(1, at(issued).wall.0, at(issued).wall, None);
        assert_eq!(own.on_seen(at(4), &other, &settings), outcome);
    }
}
