//! The policy engine against a naive reference, the signed form, and conflicts between signers.

use homing_types::fleet::limits::{POLICIES_MAX, POLICY_ANCESTORS_MAX};
use homing_types::fleet::*;
use homing_types::{IdentityKey, Name, NodeId, Service, Wall, cbor};
use minicbor::Encode;
use minicbor::bytes::ByteVec;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

const NOW: Wall = Wall(1_795_230_000_000);
const NODE: &str = "0101010101010101010101010101010101010101010101010101010101010101";
const ITEMS: [&str; 10] =
    ["*", "tag:a", "tag:b", "db-1", "db-1.lab", "web", "db-*", "d*", "db-*.lab", NODE];
const ENTRIES: [&str; 10] =
    ["*", "web", "tun", "console", "20", "22", "20-22", "22-40", "23-23", "65535"];
const CALLED: [&str; 13] =
    ["web", "x", "tun", "console", "card", "19", "20", "21", "22", "23", "40", "41", "65535"];

struct Member {
    id: u8,
    name: Option<Name>,
    tags: Vec<Name>,
}

impl Member {
    fn party(&self) -> Party<'_> {
        let (node_id, name) = (NodeId([self.id; 32]), self.name.as_ref());
        Party { node_id, name, tags: &self.tags, uses: None, offers: None }
    }
}

fn members() -> Vec<Member> {
    let all = [(1, "db-1", "a"), (2, "db-2", "a b"), (3, "db", ""), (4, "web", "b"), (5, "", "")];
    let member = |(id, name, tags): (u8, &str, &str)| Member {
        id,
        name: name.parse().ok(),
        tags: tags.split(' ').flat_map(str::parse).collect(),
    };
    all.map(member).into()
}

fn service(text: &str) -> Service {
    text.parse().expect("a valid service")
}

fn policy(file: &Value) -> Policy {
    serde_json::from_value(file.clone()).expect("a valid policy")
}

fn files() -> impl Strategy<Value = Value> {
    let action = || select(vec!["allow", "deny", "DENY", "Allow"]);
    let side = || vec(select([&ITEMS[..], &["group:g", "group:h"]].concat()), 1..3);
    let rule = (side(), side(), vec(select(ENTRIES.to_vec()), 1..4), action()).prop_map(
        |(from, to, list, action)| json!({"from": from, "to": to, "services": list, "action": action}),
    );
    let group = || vec(select(ITEMS.to_vec()), 1..4);
    (action(), group(), group(), vec(rule, 0..7)).prop_map(
        |(default, g, h, rules)| json!({"default": default, "groups": {"g": g, "h": h}, "rule": rules}),
    )
}

/// Reads the file as the manual describes it, and returns the verdict and the deciding rule.
fn reference(
    file: &Value,
    [from, to]: [&Member; 2],
    called: &str,
    port: Option<u16>,
) -> (bool, Option<usize>) {
    fn texts(list: &Value) -> impl Iterator<Item = &str> {
        list.as_array().into_iter().flatten().filter_map(Value::as_str)
    }
    fn has(file: &Value, list: &Value, member: &Member) -> bool {
        let name = member.name.as_ref().map_or("", Name::as_str);
        let mut spellings = vec!["*".to_owned(), name.to_owned()];
        spellings.push(NodeId([member.id; 32]).to_string());
        spellings.extend(member.tags.iter().map(|tag| format!("tag:{tag}")));
        spellings.extend((1..=name.len()).map(|end| format!("{}*", &name[..end])));
        texts(list).any(|item| match item.strip_prefix("group:") {
            Some(group) => has(file, &file["groups"][group], member),
            None => spellings.iter().any(|own| own == item.trim_end_matches(".lab")),
        })
    }
    if called == "card" {
        return (true, None);
    }
    let allows = |action: &Value| action.to_string().to_lowercase().contains("allow");
    let must_be_named = ["tun", "console"].contains(&called);
    for (index, rule) in file["rule"].as_array().into_iter().flatten().enumerate() {
        let mut listed: Vec<String> = Vec::new();
        for entry in texts(&rule["services"]) {
            match entry.split_once('-').map(|(a, b)| (a.parse::<u16>(), b.parse::<u16>())) {
                Some((Ok(first), Ok(last))) => listed.extend((first..=last).map(|p| p.to_string())),
                _ if entry != "*" => listed.push(entry.to_owned()),
                _ if must_be_named && allows(&rule["action"]) => {}
                _ => listed.push(called.to_owned()),
            }
        }
        let is_listed =
            listed.iter().any(|s| s == called || port.is_some_and(|port| *s == port.to_string()));
        if is_listed && has(file, &rule["from"], from) && has(file, &rule["to"], to) {
            let is_tun_open = called == "tun" && allows(&rule["action"]);
            let denial = |other: &&str| match reference(file, [from, to], other, None) {
                (false, Some(number)) => {
                    let mut entries = texts(&file["rule"][number - 1]["services"]);
                    entries.all(|entry| entry != "*").then_some(number)
                }
                _ => None,
            };
            let others = CALLED.iter().filter(|it| is_tun_open && !["tun", "console"].contains(it));
            if let Some(number) = others.filter_map(denial).min() {
                return (false, Some(number));
            }
            return (allows(&rule["action"]), Some(index + 1));
        }
    }
    (!must_be_named && allows(&file["default"]), None)
}

