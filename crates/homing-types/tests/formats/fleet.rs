//! Notices, ledgers, memberships, tokens and policies, and the vectors of `spec/20-fleets.md`.

use std::assert_matches;

use data_encoding::HEXLOWER;
use homing_types::fleet::limits::NOTICES_MAX;
use homing_types::fleet::*;
use homing_types::{AgentRecord, IdentityKey, InstanceId, Name, Seq, UnverifiedRecord, Wall};
use proptest::prelude::*;
use serde_json::json;

use crate::formats::vectors_file::{compare, kind};

const NOW: Wall = Wall(1_795_230_000_000);
const DAY_MS: u64 = 86_400_000;
const ROOT: u8 = 1;
const SECRET: u8 = 2;
const MEMBER: u8 = 3;
const DELEGATE: u8 = 4;
const NEW_ROOT: u8 = 5;
const REMOVED: u8 = 6;

fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}

fn policy(value: serde_json::Value) -> Policy {
    serde_json::from_value(value).expect("a valid policy")
}

fn invitation(secret: u8) -> Invitation {
    let mut invitation = Invitation::new(key(secret).public(), Wall(NOW.0 + 7 * DAY_MS));
    invitation.tags = vec![name("worker")];
    invitation.offers = Some(Vec::new());
    invitation
}

fn notice(signer: u8, body: Body) -> Notice {
    Notice::sign(NOW, &key(signer), FleetId(key(ROOT).public()), name("research"), body)
        .expect("a valid notice")
}

/// Returns every kind of notice, in the order they were signed, and the resulting ledger.
fn history() -> (Vec<Notice>, Ledger) {
    let mut ledger = Ledger::new(FleetId(key(ROOT).public()), name("research"));
    let rules = json!({"default": "deny", "rule": [{"from": "tag:worker", "to": "*", "services": ["5432"]}]});
    let mut sign = |signer, body: &dyn Fn(&Ledger) -> Body| {
        ledger.sign(NOW, &key(signer), body(&ledger)).expect("an authorised key")
    };
    let notices = vec![
        sign(ROOT, &|_| Body::Invitation(invitation(SECRET))),
        sign(ROOT, &|_| Body::Delegation { key: key(DELEGATE).public(), name: name("ci") }),
        sign(DELEGATE, &|_| Body::Invitation(invitation(7))),
        sign(DELEGATE, &|_| Body::Removal { members: vec![key(REMOVED).node_id()] }),
        sign(DELEGATE, &|ledger| ledger.next_policy(policy(rules.clone()))),
        sign(ROOT, &|ledger| ledger.rotation(key(NEW_ROOT).public())),
        sign(NEW_ROOT, &|ledger| ledger.dismissal(key(DELEGATE).public())),
        sign(NEW_ROOT, &|_| Body::Revocation { invitation: key(8).public() }),
    ];
    (notices, ledger)
}

fn signed(member: u8, invited: &Notice, secret: u8, change: fn(&mut Terms)) -> Vec<u8> {
    let mut terms =
        Terms::new(NOW, key(member).public(), invited.invitation().expect("an invitation"));
    terms.name = Some(name("worker-3"));
    change(&mut terms);
    Membership::sign_unchecked(&key(member), invited, &key(secret), terms)
}

fn membership() -> Membership {
    let invited = notice(ROOT, Body::Invitation(invitation(SECRET)));
    Membership::parse(&signed(MEMBER, &invited, SECRET, |_| {})).expect("a valid membership")
}

#[test]
fn vectors_are_current() {
    let (notices, ledger) = history();
    let altered = |change| signed(MEMBER, &notices[0], SECRET, change);
    let invited_by = |signer, secret| {
        signed(MEMBER, &notice(signer, Body::Invitation(invitation(secret))), secret, |_| {})
    };
    let mut limited = invitation(9);
    limited.limit = Some(UseLimit { count: 1, counter: key(10).public() });
    let application = signed(MEMBER, &notice(NEW_ROOT, Body::Invitation(limited)), 9, |_| {});
    let applied = Membership::parse(&application).unwrap();
    assert_eq!(applied.accept(&key(MEMBER), applied.certify(&key(9))), Err(FleetError::Signature));
    let counted = applied.accept(&key(MEMBER), applied.certify(&key(10))).unwrap();
    let valid = [("kept by a rotation", membership()), ("signed by the counter", counted)].map(|(case, valid)| {
        assert_eq!(ledger.check(NOW, &valid), Ok(()));
        json!({"name": case, "bytes": HEXLOWER.encode(valid.bytes()), "node_id": valid.node_id()})
    });
    let invalid = [
        (
            "signed without the invitation key",
            signed(MEMBER, &notices[0], MEMBER, |_| {}),
            "Signature",
        ),
        ("for another identity", altered(|t| t.member = key(9).public()), "Signature"),
        ("an extra tag", altered(|t| t.tags.push(name("db"))), "Widened"),
        ("a missing tag", altered(|t| t.tags.clear()), "Widened"),
        ("more services", altered(|t| t.offers = None), "Widened"),
        ("a longer period", altered(|t| t.until.0 += 1), "Widened"),
        (
            "expired",
            altered(|t| (t.since, t.from, t.until) = (Wall(0), Wall(0), Wall(1))),
            "Expired",
        ),
        ("not valid yet", altered(|t| t.from.0 += DAY_MS / 2), "FromTheFuture"),
        ("invited by a member", invited_by(MEMBER, 9), "Unauthorized"),
        ("backdated by the old key", invited_by(ROOT, 9), "Unauthorized"),
        ("invited by a dismissed delegate", signed(MEMBER, &notices[2], 7, |_| {}), "Unauthorized"),
        ("removed", signed(REMOVED, &notices[0], SECRET, |_| {}), "Removed"),
        ("revoked", invited_by(NEW_ROOT, 8), "Revoked"),
        ("not signed by the counter", application, "Uncounted"),
    ]
    .map(|(case, bytes, expected)| {
        let error = Membership::parse(&bytes).and_then(|m| ledger.check(NOW, &m)).unwrap_err();
        assert_eq!(kind(&error), expected, "{case}");
        json!({"name": case, "bytes": HEXLOWER.encode(&bytes), "error": expected})
    });
    let notices: Vec<_> = notices.iter().map(|notice| HEXLOWER.encode(notice.bytes())).collect();
    compare(
        "fleet.json",
        &json!({
            "schema": "homing.vectors/v1", "about": "spec/20-fleets.md", "now": NOW.0,
            "notices": notices, "digest": HEXLOWER.encode(&ledger.digest().0),
            "token": Token::new(&ledger, key(SECRET)).unwrap().to_string(),
            "valid": valid, "invalid": invalid,
        }),
    );
}

