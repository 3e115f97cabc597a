//! Runs the `[[test]]` cases of a policy, on real members where they are known.

use homing_api::fleets::FleetMember;
use homing_base::fleet::{Party, Policy, PolicyTest, Selector};
use homing_base::{Name, NodeId, Service};

/// The most calls that one policy's tests may stand for, which bounds the time they take.
const CALLS_MAX: usize = 100_000;

/// A real or hypothetical member.
#[derive(Clone)]
pub(crate) struct Subject {
    /// How messages refer to it.
    pub label: String,
    pub node_id: NodeId,
    name: Option<Name>,
    tags: Vec<Name>,
    uses: Option<Vec<Service>>,
    offers: Option<Vec<Service>>,
}

impl Subject {
    /// Describes a member that has nothing but these tags.
    pub(crate) fn tagged(label: String, tags: Vec<Name>) -> Self {
        Self { label, node_id: NodeId([0; 32]), name: None, tags, uses: None, offers: None }
    }

    pub(crate) fn of_member(member: &FleetMember) -> Self {
        let FleetMember { node_id, membership, .. } = member;
        Self {
            label: membership.name.as_ref().map_or_else(|| node_id.fmt_short(), Name::to_string),
            node_id: *node_id,
            name: membership.name.clone(),
            tags: membership.tags.iter().filter_map(|tag| tag.parse().ok()).collect(),
            uses: membership.may_use.clone(),
            offers: membership.may_offer.clone(),
        }
    }

    /// Describes a member that matches `item` and as little else as possible.
    pub(crate) fn matching(item: &Selector) -> Self {
        let unknown = Self::tagged(format!("{item} (no known member, so without tags)"), vec![]);
        match item {
            Selector::Tag(tag) => Self::tagged(item.to_string(), vec![tag.clone()]),
            Selector::Node(node_id) => Self { node_id: *node_id, ..unknown },
            _ => {
                let name = item.name_pattern().map(|names| names.replace("-*", "-0"));
                let name = name.and_then(|name| name.trim_end_matches('*').parse().ok());
                Self { name, ..unknown }
            }
        }
    }

    pub(crate) fn party(&self) -> Party<'_> {
        Party {
            node_id: self.node_id,
            name: self.name.as_ref(),
            tags: &self.tags,
            uses: self.uses.as_deref(),
            offers: self.offers.as_deref(),
        }
    }
}

/// Returns the position of the first test that fails, and what it found.
pub(crate) fn first_failure(policy: &Policy, members: &[Subject]) -> Option<(usize, String)> {
    let mut budget = CALLS_MAX;
    (1..)
        .zip(&policy.tests)
        .find_map(|(number, test)| Some((number, failure(policy, test, members, &mut budget)?)))
}

fn failure(
    policy: &Policy,
    test: &PolicyTest,
    members: &[Subject],
    budget: &mut usize,
) -> Option<String> {
    let [callers, targets] = [&test.from, &test.to].map(|set| subjects(policy, set, members));
    let request = test.request().ok().flatten();
    let on = request.as_ref().map(|request| format!("{request} of ")).unwrap_or_default();
    for (entries, expected) in [(&test.allow, true), (&test.deny, false)] {
        for service in entries.iter().flat_map(|entry| policy.samples(entry)) {
            let Some(rest) = budget.checked_sub(callers.len() * targets.len()) else {
                return Some(format!("the tests cover more than {CALLS_MAX} calls; test tags"));
            };
            *budget = rest;
            for (from, to) in callers.iter().flat_map(|a| targets.iter().map(move |b| (a, b))) {
                let mut verdict = policy.decide(from.party(), to.party(), &service);
                if let Some(request) = &request {
                    verdict = verdict.for_example(request);
                }
                if verdict.allowed != expected {
                    let verb = if verdict.allowed { "may" } else { "may not" };
                    let (from, to, reason) = (&from.label, &to.label, verdict.reason);
                    return Some(format!("{from} {verb} use {on}{service} on {to}: {reason}"));
                }
            }
        }
    }
    None
}

/// Lists whom a test means. A tag stands for a member with only that tag, as in `policy test`.
fn subjects(policy: &Policy, set: &Selector, members: &[Subject]) -> Vec<Subject> {
    let meant_by = |item: &Selector| {
        let known = members.iter().filter(|member| item.matches(member.party()));
        let known: Vec<_> = known.filter(|_| !matches!(item, Selector::Tag(_))).cloned().collect();
        if known.is_empty() { vec![Subject::matching(item)] } else { known }
    };
    policy.expand(set).flat_map(meant_by).collect()
}