proptest! {
    #![proptest_config(
        ProptestConfig { cases: 256, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() }
    )]

    #[test]
    fn the_engine_agrees_with_a_naive_reference(file in files()) {
        let (written, members) = (policy(&file), members());
        let mut ledger = fleet();
        let signed = Notice::parse(set(&mut ledger, 1, written.clone()).bytes()).unwrap();
        let policy = signed.policy().unwrap().1;
        prop_assert_eq!(policy, &written);
        let shadowed: Vec<_> = (1..=policy.rules.len()).filter(|n| !policy.shadows_of(*n).is_empty()).collect();
        for (from, to) in members.iter().flat_map(|a| members.iter().map(move |b| (a, b))) {
            for called in CALLED {
                let (allowed, rule) = reference(&file, [from, to], called, None);
                let (caller, target, service) = (from.party(), to.party(), service(called));
                let verdict = policy.decide(caller, target, &service);
                prop_assert_eq!((verdict.allowed, verdict.reason.rule()), (allowed, rule), "{}", called);

                let by_port = reference(&file, [from, to], called, Some(22)).0;
                prop_assert_eq!(policy.decide_exposed(caller, target, &service, &[22]).allowed, allowed && by_port);
            }
        }
        for number in shadowed {
            let mut without = policy.clone();
            without.rules.remove(number - 1);
            for (from, to) in members.iter().flat_map(|a| members.iter().map(move |b| (a, b))) {
                for called in CALLED.map(service) {
                    let allows = |p: &Policy| p.decide(from.party(), to.party(), &called).allowed;
                    prop_assert_eq!(allows(policy), allows(&without), "rule {} is not shadowed", number);
                }
            }
        }
    }
}

fn key() -> IdentityKey {
    IdentityKey::from_seed([1; 32])
}

fn fleet() -> Ledger {
    Ledger::new(FleetId(key().public()), "lab".parse().expect("a valid name"))
}

fn set(ledger: &mut Ledger, second: u64, policy: Policy) -> Notice {
    let now = Wall(NOW.0 + second * 1_000);
    ledger.sign(now, &key(), ledger.next_policy(policy)).expect("a valid policy")
}

fn denying(entry: impl serde::Serialize) -> Policy {
    let rule = json!({"from": "*", "to": "*", "services": [entry], "action": "deny"});
    policy(&json!({"default": "allow", "rule": [rule]}))
}

fn merge(ledger: &mut Ledger, other: &Ledger) {
    ledger.merge(Wall(NOW.0 + 1_000_000), other.notices().cloned().collect());
}