#[test]
fn a_token_survives_an_editor_but_not_truncation() {
    let text = Token::new(&history().1, key(SECRET)).unwrap().to_string();
    let saved = format!("\u{feff}{}\r\n{}\r\n", &text[..70], &text[70..]);
    assert_eq!(saved.parse::<Token>().unwrap().to_string(), text);
    assert_matches!(text[..text.len() - 8].parse::<Token>(), Err(FleetError::Token(_)));
}

#[test]
fn a_record_carries_a_membership_that_only_its_owner_can_use_or_renew() {
    let carried_by = |n| {
        let record = AgentRecord::new(key(n).public(), InstanceId([1; 32]), Seq(1), NOW);
        let record = Membership::attach(record.sign(&key(n)).unwrap(), &key(n), &[membership()]);
        Membership::of_record(
            &UnverifiedRecord::parse(record.bytes()).unwrap().verify_signature().unwrap(),
        )
    };
    assert_eq!((carried_by(MEMBER), carried_by(9)), (vec![membership()], vec![]));
    let later = Wall(NOW.0 + 2 * DAY_MS);
    assert_eq!(history().1.check(later, &membership().renew(later, &key(MEMBER)).unwrap()), Ok(()));
    assert_eq!(membership().renew(later, &key(9)), Err(FleetError::Signature));
}

#[test]
fn a_delegate_can_neither_delegate_nor_block_its_dismissal() {
    let mut ledger = Ledger::restore(history().0[..2].to_vec()).unwrap();
    for body in [
        Body::Delegation { key: key(9).public(), name: name("x") },
        ledger.rotation(key(9).public()),
    ] {
        assert_eq!(kind(&ledger.sign(NOW, &key(DELEGATE), body).unwrap_err()), "Unauthorized");
    }
    let (delegate, filler) =
        (key(DELEGATE), Body::Removal { members: vec![key(9).node_id(); 256] });
    let full = (0..NOTICES_MAX).find_map(|_| ledger.sign(NOW, &delegate, filler.clone()).err());
    assert_eq!(full, Some(FleetError::Full));
    ledger.sign(NOW, &key(ROOT), ledger.dismissal(delegate.public())).unwrap();
    assert_eq!(ledger.delegates().count(), 0);
}

#[test]
fn the_first_matching_rule_decides_and_doubt_denies() {
    let policy = policy(json!({"default": "allow", "rule": [
        {"from": "worker-3", "to": "*", "services": [22], "action": "deny"},
        {"from": "*", "to": "*", "services": ["vault"], "require": "future-hardware"},
        {"from": "tag:worker", "to": "*", "services": ["*", "console"]},
    ]}));
    assert!(policy.check().unwrap_err().to_string().starts_with("rule 2: "));
    let worker = membership();
    let (from, to) = (worker.party(), Party { offers: None, ..worker.party() });
    let cases = [
        ("22", false, Some(1)),
        ("vault", false, Some(2)),
        ("80", true, Some(3)),
        ("console", true, Some(3)),
        ("console-admin", false, None),
        ("tun", false, None),
    ];
    for (service, allowed, rule) in cases {
        let verdict = policy.decide(from, to, &service.parse().unwrap());
        assert_eq!((verdict.allowed, verdict.reason.rule()), (allowed, rule), "{service}");
    }
    assert_eq!(policy.decide(to, from, &"80".parse().unwrap()).reason, Reason::NotOffered);
}

proptest! {
    #![proptest_config(
        ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() }
    )]

    #[test]
    fn ledgers_agree_after_a_sync_whatever_arrived_before(early in Just(history().0).prop_shuffle()) {
        let (notices, expected) = history();
        let mut ledger = Ledger::new(expected.id(), name("unknown"));
        for notice in early {
            ledger.merge(NOW, vec![notice]);
        }
        ledger.merge(NOW, notices);
        prop_assert_eq!(ledger, expected);
    }

    #[test]
    fn a_flipped_bit_invalidates_a_membership(at: prop::sample::Index, bit in 0..8_u8) {
        let mut bytes = membership().bytes().to_vec();
        *at.get_mut(&mut bytes) ^= 1 << bit;
        prop_assert!(Membership::parse(&bytes).is_err());
    }
}
