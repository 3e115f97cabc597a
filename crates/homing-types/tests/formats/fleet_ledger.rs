//! Confirmations, reservations and snapshots, and the vectors of those formats.

use data_encoding::HEXLOWER;
use homing_types::fleet::limits::{INVITATIONS_LISTED, REMOVAL_MEMBERS_MAX};
use homing_types::fleet::*;
use homing_types::{IdentityKey, NodeId, PublicKey, Wall};
use proptest::prelude::*;
use serde_json::json;

use crate::formats::vectors_file::{compare, kind};

const NOW: Wall = Wall(1_795_230_000_000);
const ROOT: u8 = 1;
const SECRET: u8 = 2;
const MEMBER: u8 = 3;
const DELEGATE: u8 = 4;

fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

fn day(n: u64) -> Wall {
    Wall(NOW.0 + n * 86_400_000)
}

/// Returns a ledger with a delegate.
fn ledger() -> Ledger {
    let mut ledger =
        Ledger::new(FleetId(key(ROOT).public()), "research".parse().expect("a valid name"));
    let delegation =
        Body::Delegation { key: key(DELEGATE).public(), name: "ci".parse().expect("a valid name") };
    ledger.sign(NOW, &key(ROOT), delegation).expect("a valid signature");
    ledger
}

/// Signs a lasting invitation, and returns the membership of `db-1` under it.
fn join(ledger: &mut Ledger, signer: u8, secret: u8, names: Option<&str>) -> Membership {
    let mut invitation = Invitation::new(key(secret).public(), day(30));
    (invitation.lasting, invitation.names) =
        (Some(true), names.map(|text| text.parse().expect("a valid name")));
    let mut terms = Terms::new(NOW, key(MEMBER).public(), &invitation);
    terms.name = "db-1".parse().ok();
    let notice =
        ledger.sign(NOW, &key(signer), Body::Invitation(invitation)).expect("a valid signature");
    Membership::issue(NOW, &key(MEMBER), &notice, &key(secret), terms).expect("a valid signature")
}

fn confirmed(ledger: &Ledger, now: Wall, member: &Membership) -> Membership {
    let confirmation = ledger.confirm(now, &key(ROOT), member).expect("a valid signature");
    member
        .reissue(now, &key(MEMBER), &confirmation, Terms::clone(member))
        .expect("a valid signature")
}

fn exclusion(n: u8) -> Body {
    Body::Exclusion { members: vec![NodeId([n; 32])] }
}

#[test]
fn vectors_are_current() {
    let mut ledger = ledger();
    let joined = join(&mut ledger, DELEGATE, SECRET, None);
    let member = confirmed(&ledger, NOW, &joined);
    let (root, name) = (key(ROOT), "relay".parse().unwrap());
    ledger.sign(NOW, &root, exclusion(7)).unwrap();
    ledger.compact(NOW, &root, None).unwrap();
    ledger.extend(NOW, &root, joined.notice(), day(60), true).unwrap();
    let bodies = [
        vec![exclusion(8), Body::Readmission { members: vec![NodeId([7; 32])] }],
        vec![Body::Confirmer { key: key(9).public(), name, tags: Vec::new() }],
        ledger.retention([member.notice().id()].into_iter()),
        Ledger::closure(joined.notice(), [joined.node_id()].into_iter()),
    ];
    for body in bodies.concat() {
        ledger.sign(NOW, &root, body).unwrap();
    }
    assert_eq!(ledger.check(NOW, &member), Ok(()));
    let other = |notice: &Notice, signer| {
        let terms = Terms::new(NOW, key(5).public(), notice.invitation().unwrap());
        Membership::sign_unchecked(&key(5), notice, &key(signer), terms)
    };
    let invalid = [
        ("another member's confirmation", other(member.notice(), SECRET), "Widened"),
        ("not listed in the closure", other(joined.notice(), SECRET), "Closed"),
    ]
    .map(|(case, bytes, expected)| {
        let error = Membership::parse(&bytes).and_then(|m| ledger.check(NOW, &m)).unwrap_err();
        assert_eq!(kind(&error), expected, "{case}");
        json!({"name": case, "bytes": HEXLOWER.encode(&bytes), "error": expected})
    });
    let notices: Vec<_> = ledger.notices().map(|notice| HEXLOWER.encode(notice.bytes())).collect();
    let valid = json!({"name": "confirmed", "bytes": HEXLOWER.encode(member.bytes()), "node_id": member.node_id()});
    compare(
        "fleet-ledger.json",
        &json!({
            "schema": "homing.vectors/v1", "about": "spec/20-fleets.md", "now": NOW.0,
            "notices": notices, "digest": HEXLOWER.encode(&ledger.digest().0),
            "valid": [valid], "invalid": invalid,
        }),
    );
}

