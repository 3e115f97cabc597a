//! Finds rules that never decide, because earlier ones cover every call that they match.

use std::collections::BTreeSet;

use super::{Policy, Rule, Selector, services};
use crate::fleet::limits::RULES_MAX;

/// A set of rules, with one bit for each position.
type Rules = u128;

const _: () = assert!(RULES_MAX <= Rules::BITS as usize);

impl Policy {
    /// Lists the earlier rules that together leave nothing for rule `number` to decide. The list is
    /// empty if the rule can decide some call. Positions start at 1.
    #[must_use]
    pub fn shadows_of(&self, number: usize) -> Vec<usize> {
        if number > RULES_MAX {
            return Vec::new();
        }
        let upto = self.rules.get(..number);
        let Some((rule, earlier)) = upto.and_then(<[Rule]>::split_last) else { return Vec::new() };

        // Each kind of call is represented by the set of earlier rules that match it. An empty set
        // means that this rule decides it.
        let covering = |covers: &dyn Fn(&Rule) -> bool| -> Rules {
            let found = earlier.iter().enumerate().filter(|(_, early)| covers(early));
            found.fold(0, |set, (index, _)| set | (1 << index))
        };
        let side = |of: fn(&Rule) -> &Selector| -> BTreeSet<Rules> {
            let covering_item = |item: &Selector| {
                covering(&|early| self.expand(of(early)).any(|wide| wide.includes(item)))
            };
            self.expand(of(rule)).map(covering_item).collect()
        };
        let pairs = intersections(&side(|rule| &rule.from), &side(|rule| &rule.to));
        let filter = rule.limits().filter;
        let by_filter = covering(&|early| early.limits().filter.includes(&filter));
        let pairs = intersections(&pairs, &BTreeSet::from([by_filter]));
        if pairs.contains(&0) {
            return Vec::new();
        }

        let mut samples: BTreeSet<_> = rule.services.iter().flat_map(|s| self.samples(s)).collect();
        if rule.denies() && services::has_wildcard(&rule.services) && self.allows_sensitive(number)
        {
            samples.insert("console-other".parse().expect("a valid name"));
        }
        let by_service = samples.iter().map(|service| covering(&|early| early.covers(service)));
        let calls = intersections(&pairs, &by_service.collect());
        if calls.contains(&0) {
            return Vec::new();
        }

        // The lowest bit of a set is the first rule that matches, which is the one that decides.
        let deciding = calls.iter().map(|set| set.trailing_zeros() as usize + 1);
        deciding.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns whether a rule after `number` allows a service that only a denying wildcard covers.
    fn allows_sensitive(&self, number: usize) -> bool {
        let allowing = self.rules[number..].iter().filter(|rule| !rule.denies());
        allowing.flat_map(|rule| &rule.services).any(services::is_sensitive)
    }
}

fn intersections(left: &BTreeSet<Rules>, right: &BTreeSet<Rules>) -> BTreeSet<Rules> {
    left.iter().flat_map(|a| right.iter().map(move |b| a & b)).collect()
}