#[test]
fn eleven_rules_over_lists_of_groups_stay_eleven_rules() {
    let team = |n: usize| ["dev", "ops", "bot"].map(|role| format!("tag:{role}-{n}"));
    let groups: serde_json::Map<_, _> =
        (0..13).map(|n| (format!("g{n}"), json!(team(n)))).collect();
    let rule = |n: usize| {
        let [a, b, c] = [n, n + 1, n + 2].map(|n| format!("group:g{n}"));
        json!({"from": [a, b], "to": [b, c], "services": [8000 + n]})
    };
    let rules: Vec<_> = (0..11).map(rule).collect();
    let written = policy(&json!({"default": "deny", "groups": groups, "rule": rules}));
    let mut ledger = fleet();
    set(&mut ledger, 1, written.clone());
    let signed = ledger.policy().unwrap().1;
    assert_eq!((signed.rules.len(), signed), (11, &written));
    let [from, to] = ["ops-10", "bot-12"].map(|tag| Member {
        id: 1,
        name: None,
        tags: vec![tag.parse().unwrap()],
    });
    let verdict = ledger.decide(from.party(), to.party(), &service("8010"));
    assert_eq!((verdict.allowed, verdict.reason.rule()), (true, Some(11)));
}

#[test]
fn an_unreadable_full_form_leaves_the_basic_rules_in_force() {
    #[derive(Encode)]
    #[cbor(map)]
    struct Future(#[n(1)] Action, #[n(2)] Vec<Rule>, #[n(3)] ByteVec);
    let bytes = cbor::encode(&Future(Action::Deny, Vec::new(), vec![0xa0].into()));
    assert_eq!(cbor::decode::<Policy>(&bytes, 100), Ok(Policy::new(Action::Deny)));
}

#[test]
fn concurrent_policies_conflict_for_both_signers_until_another_is_signed() {
    let mut first = fleet();
    set(&mut first, 1, denying(1));
    let mut second = first.clone();
    let lost = set(&mut first, 2, denying(22));
    set(&mut second, 3, denying(80));
    set(&mut second, 4, denying(5432));
    merge(&mut first, &second);
    merge(&mut second, &first);
    let restarted = Ledger::restore(first.notices().cloned().collect()).unwrap();
    for ledger in [&first, &second, &restarted] {
        assert_eq!(ledger.policy(), Some((3, &denying(5432))));
        assert_eq!(ledger.overridden_policies().collect::<Vec<_>>(), [&lost]);
        assert!(!ledger.has_settled_on(&denying(5432)));
    }
    set(&mut first, 5, denying(5432));
    merge(&mut first, &second);
    merge(&mut second, &first);
    assert!(second.has_settled_on(&denying(5432)));
    assert_eq!((second.notices().count(), second.digest()), (1, first.digest()));
}

#[test]
fn skipping_versions_is_no_conflict_but_signing_from_an_old_one_is() {
    let mut signer = fleet();
    let mut members = Vec::new();
    for n in 1..3 * POLICY_ANCESTORS_MAX as u64 {
        set(&mut signer, n, denying(n));
        members.push(signer.clone());
    }
    let mut offline = members[0].clone();
    for mut member in members {
        merge(&mut signer, &member);
        merge(&mut member, &signer);
        assert_eq!((member.notices().count(), member.digest()), (1, signer.digest()));
    }
    set(&mut offline, 100, denying(100));
    merge(&mut signer, &offline);
    assert_eq!((signer.policy().unwrap().0, signer.overridden_policies().count()), (2, 1));
}

#[test]
fn policies_that_name_no_predecessor_conflict_only_if_the_version_does_not_rise() {
    for (version, conflicts) in [(7, 1), (8, 0), (20, 0)] {
        let mut ledger = fleet();
        ledger.sign(NOW, &key(), Body::Policy { version: 7, policy: denying(1) }).unwrap();
        ledger.sign(NOW, &key(), Body::Policy { version, policy: denying(2) }).unwrap();
        assert_eq!(ledger.overridden_policies().count(), conflicts, "{version}");
    }
}

#[test]
fn a_ledger_keeps_only_the_latest_conflicting_policies() {
    let rivals: Vec<_> = (1..10).map(|n| set(&mut fleet(), n, denying(n))).collect();
    let (mut forwards, mut backwards) = (fleet(), fleet());
    for (early, late) in rivals.iter().zip(rivals.iter().rev()) {
        forwards.insert(NOW, early.clone()).unwrap();
        backwards.insert(NOW, late.clone()).unwrap();
    }
    assert_eq!((forwards.notices().count(), forwards.digest()), (POLICIES_MAX, backwards.digest()));
}
