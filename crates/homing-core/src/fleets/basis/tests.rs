//! What an agent is a member under, for each token, stored state and word from the relay.

use homing_types::fleet::limits::CREATOR_LIFETIME;
use homing_types::fleet::{ADMIN_TAG, Body, FleetId, Terms};
use homing_types::{IdentityKey, PublicKey};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn key(number: u8) -> IdentityKey {
    IdentityKey::from_seed([number; 32])
}

fn day(number: u32) -> Wall {
    Wall(1_800_000_000_000).after(DAY * number)
}

/// A fleet with an old invitation from day 0 and a new one from day 10, each open for 30 days.
struct Case {
    ledger: Ledger,
    tokens: [Token; 2],
}

impl Case {
    fn new() -> Self {
        let mut ledger = Ledger::new(FleetId(key(1).public()), "research".parse().unwrap());
        let tokens = [(10, 0), (11, 10)].map(|(secret, issued)| {
            let mut invitation = Invitation::new(key(secret).public(), day(issued + 30));
            invitation.lasting = Some(true);
            ledger.sign(day(issued), &key(1), Body::Invitation(invitation)).unwrap();
            Token::new(&ledger, key(secret)).unwrap()
        });
        Self { ledger, tokens }
    }

    fn token(&self, word: &str) -> Option<&Token> {
        let index = ["old", "new"].iter().position(|it| word.starts_with(it))?;
        Some(&self.tokens[index])
    }

    /// Signs a membership such as `old`, or `old+` for a confirmed one.
    fn membership(&self, word: &str) -> Option<Membership> {
        let token = self.token(word)?;
        let terms = Terms::new(day(11), key(2).public(), token.invitation());
        let plain = Membership::issue(day(11), &key(2), token.notice(), token.secret(), terms);
        let plain = plain.unwrap();
        if !word.ends_with('+') {
            return Some(plain);
        }
        let confirmation = self.ledger.confirm(day(11), &key(1), &plain).unwrap();
        plain.reissue(day(11), &key(2), &confirmation, Terms::clone(&plain)).ok()
    }

    fn apply(&mut self, change: &str) {
        let (verb, which) = change.split_once(' ').unwrap_or((change, "old"));
        let notice = self.token(which).unwrap().notice().clone();
        let invitation = notice.invitation().unwrap().key;
        let body = match verb {
            "close" => Ledger::closure(&notice, std::iter::empty()).remove(0),
            "revoke" => Body::Revocation { invitation },
            "remove" => Body::Exclusion { members: vec![key(2).node_id()] },
            "extend" => {
                self.ledger.extend(day(12), &key(1), &notice, day(100), true).unwrap();
                return;
            }
            _ => return,
        };
        self.ledger.sign(day(12), &key(1), body).unwrap();
    }
}

fn word_for(notice: &Notice, old: PublicKey) -> String {
    let which = if notice.invitation().unwrap().key == old { "old" } else { "new" };
    format!("{which}{}", if is_confirmation(notice) { "+" } else { "" })
}

