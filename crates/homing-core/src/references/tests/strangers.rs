//! What strangers send displaces nothing that a reader has resolved.

use super::*;

#[test]
fn a_binding_of_another_owner_does_not_occupy_the_slot() {
    // Another agent's binding to our IPNS name goes into that agent's slot.
    let mut owner = new(1);
    owner.command(at(0), publish("/a", &[])).unwrap();
    let ours = view(&owner, at(0)).reference.unwrap();
    let claim = Binding {
        owner: key(6).public(),
        name: name(),
        key: ours.record.name().key(),
        sequence: Seq(u64::MAX),
        issued: at(0).wall,
        withdrawn: None,
        adopted: None,
    };
    let stolen = Reference { record: ours.record.clone(), binding: Some(claim.sign(&key(6))) };
    assert_ne!(Slot::reference(&stolen), Slot::reference(&ours));
    assert_eq!(Slot::reference(&stolen.unbound()), Slot::reference(&ours.unbound()));
}

#[test]
fn strangers_cannot_evict_a_resolved_reference() {
    let (mut owner, mut reader) = (new(1), agent(9, true, StoredReferences::default(), at(0)));
    owner.command(at(0), publish("/a", &[])).unwrap();
    let old = view(&owner, at(0)).reference.unwrap();
    owner.command(at(0), publish("/b", &[])).unwrap();
    let newest = view(&owner, at(0)).reference.unwrap();
    resolve(&mut reader, at(0), of(1));
    reader.handle(at(0), found(of(1).slot(), vec![newest], 1));
    let mut disk = StoredReferences::default();
    for output in outputs(&mut reader) {
        if let ReferencesOutput::Persist(write) = output {
            disk.apply(write);
        }
    }
    flood(&mut reader, at(1));
    let read_old = |reader: &mut References| {
        resolve(reader, at(2), of(1));
        reader.handle(at(2), found(of(1).slot(), vec![old.clone()], 5));
        match reply(reader) {
            Ok(Answer::ReferenceResolved(found)) => found.reference.record.value_text(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(read_old(&mut reader), "/b");
    // The same holds after a restart.
    let mut again = agent(9, true, disk, at(1));
    flood(&mut again, at(1));
    assert_eq!(read_old(&mut again), "/b");
}

/// Overflows the cache with records from different strangers.
fn flood(reader: &mut References, now: Now) {
    for n in 0..limits::KNOWN_MAX as u32 + 10 {
        let mut seed = [3; 32];
        seed[..4].copy_from_slice(&n.to_be_bytes());
        let key = IdentityKey::from_seed(seed);
        let (peer, settings) = (key.node_id(), ReferenceSettings::default());
        let stored = StoredReferences::default();
        let mut stranger = References::new(settings, key, false, stored, seed, now);
        stranger.command(now, publish("/noise", &[])).unwrap();
        let reference = view(&stranger, now).reference.unwrap().to_bytes().into();
        let role = PeerRole::default();
        reader.handle(now, ReferencesInput::PeerUp { peer, role });
        let note = ReferenceMessage::Announce(wire::Announce { reference, keep: None });
        reader.handle(now, ReferencesInput::Note { from: peer, note });
        reader.handle(now, ReferencesInput::PeerDown { peer });
        outputs(reader);
    }
    assert!(reader.known.len() <= limits::KNOWN_MAX + 1);
}

#[test]
fn a_stranger_s_binding_is_not_handed_out_for_an_ipns_name() {
    let (mut owner, mut reader) = (new(1), agent(9, true, StoredReferences::default(), at(0)));
    owner.command(at(0), publish("/a", &[])).unwrap();
    let ours = view(&owner, at(0)).reference.unwrap();
    let claim = Binding {
        owner: key(6).public(),
        name: name(),
        key: ours.record.name().key(),
        sequence: Seq(at(0).wall.0),
        issued: at(0).wall,
        withdrawn: None,
        adopted: None,
    };
    let stolen = Reference { record: ours.record.clone(), binding: Some(claim.sign(&key(6))) };
    resolve(&mut reader, at(0), of(6));
    reader.handle(at(0), found(of(6).slot(), vec![stolen], 1));
    reply(&mut reader).unwrap();
    let by_name = ReferenceKey::Ipns(*ours.record.name());
    assert_eq!(reader.newest(&by_name.slot()), Some(ours.unbound()));
}
