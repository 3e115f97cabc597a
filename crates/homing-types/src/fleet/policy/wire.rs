//! The signed form of a policy.
//!
//! ```text
//! map { 1 default | 2 basic rules | 3 full form? (bytes) | 4 lineage? | 5 with limits? (bytes)
//!     | 6 strict form? (bytes) }
//! ```
//! A member that cannot parse a notice keeps its previous policy, which may allow more. So every
//! version can read keys 1 and 2, and they either mean the same as the full form or deny everything.
//! Versions that skip key 5 would skip a rule's limits too, so limits appear in no earlier key.
//!
//! Key 6 replaces key 5 for any later condition. Its readers deny by a rule that they do not fully
//! understand, so no further form will be needed.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use super::succession::Lineage;
use super::{Action, Policy, PolicyTest, Rule, Selector, services};
use crate::fleet::limits::{POLICY_BYTES_MAX, RULES_MAX};
use crate::limits::{CBOR_ITEMS_MAX, SERVICES_MAX};
use crate::{Name, Service, cbor};

/// The most CBOR items in a basic rule, apart from its services.
const RULE_ITEMS_MAX: usize = 19;
/// The CBOR items left for the rest of the notice.
const SPARE_ITEMS: usize = 128;

#[derive(Encode, Decode)]
#[cbor(map)]
struct Signed {
    #[n(1)]
    default: Action,
    #[n(2)]
    rules: Vec<Rule>,
    /// Bytes, so that its depth and its items do not count against the limits of the notice.
    #[n(3)]
    full: Option<ByteVec>,
    #[n(4)]
    lineage: Option<Lineage>,
    /// The full form of a policy that names requests. The other keys then allow less than it does.
    #[n(5)]
    limited: Option<ByteVec>,
    /// The same with each rule as bytes, so that a reader can tell whether it has skipped anything.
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
    /// Returns whether older members can apply the policy. If not, they deny everything.
    #[must_use]
    pub fn has_basic_form(&self) -> bool {
        self.signed().rules != [deny_all()]
    }

    /// Returns whether members that read the full form but no limits can apply the other rules. If
    /// not, they deny everything.
    #[must_use]
    pub fn has_form_without_limits(&self) -> bool {
        !self.names_requests() || self.fitting_without_limits(self.full_form().len()).is_some()
    }

    fn fitting_without_limits(&self, used_bytes: usize) -> Option<Self> {
        Some(self.without_limits()).filter(|plain| {
            plain.check_limits().is_ok()
                && plain.fits_a_notice()
                && plain.full_form().len() + used_bytes <= POLICY_BYTES_MAX
        })
    }

    fn signed(&self) -> Signed {
        let limited = self.names_requests().then(|| self.full_form());
        let used = limited.as_ref().map_or(0, Vec::len);
        let plain = if limited.is_some() {
            self.fitting_without_limits(used).unwrap_or_else(closed)
        } else {
            self.clone()
        };
        let full = (!plain.is_basic()).then(|| plain.full_form());
        let (default, rules) = match full.as_ref().map(|full| plain.expansion(full.len() + used)) {
            None => (plain.default, plain.rules),
            Some(Some(rules)) => (plain.default, rules),
            Some(None) => (Action::Deny, vec![deny_all()]),
        };
        let (full, limited) = (full.map(ByteVec::from), limited.map(ByteVec::from));
        let (limited, strict) =
            if self.needs_strict_form() { (None, limited) } else { (limited, None) };
        Signed { default, rules, full, lineage: self.lineage.clone(), limited, strict }
    }

    pub(super) fn fits_a_notice(&self) -> bool {
        self.full_form().len() <= POLICY_BYTES_MAX
            && cbor::decode::<Full<Rule>>(&self.form_with(Rule::clone), POLICY_BYTES_MAX).is_ok()
    }

    fn is_basic(&self) -> bool {
        let has_range = |rule: &Rule| rule.services.iter().any(|s| services::range(s).is_some());
        self.groups.is_empty()
            && self.tests.is_empty()
            && self.rules.iter().all(|rule| has_basic_shape(rule) && !has_range(rule))
    }

