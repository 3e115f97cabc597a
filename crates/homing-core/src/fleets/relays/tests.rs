//! Which announcements change the pin that a member uses.

use homing_types::fleet::Body;
use homing_types::{IdentityKey, Mono, Wall};

use super::*;

const START: Wall = Wall(1_800_000_000_000);
const ROOT: u8 = 1;
const DELEGATE: u8 = 2;

fn now() -> Now {
    Now { mono: Mono::default(), wall: START }
}

fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

fn relay(pin: u8) -> RelayRef {
    RelayRef { url: "https://relay.test/".into(), pin: Some([pin; 32]), quic_port: None }
}

/// Lists a pin, and returns the announcement.
fn list(ledger: &mut Ledger, signer: u8, pin: u8) -> Vec<Notice> {
    ledger.sign(START, &key(signer), ledger.relay_change(&[relay(pin)], &[])).unwrap();
    ledger.announcement().cloned().collect()
}

fn ledger() -> Ledger {
    let mut ledger = Ledger::new(FleetId(key(ROOT).public()), "research".parse().unwrap());
    let delegation = Body::Delegation { key: key(DELEGATE).public(), name: "ci".parse().unwrap() };
    ledger.sign(START, &key(ROOT), delegation).unwrap();
    list(&mut ledger, ROOT, 1);
    ledger
}

fn follower(ledger: &Ledger) -> Fleets {
    let mut fleets = Fleets::new(now(), key(9), false, String::new());
    fleets.publish(now(), ledger.notices().cloned().collect()).unwrap();
    fleets
}

#[track_caller]
fn assert_pin(fleets: &Fleets, pin: u8) {
    assert_eq!(fleets.relay_candidates()[0].relays, [relay(pin)]);
    assert_eq!(fleets.current_relay(&relay(1)), relay(pin));
}

#[test]
fn the_latest_pin_wins_in_every_order_of_announcements() {
    let first = ledger();
    let mut later = first.clone();
    let announcements = [2, 3, 4].map(|pin| (pin, list(&mut later, ROOT, pin)));
    for order in 0..27_usize {
        let mut fleets = follower(&first);
        let mut latest = 1;
        for index in [order % 3, order / 3 % 3, order / 9] {
            let (pin, notices) = announcements[index].clone();
            fleets.hear_announcement(now(), first.id(), notices);
            latest = pin.max(latest);
            assert_pin(&fleets, latest);
        }
        assert_eq!(fleets.ledger(first.id()), Some(&first));
    }
}

#[test]
fn a_pin_counts_only_while_its_signer_may_sign() {
    let mut ledger = ledger();
    let (id, mut fleets) = (ledger.id(), follower(&ledger));
    let body = ledger.relay_change(&[relay(7)], &[]);
    let forged = Notice::sign(Wall(START.0 + 9), &key(7), id, ledger.name().clone(), body);
    fleets.hear_announcement(now(), id, vec![forged.unwrap()]);
    assert_pin(&fleets, 1);

    fleets.hear_announcement(now(), id, list(&mut ledger.clone(), DELEGATE, 2));
    assert_pin(&fleets, 2);
    let dismissal = ledger.sign(START, &key(ROOT), ledger.dismissal(key(DELEGATE).public()));
    fleets.pass_on(now(), vec![dismissal.unwrap()]);
    assert_pin(&fleets, 1);
}

#[test]
fn a_replaced_pin_stays_replaced_after_a_compaction_and_an_unknown_one_is_kept() {
    let mut ledger = ledger();
    list(&mut ledger, ROOT, 2);
    for _ in 0..2 {
        ledger.compact(START, &key(ROOT), None).unwrap();
    }
    let fleets = follower(&ledger);
    assert_pin(&fleets, 2);
    assert_eq!(fleets.current_relay(&relay(3)), relay(3));
}
