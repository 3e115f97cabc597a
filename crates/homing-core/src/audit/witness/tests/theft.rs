//! Witnesses of an owner whose key is replaced.

use homing_types::RootKey;
use homing_types::root::Predecessor;

use super::*;
use crate::audit::origin;

fn with_new_key(stolen: bool) -> Node {
    let predecessor = Predecessor { stolen, ..Predecessor::default() };
    let key = RootKey::from_seed([1; 32]).issue(START.wall, [9; 32], predecessor).unwrap();
    Node { machine: Witness::new(&key, Vec::new(), Vec::new()), key, ..Node::new(1) }
}

fn submit(witness: &mut Node, key: &IdentityKey, begun: u64) -> Option<CosignError> {
    let name = origin(&key.node_id(), Wall(begun));
    let signer = NoteSigner::new(&name, KeyType::Ed25519, key.derive(PURPOSE_LOG)).unwrap();
    let delegation =
        key.delegate(signer.key().key, PURPOSE_LOG, &name, Wall(begun)).bytes().to_vec();
    let note = Checkpoint::new(&name, 1, Hash::leaf(b"old")).sign(&signer).to_string();
    witness.machine.cosign(START, &Submission { delegation, note, old: 0, proof: Vec::new() }).err()
}

#[test]
fn a_new_key_continues_the_log_or_after_a_theft_takes_over_its_origin() {
    for stolen in [false, true] {
        let mut nodes = [with_new_key(stolen), Node::new(2)];
        assert_eq!(submit(&mut nodes[1], &Node::new(1).key, 1), None);
        nodes[0].leaves.extend((!stolen).then(|| Hash::leaf(b"old")));
        nodes[0].open(START);
        join(&mut nodes);
        settle(START, &mut nodes);
        nodes[0].append(START, "new");
        wake(later(5), &mut nodes);
        assert_eq!((nodes[0].cosigners(), nodes[0].refused()), (1, false));
        assert!(nodes[1].machine.forks().is_empty());
    }
}

#[test]
fn future_dated_logs_of_a_thief_make_way_for_the_owners() {
    let (thief, owner, mut witness) = (Node::new(1).key, with_new_key(true).key, Node::new(2));
    assert!((900..908).all(|begun| submit(&mut witness, &thief, begun).is_none()));
    assert_eq!(submit(&mut witness, &owner, 5), None);
    let held = witness.machine.held_for(owner.node_id()).cloned().collect();
    witness.machine = Witness::new(&witness.key, held, Vec::new());
    assert_eq!(submit(&mut witness, &thief, 999), Some(CosignError::Signature));
    assert_eq!(submit(&mut witness, &owner, 5), Some(CosignError::Conflict { held: 1 }));
}
