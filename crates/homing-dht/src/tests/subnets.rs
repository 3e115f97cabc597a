//! Subnet limits prefer diverse contacts but never leave a slot empty.

use super::super::lookup::{Candidates, LookupParams, State};
use super::*;

const SHAPE: LookupParams =
    LookupParams { k: 20, alpha: 3, alpha_last: 10, paths: 1, caps: true, proximity: None };

fn in_subnet(subnet: u16, n: u16) -> Contact<Reach> {
    place(id(n), SocketAddr::from(([198, 18, subnet as u8, 7], n)))
}

fn crowd(numbers: std::ops::Range<u16>) -> impl Iterator<Item = Contact<Reach>> {
    numbers.map(|n| in_subnet(0, n))
}

/// Contacts from the crowded subnet whose IDs are chosen to be close to `target`.
fn sybils(target: NodeId) -> impl Iterator<Item = Contact<Reach>> {
    crowd(1_000..1_100).map(move |mut sybil| {
        sybil.id.0[..3].copy_from_slice(&target.0[..3]);
        sybil
    })
}

fn from_crowd<'a>(contacts: impl Iterator<Item = &'a Contact<Reach>>) -> usize {
    let subnet = in_subnet(0, 1).place.group();
    contacts.filter(|c| c.place.group() == subnet).count()
}

fn table(me: NodeId, contacts: impl Iterator<Item = Contact<Reach>>) -> Table<Reach> {
    let mut table = Table::new(me, 20, true);
    for contact in contacts {
        table.admit(&contact, Mono(1));
    }
    table
}

#[test]
fn a_single_subnet_fills_the_table_and_the_leafset_like_many() {
    let (one, many) = (table(id(0), crowd(1..300)), table(id(0), (1..300).map(contact)));
    assert_eq!(one.len(), many.len());
    assert!(one.siblings().map(|e| e.contact.id).eq(many.siblings().map(|e| e.contact.id)));
    assert_eq!(one.closest(&id(999), 20, None).len(), 20);
}

#[test]
fn diverse_contacts_replace_an_over_represented_subnet_for_good() {
    let table = table(id(0), crowd(1..300).chain((300..600).map(contact)).chain(crowd(600..900)));
    for bucket in 0..3 {
        let entries = &table.entries()[table.bucket(bucket)];
        assert_eq!(entries.len(), 20);
        assert!(from_crowd(entries.iter().map(|e| &e.contact)) <= 2, "bucket {bucket}");
    }
}

#[test]
fn one_subnet_cannot_surround_a_node_that_knows_others() {
    let table = table(id(0), (1..300).map(contact).chain(sybils(id(0))));
    assert_eq!(from_crowd(table.siblings().map(|e| &e.contact)), 10);
    assert_eq!(from_crowd(table.closest(&id(0), 20, None).iter()), 10);
    assert!(table.count_closer(&contact::flip_bit(&id(0), 24), &id(0), 40) <= 10);
    assert!((24..64).all(|bucket| table.bucket(bucket).len() <= 20));
}

#[test]
fn one_subnet_gets_three_slots_in_a_lookup_that_has_a_choice() {
    let mut list = Candidates::new(id(0), id(999), SHAPE, (1..21).map(|n| (contact(n), None)));
    while let Some(next) = list.ask_next() {
        list.on_answer(&next.id, sybils(id(999)).collect());
    }
    assert_eq!(list.answered().count(), 20);
    assert_eq!(from_crowd(list.answered().map(|c| &c.contact)), 3);
}

#[test]
fn referrals_to_a_silent_subnet_cause_three_requests() {
    let mut list = Candidates::new(id(0), id(999), SHAPE, [(contact(1), None)].into_iter());
    list.on_answer(&id(1), crowd(2..40).collect());
    let mut requests = 0;
    while let Some(next) = list.ask_next() {
        list.mark(&next.id, State::Failed);
        requests += 1;
    }
    assert_eq!(requests, 3);
    assert!(list.is_finished());
}

#[test]
fn a_join_tries_every_stored_contact_of_one_subnet() {
    let mut list = Candidates::new(id(0), id(0), SHAPE, crowd(1..25).map(|c| (c, None)));
    for _ in 1..25 {
        let next = list.ask_next().expect("an untried contact");
        list.mark(&next.id, State::Failed);
    }
    assert!(list.is_finished());
}

#[test]
fn lookups_reach_the_closest_nodes_in_any_number_of_subnets() {
    for (subnets, exact) in [(1, 20), (2, 10), (8, 3)] {
        let mut all: Vec<_> = (1..200).map(|n| in_subnet(n % subnets, n)).collect();
        let tables: BTreeMap<_, _> =
            all.iter().map(|c| (c.id, table(c.id, all.iter().cloned()))).collect();
        for target in (900..920).map(id) {
            all.sort_by_key(|c| Distance::between(&c.id, &target));
            let farthest = all.iter().rev().take(20).map(|c| (c.clone(), None));
            let mut list = Candidates::new(id(0), target, SHAPE, farthest);
            while let Some(next) = list.ask_next() {
                list.on_answer(&next.id, tables[&next.id].closest(&target, 20, None));
            }
            let found: Vec<_> = list.answered().map(|c| c.contact.clone()).collect();
            assert!(list.is_finished() && found.len() >= 20, "{subnets} subnets");
            assert_eq!(found[..exact], all[..exact], "{subnets} subnets");
        }
    }
}

#[test]
fn a_contact_that_may_be_behind_a_nat_keeps_its_relay() {
    let mut record = AgentRecord::new(key(1).public(), InstanceId([2; 32]), Seq(1), START);
    record.relays = vec!["https://relay.example/".parse().unwrap()];
    record.direct = vec!["203.0.113.7:4000".parse().unwrap()];
    assert!(Reach::of(&record).relay.is_none());
    record.direct.push("192.168.1.2:4000".parse().unwrap());
    assert!(Reach::of(&record).relay.is_some());
}
