//! Bare IPNS records from a delegate update the reference under both of its names.

use homing_types::ipns::{IpnsContent, validity_text};

use super::*;

/// Returns an owner, its reference to `/old`, and a delegate's bare record for `/new`.
fn delegated(valid_hours: u64) -> (References, Reference, Reference) {
    let mut owner = new(1);
    owner.command(at(0), publish("/old", &[])).unwrap();
    let bound = view(&owner, at(0)).reference.unwrap();
    let content = IpnsContent {
        value: "/new".into(),
        sequence: bound.record.sequence + 9,
        validity: validity_text(at(valid_hours).wall),
        ttl: limits::TTL_DEFAULT,
    };
    let record = content.sign(&name().derive_key(&key(1), 0)).unwrap();
    (owner, bound, Reference { record, binding: None })
}

fn offer(node: &mut References, reference: &Reference) {
    node.command(at(1), ReferenceCommand::Offer(Box::new(reference.clone()))).unwrap();
}

fn assert_both_names_are_new(node: &mut References, bare: &Reference) {
    for key in [of(1), ReferenceKey::Ipns(*bare.record.name())] {
        resolve(node, at(1), key.clone());
        node.handle(at(1), found(key.slot(), Vec::new(), 0));
        let Ok(Answer::ReferenceResolved(answer)) = reply(node) else { panic!("{key}") };
        assert_eq!(answer.reference.record.value_text(), "/new", "{key}");
        Reference::verify(&answer.reference.to_bytes(), at(1)).unwrap();
    }
}

#[test]
fn the_owner_adopts_a_bare_record_of_any_lifetime() {
    for hours in [48, 10 * 365 * 24] {
        let (mut owner, _, bare) = delegated(hours);
        offer(&mut owner, &bare);
        assert_both_names_are_new(&mut owner, &bare);
        assert_eq!(view(&owner, at(1)).history.len(), 2);
    }
}

#[test]
fn the_owner_finds_a_bare_record_in_the_dht() {
    let (mut owner, _, bare) = delegated(48);
    let slot = Slot::reference(&bare);
    owner.handle(at(1), ReferencesInput::Wakeup);
    assert!(
        outputs(&mut owner).iter().any(|o| matches!(o, ReferencesOutput::Find(s) if *s == slot))
    );
    owner.handle(at(1), found(slot, vec![bare.clone()], 1));
    assert_both_names_are_new(&mut owner, &bare);
}

#[test]
fn other_nodes_combine_binding_and_record_in_either_order() {
    let (_, bound, bare) = delegated(48);
    for order in [[&bound, &bare], [&bare, &bound]] {
        let mut node = new(2);
        order.into_iter().for_each(|reference| offer(&mut node, reference));
        assert_both_names_are_new(&mut node, &bare);
    }
}

#[test]
fn a_registry_forwards_a_bare_record_to_an_owner_that_does_not_trust_it() {
    let (mut owner, _, bare) = delegated(48);
    let mut registry = agent(2, true, StoredReferences::default(), at(0));
    for (node, peer, public) in [(&mut owner, 2, true), (&mut registry, 1, false)] {
        let role = PeerRole { trusted: false, public };
        node.handle(at(0), ReferencesInput::PeerUp { peer: key(peer).node_id(), role });
    }
    talk(at(0), (1, &mut owner), (2, &mut registry));
    offer(&mut registry, &bare);
    talk(at(1), (1, &mut owner), (2, &mut registry));
    assert_both_names_are_new(&mut owner, &bare);
}

#[test]
fn a_bare_record_does_not_undo_a_withdrawal() {
    let (mut owner, _, bare) = delegated(48);
    owner.command(at(0), ReferenceCommand::Withdraw(name())).unwrap();
    let withdrawn = view(&owner, at(1)).reference;
    offer(&mut owner, &bare);
    assert_eq!(view(&owner, at(1)).reference, withdrawn);
}
