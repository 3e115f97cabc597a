//! The signed form of a policy.
//!
//! ```text
//! map { 1 default | 2 basic rules | 3 full form? (bytes) | 4 lineage? }
//! ```
//! A member that cannot parse a notice keeps its previous policy, which may allow more. So every
//! version can read keys 1 and 2, and they either mean the same as the full form or deny everything.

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
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Full {
    #[n(1)]
    default: Action,
    #[n(2)]
    rules: Vec<Rule>,
    #[n(3)]
    groups: Vec<(Name, Selector)>,
    #[n(4)]
    tests: Vec<PolicyTest>,
}

impl Policy {
    /// Returns whether older members can apply the policy. If not, they deny everything.
    #[must_use]
    pub fn has_basic_form(&self) -> bool {
        self.is_basic() || self.expansion(self.full_form().len()).is_some()
    }

    pub(super) fn fits_a_notice(&self) -> bool {
        cbor::decode::<Full>(&self.full_form(), POLICY_BYTES_MAX).is_ok()
    }

    fn is_basic(&self) -> bool {
        let has_range = |rule: &Rule| rule.services.iter().any(|s| services::range(s).is_some());
        self.groups.is_empty()
            && self.tests.is_empty()
            && self.rules.iter().all(|rule| has_basic_shape(rule) && !has_range(rule))
    }

    fn full_form(&self) -> Vec<u8> {
        cbor::encode(&Full {
            default: self.default,
            rules: self.rules.clone(),
            groups: self.groups.clone().into_iter().collect(),
            tests: self.tests.clone(),
        })
    }

    fn from_full_form(bytes: &[u8]) -> Option<Self> {
        let Full { default, rules, groups, tests } = cbor::decode(bytes, POLICY_BYTES_MAX).ok()?;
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
        let full = (!self.is_basic()).then(|| self.full_form());
        let (default, rules) = match full.as_ref().map(|full| self.expansion(full.len())) {
            None => (self.default, self.rules.clone()),
            Some(Some(rules)) => (self.default, rules),
            Some(None) => (Action::Deny, vec![deny_all()]),
        };
        Signed { default, rules, full: full.map(ByteVec::from), lineage: self.lineage.clone() }
            .encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Policy {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let Signed { default, rules, full, lineage } = Signed::decode(decoder, context)?;
        if rules.len() > RULES_MAX || !rules.iter().all(has_basic_shape) {
            return Err(decode::Error::message("the basic rules exceed their limits"));
        }
        let basic = Self { rules, ..Self::new(default) };
        let has_bare_ranges = full.is_none() && !basic.is_basic();
        let policy = full.and_then(|bytes| Self::from_full_form(&bytes)).unwrap_or(basic);
        Ok(Self { lineage, has_bare_ranges, ..policy })
    }
}
