//! Issuer rules, and the vectors of their format.

use std::assert_matches;

use data_encoding::HEXLOWER;
use homing_types::fleet::limits::{INVITATIONS_LISTED, NEVER};
use homing_types::fleet::*;
use homing_types::{IdentityKey, PublicKey, Wall};
use serde_json::json;

use crate::formats::vectors_file::compare;

const NOW: Wall = Wall(1_795_230_000_000);
const ROOT: u8 = 1;
const DELEGATE: u8 = 2;
const RULE: u8 = 3;
const MEMBER: u8 = 4;

fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

fn rule(subject: &str) -> Issuer {
    let claims = vec![("sub".to_owned(), subject.to_owned())];
    Issuer::new(key(RULE).public(), "https://issuer.test".to_owned(), claims)
}

/// Returns a ledger with a delegate, and a rule that `signer` has signed.
fn ledger(signer: u8) -> Ledger {
    let name = || "research".parse().expect("a valid name");
    let mut ledger = Ledger::new(FleetId(key(ROOT).public()), name());
    sign(&mut ledger, ROOT, Body::Delegation { key: key(DELEGATE).public(), name: name() });
    let mut invitation = Invitation::new(key(RULE).public(), NEVER);
    invitation.tags = vec!["worker".parse().expect("a valid tag")];
    ledger.trust_issuer(NOW, &key(signer), invitation, rule("a")).expect("the key may sign");
    ledger
}

fn sign(ledger: &mut Ledger, signer: u8, body: Body) {
    ledger.sign(NOW, &key(signer), body).expect("the key may sign");
}

fn admit(ledger: &Ledger) -> Result<Notice, FleetError> {
    let invitation = ledger.invitation(&key(RULE).public()).expect("the rule has one");
    ledger.admit(NOW, &key(ROOT), invitation, key(MEMBER).public(), false)
}

fn join(token: &Token, member: u8) -> Result<Membership, FleetError> {
    let terms = Terms::new(NOW, key(member).public(), token.invitation());
    Membership::issue(NOW, &key(member), token.notice(), token.secret(), terms)
}

#[test]
fn vectors_are_current() {
    let mut ledger = ledger(DELEGATE);
    let mut full = rule("system:serviceaccount:agents:*");
    full.keys_url = Some("https://issuer.test/keys".to_owned());
    full.authorities = vec![vec![0x30, 0].into()];
    sign(&mut ledger, ROOT, Body::Issuer(full));
    let token = Token::personal(&ledger, &admit(&ledger).unwrap()).unwrap();
    let notices: Vec<_> = ledger.notices().map(|notice| HEXLOWER.encode(notice.bytes())).collect();
    let membership = HEXLOWER.encode(join(&token, MEMBER).unwrap().bytes());
    compare(
        "fleet-issuers.json",
        &json!({
            "schema": "homing.vectors/v1", "about": "spec/25-oidc.md", "now": NOW.0,
            "notices": notices, "digest": HEXLOWER.encode(&ledger.digest().0),
            "valid": [{"token": token.to_string(), "membership": membership}], "invalid": [],
        }),
    );
}

#[test]
fn an_admission_serves_one_identity_and_none_is_given_after_a_closure() {
    let mut ledger = ledger(ROOT);
    let token = Token::personal(&ledger, &admit(&ledger).unwrap()).unwrap();
    let token: Token = token.to_string().parse().unwrap();
    let member = join(&token, MEMBER).unwrap();
    assert_eq!(join(&token, 9), Err(FleetError::Widened { what: "identity" }));

    let invitation = ledger.invitation(&key(RULE).public()).unwrap();
    let closure = Ledger::closure(invitation, std::iter::empty()).remove(0);
    sign(&mut ledger, ROOT, closure);
    assert_matches!(admit(&ledger), Err(FleetError::Closed { .. }));
    assert_eq!(ledger.check(NOW, &member), Ok(()));
}

#[test]
fn a_delegate_leaves_no_rule_and_no_member_behind() {
    let mut foreign = ledger(ROOT);
    sign(&mut foreign, DELEGATE, Body::Issuer(rule("*")));
    foreign.compact(NOW, &key(DELEGATE), None).unwrap();
    assert_eq!(foreign.issuers().collect::<Vec<_>>(), [&rule("a")]);

    let mut own = ledger(DELEGATE);
    let member = join(&Token::personal(&own, &admit(&own).unwrap()).unwrap(), MEMBER).unwrap();
    own.compact(NOW, &key(ROOT), None).unwrap();
    let dismissal = own.dismissal(key(DELEGATE).public());
    sign(&mut own, ROOT, dismissal);
    assert_eq!(own.issuers().count(), 0);
    assert_matches!(own.check(NOW, &member), Err(FleetError::Unauthorized { .. }));
}

#[test]
fn the_latest_rule_outlasts_a_compaction_and_a_rotation() {
    let mut ledger = ledger(ROOT);
    sign(&mut ledger, ROOT, Body::Issuer(rule("b")));
    for number in 0..=INVITATIONS_LISTED {
        let mut other = [0; 32];
        other[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
        sign(&mut ledger, ROOT, Body::Invitation(Invitation::new(PublicKey(other), NEVER)));
    }
    let mut follower = ledger.clone();
    let snapshot = ledger.compact(NOW, &key(ROOT), None).unwrap().remove(0);
    let rotation = ledger.rotation(key(9).public());
    sign(&mut ledger, ROOT, rotation);
    follower.merge(NOW, ledger.notices().cloned().collect());
    assert_eq!(follower.digest(), ledger.digest());
    assert_eq!(ledger.issuer(&key(RULE).public()), Some(&rule("b")));
    // A node that reads only the older form drops the earlier ones.
    let mut rules = ledger.notices().filter(|notice| matches!(notice.body(), Body::Issuer(_)));
    assert!(rules.all(|notice| notice.issued() > snapshot.issued()));
}