#[test]
fn a_confirmed_member_has_no_secret_and_ends_with_its_invitations_delegate() {
    let mut ledger = ledger();
    let joined = join(&mut ledger, DELEGATE, SECRET, None);
    assert!(ledger.confirm(day(30), &key(ROOT), &joined).is_err());
    let member = confirmed(&ledger, day(29), &joined);
    let under_the_token =
        member.reissue(day(29), &key(MEMBER), joined.notice(), Terms::clone(&member));
    assert_eq!(under_the_token, Err(FleetError::Signature));
    let member = member.renew(day(4_000), &key(MEMBER)).unwrap();
    assert_eq!(ledger.check(day(4_000), &member), Ok(()));
    assert!(ledger.insert(day(29), member.notice().clone()).is_err());
    ledger.sign(day(40), &key(ROOT), ledger.dismissal(key(DELEGATE).public())).unwrap();
    assert_eq!(kind(&ledger.check(day(4_000), &member).unwrap_err()), "Unauthorized");
}

#[test]
fn the_closest_pattern_reserves_a_name_beyond_its_window() {
    let mut ledger = ledger();
    let patterns =
        [(5, None), (6, Some("d*")), (7, Some("db-*")), (8, Some("db-1")), (9, Some("db-1"))];
    let members = patterns.map(|(secret, names)| join(&mut ledger, ROOT, secret, names));
    ledger.compact(day(90), &key(ROOT), None).unwrap();
    let allowed = members.map(|member| ledger.check_name(day(90), &member).is_ok());
    assert_eq!(allowed, [false, false, false, true, true]);
}

#[test]
fn a_full_ledger_is_compacted_and_an_unlisted_invitation_stays_valid() {
    let mut ledger = ledger();
    let (first, delegate) = (join(&mut ledger, ROOT, SECRET, None), key(DELEGATE));
    let invitation = |n: u16| {
        let key = PublicKey(std::array::from_fn(|at| n.to_be_bytes()[at % 2]));
        Body::Invitation(Invitation::new(key, day(30)))
    };
    let full = (0..u16::MAX).find_map(|n| ledger.sign(NOW, &delegate, invitation(n)).err());
    assert_eq!((full, ledger.usage().percent), (Some(FleetError::Full), 100));
    assert!(ledger.needs_compaction());
    ledger.compact(NOW, &delegate, None).unwrap();
    assert_eq!(ledger.invitations().count(), INVITATIONS_LISTED);
    assert_eq!(ledger.check(NOW, &first), Ok(()));
    ledger.sign(NOW, &delegate, exclusion(7)).unwrap();
}

#[test]
fn a_horizon_makes_room_in_full_snapshots_and_voids_what_they_barred() {
    let (mut ledger, root) = (ledger(), key(ROOT));
    let joined = join(&mut ledger, ROOT, SECRET, None);
    let early = confirmed(&ledger, day(1), &joined);
    let late = confirmed(&ledger, day(200), &early);
    let mut ids = (0_u32..).map(|n| NodeId(std::array::from_fn(|at| n.to_be_bytes()[at % 4])));
    while !ledger.needs_compaction() || ledger.compact(day(2), &root, None).is_ok() {
        let members = ids.by_ref().take(REMOVAL_MEMBERS_MAX).collect();
        ledger.sign(day(2), &root, Body::Exclusion { members }).unwrap();
    }
    assert!(ledger.usage().folded > 390_000);
    let before = ledger.clone();
    ledger.compact(day(200), &root, Some(day(100))).unwrap();
    assert_eq!((ledger.usage().folded, before.losses(&ledger).is_empty()), (0, true));
    assert_eq!(kind(&ledger.check(day(200), &early).unwrap_err()), "Outdated");
    assert_eq!(ledger.check(day(200), &late), Ok(()));
}