    fn full_form(&self) -> Vec<u8> {
        if self.needs_strict_form() {
            return self.form_with(|rule| ByteVec::from(cbor::encode(rule)));
        }
        self.form_with(Rule::clone)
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
        let Full { default, rules, groups, tests } =
            cbor::decode::<Full<R>>(bytes, POLICY_BYTES_MAX).ok()?;
        let rules = rules.iter().map(read).collect();
        let groups = groups.into_iter().collect();
        Some(Self { groups, rules, tests, ..Self::new(default) })
            .filter(|policy| policy.check_limits().is_ok())
    }

    /// Returns basic rules with the same meaning, if they exist and fit beside the full form.
    fn expansion(&self, full_bytes: usize) -> Option<Vec<Rule>> {
        let side = |set| self.expand(set).map(basic_selector).collect::<Option<Vec<_>>>();
        let mut rules = Vec::new();
        for rule in &self.rules {
            let (callers, targets) = (side(&rule.from)?, side(&rule.to)?);
            let listed = rule.services.iter().flat_map(|entry| {
                let ports = services::range(entry).into_iter().flatten().map(services::of_port);
                [entry.clone()].into_iter().chain(ports)
            });
            let listed: Vec<Service> = listed.take(RULES_MAX * SERVICES_MAX + 1).collect();
            let count = callers.len() * targets.len() * listed.len().div_ceil(SERVICES_MAX);
            if rules.len() + count > RULES_MAX {
                return None;
            }
            for (from, to) in callers.iter().flat_map(|a| targets.iter().map(move |b| (a, b))) {
                rules.extend(listed.chunks(SERVICES_MAX).map(|chunk| Rule {
                    action: rule.action,
                    require: rule.require.clone(),
                    ..Rule::new(from.clone(), to.clone(), chunk.to_vec())
                }));
            }
        }
        let items: usize = rules.iter().map(|rule| RULE_ITEMS_MAX + rule.services.len()).sum();
        let bytes = cbor::encode(&rules).len() + full_bytes;
        (items + SPARE_ITEMS <= CBOR_ITEMS_MAX && bytes <= POLICY_BYTES_MAX).then_some(rules)
    }
}

fn has_basic_shape(rule: &Rule) -> bool {
    let is_basic = |selector: &Selector| basic_selector(selector).as_ref() == Some(selector);
    is_basic(&rule.from) && is_basic(&rule.to) && rule.services.len() <= SERVICES_MAX
}

fn basic_selector(item: &Selector) -> Option<Selector> {
    match item {
        Selector::Any | Selector::Tag(_) | Selector::Name(_) | Selector::Node(_) => {
            Some(item.clone())
        }
        Selector::Qualified(name, _) => name.as_str().parse().ok().map(Selector::Name),
        _ => None,
    }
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
        let has_bare_ranges = full.is_none() && !basic.is_basic();
        let mut forms = limited.into_iter().chain(full);
        let policy = match strict {
            Some(bytes) => {
                Self::from_form::<ByteVec>(&bytes, |it| strict_rule(it)).unwrap_or_else(closed)
            }
            None => forms
                .find_map(|bytes| Self::from_form::<Rule>(&bytes, Rule::clone))
                .unwrap_or(basic),
        };
        Ok(Self { lineage, has_bare_ranges, ..policy })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(path: &str) -> Rule {
        let rule = Rule::new(Selector::Any, Selector::Any, vec!["web".parse().unwrap()]);
        Rule { paths: Some(vec![path.to_owned()]), ..rule }
    }

    #[test]
    fn an_exact_path_is_hidden_from_members_that_would_take_it_for_a_prefix() {
        let policy = Policy { rules: vec![rule("=/a")], ..Policy::new(Action::Allow) };
        let read =
            |it: &Signed| cbor::decode::<Policy>(&cbor::encode(it), POLICY_BYTES_MAX).unwrap();
        assert_eq!(read(&policy.signed()), policy);
        assert_eq!(read(&Signed { strict: None, ..policy.signed() }), policy.without_limits());
        assert_eq!(read(&Signed { strict: Some(vec![0].into()), ..policy.signed() }), closed());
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
