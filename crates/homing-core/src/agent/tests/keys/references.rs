//! What becomes of references when a key is replaced.

use homing_types::Reference;

use super::*;

fn bound(name: &str) -> ReferenceKey {
    ReferenceKey::Bound { owner: id(OWNER), name: name.parse().unwrap() }
}

fn run(world: &mut World, n: u8, command: ReferenceCommand) {
    world.command(n, Command::Reference(command)).unwrap();
    world.run_for(secs(1));
}

fn publish(world: &mut World, n: u8, name: &str, value: &str) {
    let (name, value) = (name.parse().unwrap(), value.to_owned());
    run(
        world,
        n,
        ReferenceCommand::Publish {
            name,
            value,
            lifetime: None,
            ttl: None,
            keepers: None,
            adopts: None,
        },
    );
}

fn resolve(world: &mut World, n: u8, name: &str) -> Option<Reference> {
    match world.command(n, Command::ResolveReference { key: bound(name), timeout: secs(3) }) {
        Ok(Answer::ReferenceResolved(found)) => Some(found.reference),
        Err(Failure::NotFound { .. }) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_planned_rotation_keeps_the_ipns_name_and_a_theft_restores_the_owners_value() {
    let mut world = protected();
    publish(&mut world, OWNER, "model", "/ipfs/first");
    publish(&mut world, OWNER, "model", "/ipfs/second");
    let before = resolve(&mut world, PEER, "model").unwrap();
    let old = rotate(&mut world, false);
    let after = resolve(&mut world, PEER, "model").unwrap();
    assert!(after.record == before.record && after.generation() > before.generation());

    let mut content = (*before.record).clone();
    (content.value, content.sequence) = ("/ipfs/forged".into(), u64::MAX / 2);
    let record = content.sign(&before.owner().unwrap().1.derive_key(&old, 0)).unwrap();
    run(&mut world, OWNER, ReferenceCommand::Offer(Box::new(Reference { record, binding: None })));
    assert_eq!(resolve(&mut world, PEER, "model").unwrap().record.value_text(), "/ipfs/forged");
    rotate(&mut world, false);
    rotate(&mut world, true);
    let restored = resolve(&mut world, PEER, "model").unwrap().record;
    assert_eq!(restored.value_text(), "/ipfs/second");
    assert_ne!(restored.name(), before.record.name());
}

#[test]
fn what_a_stolen_key_has_bound_is_neither_kept_nor_reported() {
    let mut world = protected();
    steal(&mut world);
    run(&mut world, PEER, ReferenceCommand::Keep { key: bound("bait"), keep: true });
    publish(&mut world, THIEF, "bait", "/ipfs/forged");
    let bait = resolve(&mut world, PEER, "bait").unwrap();
    rotate(&mut world, true);
    restart(&mut world, PEER);
    world.log.clear();
    for n in [PEER, RELAY, OWNER] {
        run(&mut world, n, ReferenceCommand::Offer(Box::new(bait.clone())));
        assert_eq!(world.agent(n).known_reference(&bound("bait")), None);
        assert_eq!(resolve(&mut world, n, "bait"), None);
    }
    assert!(!world.events(PEER).iter().any(|event| matches!(event, Event::Reference(_))));
}

#[test]
fn a_theft_undoes_the_thiefs_withdrawal_and_his_new_start() {
    for starts_again in [false, true] {
        let mut world = protected();
        publish(&mut world, OWNER, "model", "/ipfs/own");
        steal(&mut world);
        run(&mut world, THIEF, ReferenceCommand::Withdraw("model".parse().unwrap()));
        if starts_again {
            publish(&mut world, THIEF, "model", "/ipfs/forged");
        }
        let forged = world.agent(THIEF).known_reference(&bound("model")).unwrap();
        world.kill(THIEF);
        restart(&mut world, OWNER);
        run(&mut world, OWNER, ReferenceCommand::Offer(Box::new(forged.clone())));
        let followed = world.agent(OWNER).known_reference(&bound("model")).unwrap();
        assert_eq!(followed.record.value, forged.record.value);
        rotate(&mut world, true);
        assert_eq!(resolve(&mut world, PEER, "model").unwrap().record.value_text(), "/ipfs/own");
    }
}