#[test]
fn a_dismissal_reports_the_removals_that_it_loses() {
    let mut offline = ledger();
    let mut online = offline.clone();
    online.sign(NOW, &key(DELEGATE), exclusion(7)).unwrap();
    online.compact(NOW, &key(DELEGATE), None).unwrap();
    online.sign(NOW, &key(DELEGATE), Body::Revocation { invitation: key(8).public() }).unwrap();
    online.sign(NOW, &key(DELEGATE), online.next_policy(Policy::new(Action::Deny))).unwrap();
    let dismissal =
        offline.sign(NOW, &key(ROOT), offline.dismissal(key(DELEGATE).public())).unwrap();
    let mut after = online.clone();
    after.merge(NOW, vec![dismissal]);
    let losses = online.losses(&after);
    assert_eq!((losses.removals, losses.revocations, losses.policy), (1, 1, true));
}

proptest! {
    #![proptest_config(
        ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() }
    )]

    /// Two signers remove, readmit, revoke and compact, and only sometimes hear of each other.
    #[test]
    fn compaction_changes_no_verdict_and_ledgers_agree(
        steps in prop::collection::vec((0..2_usize, 0..6_u8, 0..4_u8), 1..40),
    ) {
        let (mut signers, mut plain) = ([ledger(), ledger()], ledger());
        let everything = |ledger: &Ledger| ledger.notices().cloned().collect::<Vec<_>>();
        for (time, (who, action, n)) in (1..).zip(steps) {
            let (now, key, members) = (day(time), key([ROOT, DELEGATE][who]), vec![NodeId([n; 32])]);
            let body = match action {
                0 => Body::Removal { members },
                1 => Body::Exclusion { members },
                2 => Body::Readmission { members },
                3 => Body::Revocation { invitation: PublicKey([n; 32]) },
                4 => {
                    signers[who].compact(now, &key, None).unwrap();
                    continue;
                }
                _ => {
                    let heard = everything(&signers[1 - who]);
                    signers[who].merge(now, heard);
                    continue;
                }
            };
            plain.insert(now, signers[who].sign(now, &key, body).unwrap()).unwrap();
        }
        let [mut a, mut b] = signers;
        let (from_a, from_b) = (everything(&a), everything(&b));
        a.merge(day(99), from_b);
        b.merge(day(99), from_a);
        prop_assert_eq!(&a, &b);
        prop_assert!(a.merge(day(99), everything(&plain)).is_empty());
        for n in 0..4 {
            prop_assert_eq!(a.removal(NodeId([n; 32])), plain.removal(NodeId([n; 32])));
            prop_assert_eq!(a.is_revoked(&PublicKey([n; 32])), plain.is_revoked(&PublicKey([n; 32])));
        }
    }
}

const INVITER: u8 = 6;

/// Lets a key invite the tags `a` and `b` for up to two days, and returns that notice.
fn add_inviter(ledger: &mut Ledger) -> Notice {
    let name = |text: &str| text.parse().expect("a valid name");
    let limits = InviteLimits::new(vec![name("a"), name("b")], day(2).since(NOW));
    let body = Body::Inviter { key: key(INVITER).public(), name: name("planner"), limits };
    ledger.sign(NOW, &key(ROOT), body).expect("a valid signature")
}

