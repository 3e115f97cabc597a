//! A fleet's list of relays.

use homing_types::fleet::*;
use homing_types::{IdentityKey, RelayRef, Wall};

const NOW: Wall = Wall(1_795_230_000_000);
const LATER: Wall = Wall(NOW.0 + 60_000);
const ROOT: u8 = 1;
const DELEGATE: u8 = 2;

fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

fn relays(numbers: &[u8]) -> Vec<RelayRef> {
    numbers.iter().map(|n| format!("https://relay-{n}.test/").parse().expect("a URL")).collect()
}

fn change(ledger: &mut Ledger, signer: u8, add: &[u8], remove: &[u8]) -> Notice {
    let body = ledger.relay_change(&relays(add), &relays(remove));
    ledger.sign(NOW, &key(signer), body).expect("the key may sign")
}

/// Returns a ledger with a delegate, and relays 1 and 2.
fn ledger() -> Ledger {
    let name = || "research".parse().expect("a valid name");
    let mut ledger = Ledger::new(FleetId(key(ROOT).public()), name());
    let delegation = Body::Delegation { key: key(DELEGATE).public(), name: name() };
    ledger.sign(NOW, &key(ROOT), delegation).expect("the key may sign");
    change(&mut ledger, ROOT, &[1, 2], &[]);
    ledger
}

fn exchange(a: &mut Ledger, b: &mut Ledger) {
    a.merge(LATER, b.notices().cloned().collect());
    b.merge(LATER, a.notices().cloned().collect());
    assert_eq!((a.digest(), a.relays()), (b.digest(), b.relays()));
}

#[test]
fn concurrent_changes_of_the_relays_add_up() {
    let (mut a, mut b) = (ledger(), ledger());
    change(&mut a, ROOT, &[3], &[]);
    change(&mut b, DELEGATE, &[4], &[1]);
    exchange(&mut a, &mut b);
    assert_eq!(a.relays(), relays(&[2, 3, 4]));
}

#[test]
fn concurrent_removals_leave_one_relay() {
    let (mut a, mut b) = (ledger(), ledger());
    change(&mut a, ROOT, &[], &[1]);
    change(&mut b, DELEGATE, &[], &[2]);
    exchange(&mut a, &mut b);
    assert_eq!(a.relays(), relays(&[2]));
    change(&mut a, ROOT, &[3], &[]);
    assert_eq!(a.relays(), relays(&[2, 3]));
}

#[test]
fn a_new_pin_replaces_the_relay() {
    let mut ledger = ledger();
    let pinned = RelayRef { pin: Some([7; 32]), ..relays(&[1]).remove(0) };
    let body = ledger.relay_change(std::slice::from_ref(&pinned), &[]);
    ledger.sign(NOW, &key(ROOT), body).unwrap();
    assert_eq!(ledger.relays(), [relays(&[2]).remove(0), pinned]);
}

#[test]
fn the_relays_survive_a_dismissal_a_rotation_and_a_horizon() {
    let (mut ledger, mut away) = (ledger(), ledger());
    change(&mut ledger, DELEGATE, &[3], &[1]);
    ledger.sign(NOW, &key(ROOT), ledger.dismissal(key(DELEGATE).public())).unwrap();
    ledger.sign(NOW, &key(ROOT), ledger.rotation(key(9).public())).unwrap();
    let before = ledger.clone();
    ledger.compact(LATER, &key(9), Some(LATER)).unwrap();
    assert!(before.losses(&ledger).is_empty());
    exchange(&mut ledger, &mut away);
    assert_eq!(away.relays(), relays(&[2, 3]));
    // An older node keeps a notice of this kind only if it is later than the snapshots.
    let lists = away.notices().filter(|notice| matches!(notice.body(), Body::Relays { .. }));
    assert_eq!(lists.map(|notice| notice.issued() > LATER).collect::<Vec<_>>(), [true]);
}

#[test]
fn a_dismissal_that_has_not_seen_a_change_of_the_relays_is_a_loss() {
    let (mut signer, mut before) = (ledger(), ledger());
    change(&mut before, DELEGATE, &[3], &[]);
    signer.sign(NOW, &key(ROOT), signer.dismissal(key(DELEGATE).public())).unwrap();
    assert!(before.losses(&signer).relays);
    for body in before.relay_history() {
        signer.sign(NOW, &key(ROOT), body).unwrap();
    }
    assert!(before.losses(&signer).is_empty());
}

#[test]
fn each_relay_is_the_first_choice_of_a_fair_share() {
    let first = |n: u8| {
        let mut all = relays(&[1, 2, 3]);
        rank_relays(&[n; 32], &mut all);
        all.remove(0)
    };
    for relay in relays(&[1, 2, 3]) {
        let share = (0..=255).filter(|n| first(*n) == relay).count();
        assert!((50..120).contains(&share), "{relay}: {share}");
    }
}
