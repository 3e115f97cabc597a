//! The signed form of a policy.
//!
//! ```text
//! map { 1 default | 2 basic rules | 3 full form? (bytes) | 4 lineage? | 5 with limits? (bytes) }
//! ```
//! A member that cannot parse a notice keeps its previous policy, which may allow more. So every
//! version can read keys 1 and 2, and they either mean the same as the full form or deny everything.
//! Versions that skip key 5 would skip a rule's limits too, so limits appear nowhere else.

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
            let closed = || Self { rules: vec![deny_all()], ..Self::new(Action::Deny) };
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
        Signed { default, rules, full, lineage: self.lineage.clone(), limited }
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
        self.signed().encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Policy {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let Signed { default, rules, full, lineage, limited } = Signed::decode(decoder, context)?;
        if rules.len() > RULES_MAX || !rules.iter().all(has_basic_shape) {
            return Err(decode::Error::message("the basic rules exceed their limits"));
        }
        let basic = Self { rules, ..Self::new(default) };
        let has_bare_ranges = full.is_none() && !basic.is_basic();
        let mut forms = limited.into_iter().chain(full);
        let policy = forms.find_map(|bytes| Self::from_full_form(&bytes)).unwrap_or(basic);
        Ok(Self { lineage, has_bare_ranges, ..policy })
    }
}