#[test]
fn what_a_retired_relay_confirmed_stands_until_its_key_is_declared_stolen() {
    let mut ledger = ledger();
    let relay = key(77);
    let trust = ledger.relay_trust(relay.public(), "relay".parse().unwrap()).unwrap();
    ledger.sign(NOW, &key(ROOT), trust).unwrap();
    let invitation = Body::Invitation(Invitation::new(key(SECRET).public(), day(30)));
    let invitation = ledger.sign(NOW, &key(ROOT), invitation).unwrap();
    let [early, late] = [day(1), day(3)]
        .map(|at| ledger.admit(at, &relay, &invitation, key(MEMBER).public(), false).unwrap());
    let mut stolen = ledger.clone();
    let dismissal = stolen.sign(day(1), &key(ROOT), stolen.dismissal(relay.public())).unwrap();

    let body = Body::Retirement { key: relay.public() };
    let retirement = ledger.sign(day(2), &key(ROOT), body).unwrap();
    assert!(ledger.is_authorized(&early) && !ledger.is_authorized(&late));
    assert!(!ledger.accepts_signer(relay.public()));
    let mut rotated = ledger.clone();
    rotated.sign(day(4), &key(ROOT), rotated.rotation(key(78).public())).unwrap();
    rotated.compact(day(4), &key(78), None).unwrap();
    assert!(rotated.is_authorized(&early));

    ledger.merge(day(4), vec![dismissal]);
    stolen.merge(day(4), vec![retirement]);
    assert!(!ledger.is_authorized(&early) && !stolen.is_authorized(&early));
}

#[test]
fn an_inviter_cannot_confirm_or_administer_and_is_stored_beside_a_dismissal() {
    let mut ledger = ledger();
    let notice = add_inviter(&mut ledger);
    let member = join(&mut ledger, ROOT, SECRET, None);
    assert!(ledger.confirm(NOW, &key(INVITER), &member).is_err());
    for body in [exclusion(7), ledger.next_policy(Policy::new(Action::Allow))] {
        let signer = key(INVITER).public();
        assert_eq!(ledger.sign(NOW, &key(INVITER), body), Err(FleetError::Unauthorized { signer }));
    }
    let dismissal = Body::Dismissal { key: key(INVITER).public(), keep: Vec::new() };
    let field = [vec![5], homing_types::cbor::encode(&dismissal)].concat();
    assert!(notice.bytes().windows(field.len()).any(|bytes| bytes == field));
}

proptest! {
    #[test]
    fn members_hold_an_inviter_to_its_limits_whatever_it_signs(
        tags in prop::sample::subsequence(vec!["a", "b", "admin"], 0..=2),
        days in 1..4u64,
        lasting in prop::bool::weighted(0.2),
        reserves in prop::bool::weighted(0.2),
    ) {
        let mut ledger = ledger();
        add_inviter(&mut ledger);
        let mut invitation = Invitation::new(key(SECRET).public(), day(days));
        invitation.tags = tags.iter().map(|tag| tag.parse().unwrap()).collect();
        invitation.lasting = lasting.then_some(true);
        invitation.names = reserves.then(|| "db".parse().unwrap());
        let body = Body::Invitation(invitation);
        let notice = Notice::sign(NOW, &key(INVITER), ledger.id(), ledger.name().clone(), body)?;

        let has_its_tags = !tags.is_empty() && !tags.contains(&"admin");
        let is_within = has_its_tags && days <= 2 && !lasting && !reserves;
        prop_assert_eq!(ledger.check_standing(key(MEMBER).node_id(), &notice).is_ok(), is_within);
        prop_assert!(ledger.merge(NOW, vec![notice.clone()]).is_empty());
        if is_within {
            let text = Token::for_invitation(&ledger, key(SECRET), &notice)?.to_string();
            let token: Token = text.parse()?;
            prop_assert_eq!(token.notice(), &notice);
        }
    }
}

proptest! {
    #[test]
    fn a_token_with_two_pinned_relays_is_short_and_keeps_both(
        hosts in prop::collection::vec("[a-c]{1,5}", 2),
    ) {
        let mut ledger = ledger();
        ledger.sign(NOW, &key(ROOT), ledger.next_policy(Policy::new(Action::Allow)))?;
        join(&mut ledger, ROOT, SECRET, None);
        let mut token = Token::new(&ledger, key(SECRET))?;
        for (number, host) in (0..).zip(hosts) {
            let url = format!("https://relay-{host}.example.net:3340/");
            token.relays.push(homing_types::RelayRef { url, pin: Some([number; 32]), quic_port: None });
        }
        token.shorten();
        let text = token.to_string();
        prop_assert!(text.len() <= 600, "{}", text.len());
        prop_assert_eq!(text.parse::<Token>()?.relays, token.relays);
    }
}
