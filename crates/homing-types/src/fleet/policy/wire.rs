//! The signed form of a policy.
//!
//! ```text
//! map { 1 default | 2 basic rules | 3 full form? (bytes) | 4 lineage? | 5 with limits? (bytes)
//!     | 6 strict form? (bytes) }
//! ```
//! A policy is signed in one form: keys 1 and 2 if basic rules can express it, and otherwise key 6.
//! A reader of key 6 denies by a rule that it does not fully understand, so a new condition needs no
//! new form.
//!
//! Releases up to 0.5.0 also wrote keys 3 and 5, and put a weaker stand-in for the policy in the keys
//! before them. Ledgers still hold such notices, so a reader takes the highest key that is present.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use super::succession::Lineage;
use super::{Action, Policy, PolicyTest, Rule, Selector, services};
use crate::fleet::limits::{NOTICE_BYTES_MAX, POLICY_BYTES_MAX, RULES_MAX};
use crate::limits::SERVICES_MAX;
use crate::{Name, cbor};

#[derive(Encode, Decode)]
#[cbor(map)]
struct Signed {
    #[n(1)]
    default: Action,
    #[n(2)]
    rules: Vec<Rule>,
    /// The full form of a stored policy. It is never written.
    #[n(3)]
    full: Option<ByteVec>,
    #[n(4)]
    lineage: Option<Lineage>,
    /// The same for a stored policy that names requests.
    #[n(5)]
    limited: Option<ByteVec>,
    /// The full form with each rule as bytes, so that a reader can tell whether it has skipped
    /// anything. Its depth and its items do not count against the limits of the notice.
    #[n(6)]
    strict: Option<ByteVec>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Full<R> {
    #[n(1)]
    default: Action,
    #[n(2)]
    rules: Vec<R>,
    #[n(3)]
    groups: Vec<(Name, Selector)>,
    #[n(4)]
    tests: Vec<PolicyTest>,
}

impl Policy {
    fn signed(&self) -> Signed {
        let empty = Signed {
            default: Action::Deny,
            rules: Vec::new(),
            full: None,
            lineage: self.lineage.clone(),
            limited: None,
            strict: None,
        };
        if self.is_basic() {
            Signed { default: self.default, rules: self.rules.clone(), ..empty }
        } else {
            Signed { strict: Some(self.strict_form().into()), ..empty }
        }
    }

    pub(super) fn fits_a_notice(&self) -> bool {
        self.strict_form().len() <= POLICY_BYTES_MAX
            && cbor::decode::<Full<Rule>>(&self.form_with(Rule::clone), POLICY_BYTES_MAX).is_ok()
    }

    fn is_basic(&self) -> bool {
        self.groups.is_empty()
            && self.tests.is_empty()
            && !self.has_limits()
            && self.rules.iter().all(has_basic_shape)
    }

    pub(super) fn strict_form(&self) -> Vec<u8> {
        self.form_with(|rule| ByteVec::from(cbor::encode(rule)))
    }

    fn form_with<R: Encode<()>>(&self, write: fn(&Rule) -> R) -> Vec<u8> {
        cbor::encode(&Full {
            default: self.default,
            rules: self.rules.iter().map(write).collect::<Vec<R>>(),
            groups: self.groups.clone().into_iter().collect(),
            tests: self.tests.clone(),
        })
    }

    fn from_form<R: for<'b> Decode<'b, ()>>(bytes: &[u8], read: fn(&R) -> Rule) -> Option<Self> {
        // A stored policy of the largest size grows by a few bytes a rule when it is signed again.
        let Full { default, rules, groups, tests } =
            cbor::decode::<Full<R>>(bytes, NOTICE_BYTES_MAX).ok()?;
        let rules = rules.iter().map(read).collect();
        let groups = groups.into_iter().collect();
        Some(Self { groups, rules, tests, ..Self::new(default) })
            .filter(|policy| policy.check_limits().is_ok())
    }
}

fn has_basic_shape(rule: &Rule) -> bool {
    let is_basic = |selector: &Selector| {
        matches!(selector, Selector::Any | Selector::Tag(_) | Selector::Name(_) | Selector::Node(_))
    };
    is_basic(&rule.from) && is_basic(&rule.to) && rule.services.len() <= SERVICES_MAX
}

/// Reads a rule of the strict form. One with an unknown condition denies all that it could concern.
fn strict_rule(bytes: &[u8]) -> Rule {
    let Ok(rule) = cbor::decode::<Rule>(bytes, POLICY_BYTES_MAX) else { return deny_all() };
    if cbor::encode(&rule) == bytes && rule.limits().filter.fault().is_none() {
        return rule;
    }
    Rule { from: rule.from, to: rule.to, services: rule.services, ..deny_all() }
}

fn closed() -> Policy {
    Policy { rules: vec![deny_all()], ..Policy::new(Action::Deny) }
}

fn deny_all() -> Rule {
    Rule {
        action: Some(Action::Deny),
        comment: Some("this version of Homing cannot read the policy; upgrade it".to_owned()),
        ..Rule::new(Selector::Any, Selector::Any, vec![services::wildcard()])
    }
}

impl<C> Encode<C> for Policy {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        self.signed().encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Policy {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let Signed { default, rules, full, lineage, limited, strict } =
            Signed::decode(decoder, context)?;
        if rules.len() > RULES_MAX || !rules.iter().all(has_basic_shape) {
            return Err(decode::Error::message("the basic rules exceed their limits"));
        }
        let basic = Self { rules, ..Self::new(default) };
        let mut forms = limited.into_iter().chain(full);
        let policy = match strict {
            Some(bytes) => {
                Self::from_form::<ByteVec>(&bytes, |it| strict_rule(it)).unwrap_or_else(closed)
            }
            None => forms
                .find_map(|bytes| Self::from_form::<Rule>(&bytes, Rule::clone))
                .unwrap_or(basic),
        };
        Ok(Self { lineage, ..policy })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(path: &str) -> Rule {
        let rule = Rule::new(Selector::Any, Selector::Any, vec!["web".parse().unwrap()]);
        Rule { paths: Some(vec![path.to_owned()]), ..rule }
    }

    fn read(signed: &Signed) -> Policy {
        cbor::decode(&cbor::encode(signed), POLICY_BYTES_MAX).unwrap()
    }

    #[test]
    fn a_policy_with_limits_is_signed_without_a_stand_in() {
        let policy = Policy { rules: vec![rule("=/a")], ..Policy::new(Action::Allow) };
        assert_eq!(read(&policy.signed()), policy);
        assert_eq!(read(&Signed { strict: None, ..policy.signed() }), Policy::new(Action::Deny));
        assert_eq!(read(&Signed { strict: Some(vec![0].into()), ..policy.signed() }), closed());
    }

    #[test]
    fn a_stored_full_form_overrides_its_stand_in() {
        let rule = Rule::new(Selector::Any, Selector::Any, vec!["1024-65535".parse().unwrap()]);
        let policy = Policy { rules: vec![rule], ..Policy::new(Action::Deny) };
        let full = Some(policy.form_with(Rule::clone).into());
        assert_eq!(read(&Signed { full, ..closed().signed() }), policy);
    }

    #[test]
    fn an_unknown_condition_denies() {
        let mut with_new_key = cbor::encode(&rule("/a"));
        with_new_key[0] += 1;
        with_new_key.extend([23, 0]);
        for bytes in [with_new_key, cbor::encode(&rule("~/a"))] {
            assert_eq!(strict_rule(&bytes), Rule { services: rule("/a").services, ..deny_all() });
        }
        assert_eq!(strict_rule(&[0]), deny_all());
    }
}