#[test]
fn what_the_fleet_holds_outranks_the_boot_line() {
    // The token, the stored membership, the relay's copy, the last change, the day; and the result.
    for row @ (token, stored, relay, change, today, expected) in [
        ("old", "-", "-", "-", 15, "old"),
        ("old", "-", "-", "-", 31, "-"),
        ("old", "-", "-", "extend old", 31, "old"),
        ("old", "-", "-", "close old", 15, "-"),
        ("old", "-", "old+", "-", 15, "old+"),
        ("old", "-", "old+", "-", 400, "old+"),
        ("old", "-", "old+", "close old", 15, "old+"),
        ("old", "-", "old+", "revoke old", 15, "-"),
        ("old", "-", "old+", "remove", 15, "-"),
        ("old", "-", "new", "-", 15, "new"),
        ("old", "-", "new+", "revoke old", 400, "new+"),
        ("old", "-", "new+", "revoke new", 15, "old"),
        ("old", "old", "-", "extend old", 50, "old"),
        ("old", "old+", "-", "close old", 400, "old+"),
        ("old", "new", "-", "-", 15, "new"),
        ("new", "old", "-", "-", 15, "new"),
        ("new", "old+", "-", "-", 15, "new"),
        ("new", "old+", "-", "-", 41, "old+"),
        ("new", "old+", "-", "close new", 15, "old+"),
        ("new", "old+", "-", "revoke new", 15, "old+"),
        ("new", "old+", "new+", "-", 400, "new+"),
        ("new", "-", "old+", "-", 400, "old+"),
        ("-", "new", "old+", "-", 39, "new"),
        ("-", "new", "old+", "-", 40, "old+"),
        ("-", "new", "old+", "extend new", 40, "new"),
        ("-", "new", "old", "-", 40, "-"),
    ] {
        let mut case = Case::new();
        let held = case.membership(stored);
        let copy = case.membership(relay);
        case.apply(change);
        let sources =
            Sources { held: held.as_ref(), token: case.token(token), ..Sources::default() };
        // A relay gives back the membership, or only its confirmation.
        let confirmation = copy.as_ref().filter(|it| it.is_confirmed()).map(Membership::notice);
        let returned = Sources { returned: copy.as_ref(), ..sources };
        for sources in
            confirmation.map(|_| Sources { confirmation, ..sources }).into_iter().chain([returned])
        {
            let chosen = choose(day(today), &case.ledger, key(2).node_id(), sources);
            let chosen = chosen.map(|notice| word_for(notice, key(10).public()));
            assert_eq!(chosen.as_deref().unwrap_or("-"), expected, "{row:?}");
        }
    }
}

#[test]
fn a_member_returns_to_its_confirmation_before_the_later_invitation_ends() {
    let case = Case::new();
    let held = case.membership("new").unwrap();
    let earlier = case.membership("old+").unwrap();
    let last_minute = Wall(day(40).0 - 60_000);
    let alone = Sources { held: Some(&held), ..Sources::default() };
    let covered = Sources { confirmation: Some(earlier.notice()), ..alone };
    let chosen = |sources| choose(last_minute, &case.ledger, key(2).node_id(), sources);
    assert_eq!(chosen(alone), Some(held.notice()));
    assert_eq!(chosen(covered), Some(earlier.notice()));
}

#[test]
fn a_retag_replaces_the_tags_of_any_token_for_as_long_as_it_stands() {
    let mut case = Case::new();
    let (old, new) = (case.membership("old").unwrap(), case.membership("new").unwrap());
    let confirmed = case.membership("old+").unwrap();
    assert!(replacement(&case.ledger, &new, Some(confirmed.notice())).is_none());

    let tags: Vec<Name> = vec!["quarantine".parse().unwrap()];
    let before = case.tokens[0].ledger();
    let retag = before.assign(day(5), &key(1), &old, old.notice(), None, Some(&tags[..])).unwrap();
    case.ledger.insert(day(11), retag.reassignment).unwrap();
    let pending = Some(&retag.confirmation);
    for membership in [&old, &new] {
        assert_eq!(replacement(&case.ledger, membership, pending).unwrap().tags, tags);
    }
    case.apply("revoke old");
    assert!(replacement(&case.ledger, &new, pending).is_none());
}

#[test]
fn only_the_fleets_first_invitation_is_its_creators_and_outranks_later_tokens() {
    let mut ledger = Ledger::new(FleetId(key(1).public()), "research".parse().unwrap());
    let [first, second, usual] = [(10, true), (11, true), (12, false)].map(|(n, is_for_admin)| {
        let issued = day(n.into());
        let mut invitation = Invitation::new(key(n).public(), issued.after(CREATOR_LIFETIME));
        invitation.tags = Vec::from_iter(is_for_admin.then(|| ADMIN_TAG.parse().unwrap()));
        ledger.sign(issued, &key(1), Body::Invitation(invitation)).unwrap();
        Token::new(&ledger, key(n)).unwrap()
    });
    let rank_of = |token: &Token| rank(&ledger, token.notice());
    assert!(rank_of(&first) > rank_of(&usual) && rank_of(&usual) > rank_of(&second));
}
