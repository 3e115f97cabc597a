//! What one policy changes in another, and who has made the recent changes.
//!
//! A policy replaces its predecessor as a whole, so an outdated file undoes whatever was signed since
//! it was copied. To notice that, a signer must know those changes. A ledger keeps only the policy in
//! force, and a CI runner has no history of its own, so each policy carries a list of recent edits.

use std::fmt;

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::Policy;
use crate::fleet::Notice;
use crate::fleet::limits::POLICY_EDITS_MAX;
use crate::{PublicKey, Wall};

/// A part that one policy has and another lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The default, a group, a rule or the order of two rules, in words.
    pub part: String,
    /// Whether the later policy has it.
    pub is_added: bool,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} \"{:.200}\"", if self.is_added { "add" } else { "drop" }, self.part)
    }
}

/// The record of a [`Difference`] that was signed.
///
/// It holds fingerprints of 32 bits. A collision only makes a signer ask, or not ask, a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Edit {
    #[n(0)]
    part: u32,
    #[n(1)]
    is_added: bool,
    /// The signer's fingerprint and the date; `None` stands for those of the notice that has it.
    #[n(2)]
    origin: Option<(u32, Wall)>,
}

impl Edit {
    /// Returns whether `difference` takes this edit back.
    #[must_use]
    pub fn is_undone_by(&self, difference: &Difference) -> bool {
        self.is_added != difference.is_added && self.part == fingerprint(&difference.part)
    }

    /// Returns whether `key` has signed it.
    #[must_use]
    pub fn is_by(&self, key: PublicKey) -> bool {
        self.origin.is_some_and(|(signer, _)| signer == fingerprint(key.0))
    }

    /// Returns when it was signed.
    #[must_use]
    pub fn date(&self) -> Wall {
        self.origin.map_or_default(|(_, date)| date)
    }
}

impl Notice {
    /// Lists the recent edits that have led to this policy, oldest first. Each part has at most one.
    #[must_use]
    pub fn policy_edits(&self) -> Vec<Edit> {
        let lineage = self.policy().and_then(|(_, policy)| policy.lineage.as_ref());
        let own = (fingerprint(self.signer().0), self.issued());
        let complete = |edit: Edit| Edit { origin: edit.origin.or(Some(own)), ..edit };
        lineage.map_or_default(|it| it.edits()).into_iter().map(complete).collect()
    }
}

/// Lists the edits that `next` carries when it replaces the policy in `current`.
pub(super) fn leading_to(next: &Policy, current: &Notice) -> Vec<Edit> {
    let differences = current.policy().map_or_default(|(_, policy)| policy.differences(next));
    let record = |difference: &Difference| Edit {
        part: fingerprint(&difference.part),
        is_added: difference.is_added,
        origin: None,
    };
    let new: Vec<_> = differences.iter().take(POLICY_EDITS_MAX).map(record).collect();

    let mut edits = current.policy_edits();
    edits.retain(|old| new.iter().all(|edit| edit.part != old.part));
    edits.extend(new);
    edits.split_off(edits.len().saturating_sub(POLICY_EDITS_MAX))
}

impl Policy {
    /// Lists what `later` drops and adds. Comments and tests do not count, since they open nothing.
    #[must_use]
    pub fn differences(&self, later: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (one, other, is_added) in [(self, later, false), (later, self, true)] {
            let parts = one.parts_missing_in(other).into_iter();
            differences.extend(parts.map(|part| Difference { part, is_added }));
        }
        differences
    }

    fn parts_missing_in(&self, other: &Self) -> Vec<String> {
        let mut parts = Vec::new();
        if self.default != other.default {
            parts.push(format!("default {}", self.default));
        }
        for (name, members) in &self.groups {
            if other.groups.get(name) != Some(members) {
                parts.push(format!("group {name} = {members}"));
            }
        }

        // The first rule that matches decides, so moving a denial past an allowance is a change too.
        let theirs: Vec<_> = other.rules.iter().map(ToString::to_string).collect();
        let mut common: Vec<(usize, bool)> = Vec::new();
        for rule in &self.rules {
            let text = rule.to_string();
            let Some(place) = theirs.iter().position(|it| *it == text) else {
                parts.push(text);
                continue;
            };
            if common.iter().any(|(earlier, _)| *earlier == place) {
                continue;
            }
            for &(earlier, denies) in &common {
                if earlier > place && denies != rule.denies() {
                    parts.push(format!("{}, before: {text}", theirs[earlier]));
                }
            }
            common.push((place, rule.denies()));
        }
        parts
    }
}

fn fingerprint(bytes: impl AsRef<[u8]>) -> u32 {
    let digest = Sha256::digest(bytes);
    u32::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::IdentityKey;
    use crate::fleet::{Action, FleetId, Ledger, Rule, Selector};

    fn rule(service: &str, action: Action) -> Rule {
        let rule = Rule::new(Selector::Any, Selector::Any, vec![service.parse().unwrap()]);
        Rule { action: Some(action), ..rule }
    }

    fn policy(rules: Vec<Rule>) -> Policy {
        Policy { rules, ..Policy::new(Action::Deny) }
    }

    /// Signs the policies in turn, one second apart, and returns the edits of the last.
    fn edits_after(policies: Vec<Policy>) -> (Vec<Edit>, PublicKey) {
        let key = IdentityKey::from_seed([1; 32]);
        let mut ledger = Ledger::new(FleetId(key.public()), "research".parse().unwrap());
        for (second, policy) in (1..).zip(policies) {
            ledger.sign(Wall(second * 1_000), &key, ledger.next_policy(policy)).unwrap();
        }
        let stored = Notice::parse(ledger.policy_notice().unwrap().bytes()).unwrap();
        (stored.policy_edits(), key.public())
    }

    #[test]
    fn an_edit_keeps_its_signer_and_its_date_through_later_versions() {
        let with = policy(vec![rule("pg", Action::Allow)]);
        let other = policy(vec![rule("web", Action::Allow)]);
        let (edits, key) = edits_after(vec![with.clone(), policy(vec![]), other.clone()]);

        let revival = other.differences(&with).pop().unwrap();
        let edit = edits.iter().find(|edit| edit.is_undone_by(&revival)).unwrap();
        assert!(edit.is_by(key));
        assert_eq!(edit.date(), Wall(2_000));
    }

    #[test]
    fn moving_a_denial_past_an_allowance_is_a_difference() {
        let allow = rule("pg", Action::Allow);
        for (action, count) in [(Action::Deny, 2), (Action::Allow, 0)] {
            let before = policy(vec![allow.clone(), rule("web", action)]);
            let after = policy(vec![rule("web", action), allow.clone()]);
            assert_eq!(before.differences(&after).len(), count);
        }
    }

    #[test]
    fn only_the_latest_edits_are_kept() {
        let version = |number| policy(vec![rule(&format!("s{number}"), Action::Allow)]);
        let (edits, _) = edits_after((0..POLICY_EDITS_MAX + 5).map(version).collect());
        assert_eq!(edits.len(), POLICY_EDITS_MAX);
    }
}
