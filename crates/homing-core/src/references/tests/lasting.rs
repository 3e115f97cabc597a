//! References that outlast their records, and owners that have many.

use super::*;

const LATE: u64 = 400 * 24;

fn announcement(reference: &Reference) -> wire::Announce {
    wire::Announce { reference: reference.to_bytes().into(), keep: None }
}

fn link(relay: &mut References, peer: u8) -> NodeId {
    let (peer, role) = (key(peer).node_id(), PeerRole::default());
    relay.handle(at(LATE), ReferencesInput::PeerUp { peer, role });
    peer
}

#[test]
fn a_reference_ends_only_while_its_publisher_has_chosen_a_lifetime() {
    let mut owner = new(1);
    for (hours, lasts) in [(None, true), (Some(7 * 24), false), (None, false), (Some(0), true)] {
        owner.command(at(0), publish_for(name(), hours)).unwrap();
        owner.command(at(0), ReferenceCommand::Renew(name())).unwrap();
        let bytes = view(&owner, at(0)).reference.unwrap().to_bytes();
        assert_eq!(Reference::verify_standing(&bytes, at(LATE)).is_ok(), lasts, "{hours:?}");
    }
}

#[test]
fn a_record_of_0_3_0_lasts_unless_its_lifetime_was_plainly_chosen() {
    for (hours, lasts) in [(1, false), (7 * 24, true), (366 * 24, true)] {
        let content = own::content("/a", at(0).wall.0, at(hours).wall, limits::TTL_DEFAULT);
        assert_eq!(content.sign(&key(1)).unwrap().is_lasting(), lasts, "{hours}");
    }
}

#[test]
fn a_keeper_that_was_away_for_a_year_hears_of_the_withdrawal_from_its_relay() {
    let (mut owner, mut relay) = (new(1), agent(9, true, StoredReferences::default(), at(0)));
    owner.command(at(0), publish("/a", &[])).unwrap();
    let kept = view(&owner, at(0)).reference.unwrap();
    owner.command(at(1), ReferenceCommand::Withdraw(name())).unwrap();
    let tombstone = view(&owner, at(1)).reference.unwrap();
    for (peer, reference) in [(1, &tombstone), (2, &kept)] {
        let peer = link(&mut relay, peer);
        relay.handle_members_announcement(at(LATE), peer, &announcement(reference));
    }
    let news = wire::Answer { id: 0, reference: Some(tombstone.to_bytes().into()) };
    assert!(notes(&mut relay).contains(&(key(2).node_id(), ReferenceMessage::Answer(news))));
}

#[test]
fn of_many_names_only_the_newest_are_announced_and_all_are_answered_for() {
    let (mut owner, mut relay) = (new(1), agent(9, true, StoredReferences::default(), at(0)));
    let peer = link(&mut relay, 1);
    let run = |n: u64| format!("run-{n}").parse::<ReferenceName>().unwrap();
    let slot = |n| ReferenceKey::Bound { owner: peer, name: run(n) }.slot();
    for n in 1..=400 {
        owner.command(at(n), publish_for(run(n), None)).unwrap();
        if n % 4 == 0 {
            owner.command(at(n), ReferenceCommand::Withdraw(run(n))).unwrap();
        }
        let latest = announcement(&owner.newest(&slot(n)).unwrap());
        relay.handle_members_announcement(at(n), peer, &latest);
    }
    let awake = limits::ANNOUNCED_MAX + limits::REPEATED_MAX;
    assert!(owner.views(at(400)).iter().filter(|it| !it.is_resting).count() <= awake);

    // The relay has room for all 300 that last, but only for the newest withdrawals.
    let cached = 300 + limits::REPEATED_MAX;
    assert_eq!(relay.known.len(), cached);
    assert!(relay.newest(&slot(1)).is_some() && relay.newest(&slot(4)).is_none());

    outputs(&mut relay);
    link(&mut relay, 1);
    let mut returned = notes(&mut relay).len();
    assert_eq!(returned, limits::BURST_MAX as usize, "more at once would close the link");
    while let Some(mono) = relay.next_wakeup() {
        relay.handle(Now { mono, ..at(LATE) }, ReferencesInput::Wakeup);
        returned += notes(&mut relay).len();
    }
    assert_eq!(returned, cached);
    resolve(&mut owner, at(LATE), ReferenceKey::Bound { owner: peer, name: run(1) });
    assert!(reply(&mut owner).is_ok());
}

#[test]
fn an_owner_and_its_keeper_forget_their_oldest_withdrawals_and_nothing_else() {
    let (mut owner, mut keeper) = (new(1), new(2));
    (owner.withdrawn_max, keeper.withdrawn_max) = (3, 3);
    let run = |n: u64| format!("run-{n}").parse::<ReferenceName>().unwrap();
    let key_of = |n| ReferenceKey::Bound { owner: key(1).node_id(), name: run(n) };
    for n in 0..8 {
        owner.command(at(n), publish_for(run(n), None)).unwrap();
        if n > 0 {
            owner.command(at(n), ReferenceCommand::Withdraw(run(n))).unwrap();
        }
        let latest = Box::new(owner.newest(&key_of(n).slot()).unwrap());
        keeper.command(at(n), ReferenceCommand::Keep { key: key_of(n), keep: true }).unwrap();
        keeper.command(at(n), ReferenceCommand::Offer(latest)).unwrap();
    }
    assert_eq!((owner.own_slots.len(), owner.own_values["/a"].len()), (8, 4));
    for (number, mut running) in [(1, owner), (2, keeper)] {
        let mut disk = StoredReferences::default();
        for output in outputs(&mut running) {
            if let ReferencesOutput::Persist(write) = output {
                disk.apply(write);
            }
        }
        for references in [running, agent(number, false, disk, at(8))] {
            let known = (0..8).filter(|n| references.newest(&key_of(*n).slot()).is_some());
            assert_eq!(known.collect::<Vec<_>>(), [0, 5, 6, 7]);
        }
    }
}
