//! Says who gains and who loses access when the policy, or a member's name or tags, change.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::Plan;
use homing_api::words::abridged;
use homing_types::Service;
use homing_types::fleet::{Policy, Verdict};

use crate::policy_review::named;
use crate::policy_tests::Subject;

/// The most verdicts that one comparison asks each policy for, which bounds the time it takes.
const VERDICTS_MAX: usize = 200_000;
/// The lines of gains, and of losses. The others are only counted.
const LINES_MAX: usize = 20;
/// As a service, this stands for the names that no rule lists.
const OTHERS: &str = "all";

/// A fleet before and after a change.
pub(crate) struct Transition<'a> {
    pub policies: [&'a Policy; 2],
    pub members: Vec<[Subject; 2]>,
}

/// Members that both policies treat alike, so that one can stand for all.
struct Class<'a> {
    sample: &'a [Subject; 2],
    labels: BTreeSet<&'a str>,
}

/// The callers for each pair of services and a class of hosts.
type Shifts<'a> = BTreeMap<(Vec<&'a str>, usize), BTreeSet<&'a str>>;

impl<'a> Transition<'a> {
    /// Describes a new policy for members that stay as they are.
    pub(crate) fn of_policy(policies: [&'a Policy; 2], members: &[Subject]) -> Self {
        Self { policies, members: members.iter().map(|it| [it.clone(), it.clone()]).collect() }
    }

    /// Returns the verdicts before and after the change.
    pub(crate) fn verdicts(
        &self,
        from: &[Subject; 2],
        to: &[Subject; 2],
        service: &Service,
    ) -> [Verdict; 2] {
        [0, 1].map(|time| self.policies[time].decide(from[time].party(), to[time].party(), service))
    }

    /// Adds the gains and losses to a plan.
    pub(crate) fn compare(&self, plan: &mut Plan) {
        let classes = self.classes();
        let services = self.services();
        if classes.len().pow(2).saturating_mul(services.len()) > VERDICTS_MAX {
            let note = "the policy treats too many members differently to list who gains or loses";
            return plan.notes.push(note.to_owned());
        }

        let mut gains = Shifts::new();
        let mut losses = Shifts::new();
        for (caller_index, callers) in classes.iter().enumerate() {
            for (host_index, hosts) in classes.iter().enumerate() {
                if caller_index == host_index && hosts.labels.len() == 1 {
                    continue;
                }
                let mut gained = Vec::new();
                let mut lost = Vec::new();
                for (entry, sample) in &services {
                    let verdicts = self.verdicts(callers.sample, hosts.sample, sample);
                    let [before, after] = verdicts.map(|verdict| reach(&verdict));
                    if after > before {
                        gained.push(*entry);
                    } else if after < before {
                        lost.push(*entry);
                    }
                }
                for (shifts, entries) in [(&mut gains, gained), (&mut losses, lost)] {
                    if !entries.is_empty() {
                        shifts.entry((entries, host_index)).or_default().extend(&callers.labels);
                    }
                }
            }
        }
        plan.gains.extend(lines(gains, &classes));
        plan.losses.extend(lines(losses, &classes));
    }

    fn classes(&self) -> Vec<Class<'_>> {
        let mut classes = BTreeMap::new();
        for member in &self.members {
            let traits = [0, 1].map(|time| {
                let (policy, party) = (self.policies[time], member[time].party());
                let sides = policy.rules.iter().flat_map(|rule| [&rule.from, &rule.to]);
                let selected: Vec<_> = sides.map(|side| policy.selects(side, party)).collect();
                (selected, party.uses, party.offers)
            });
            let empty = || Class { sample: member, labels: BTreeSet::new() };
            classes.entry(traits).or_insert_with(empty).labels.insert(&member[0].label);
        }
        classes.into_values().collect()
    }

    /// Maps each entry of either policy to a service that stands for it.
    fn services(&self) -> BTreeMap<&str, Service> {
        let mut services = BTreeMap::from([(OTHERS, OTHERS.parse().expect("a valid name"))]);
        for policy in self.policies {
            for entry in policy.rules.iter().flat_map(|rule| &rule.services) {
                let sample = || policy.samples(entry).swap_remove(0);
                services.entry(entry.as_str()).or_insert_with(sample);
            }
        }
        services
    }
}

/// Ranks a verdict: no access, access with conditions, or full access.
fn reach(verdict: &Verdict) -> u8 {
    let has_conditions = verdict.has_limits() || verdict.requirement.is_some();
    u8::from(verdict.allowed) + u8::from(verdict.allowed && !has_conditions)
}

/// Describes shifts as `app, web: pg on db`, with one line for hosts that have the same callers.
fn lines(shifts: Shifts<'_>, classes: &[Class<'_>]) -> Vec<String> {
    let mut merged = BTreeMap::<_, BTreeSet<&str>>::new();
    for ((services, hosts), callers) in shifts {
        merged.entry((callers, services)).or_default().extend(&classes[hosts].labels);
    }

    let describe = |((callers, services), hosts): ((BTreeSet<&str>, Vec<&str>), BTreeSet<&str>)| {
        let listed: BTreeSet<_> = services.iter().copied().filter(|it| *it != OTHERS).collect();
        let services = match (named(&listed), services.contains(&OTHERS)) {
            (listed, false) => listed,
            (listed, true) if listed.is_empty() => "the services that no rule names".to_owned(),
            (listed, true) => format!("{listed} and the services that no rule names"),
        };
        format!("{}: {services} on {}", named(&callers), named(&hosts))
    };
    abridged(merged.into_iter().map(describe), LINES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy_file;

    fn member(name: &str, tag: &str) -> Subject {
        Subject::tagged(name.to_owned(), vec![tag.parse().unwrap()])
    }

    fn allowing(from: &str, more: &str) -> Policy {
        let rule = format!("from = \"tag:{from}\"\nto = \"tag:db\"\nservices = [\"pg\"]\n{more}");
        policy_file::parse(&format!("default = \"deny\"\n[[rule]]\n{rule}")).unwrap()
    }

    fn shifts(transition: &Transition<'_>) -> [Vec<String>; 2] {
        let mut plan = Plan::default();
        transition.compare(&mut plan);
        [plan.gains, plan.losses]
    }

    #[test]
    fn a_new_policy_names_who_gains_and_who_loses() {
        let members = [("a1", "app"), ("a2", "app"), ("ci", "ci"), ("db", "db")];
        let members = members.map(|(name, tag)| member(name, tag));
        let app = allowing("app", "");

        let moved = shifts(&Transition::of_policy([&app, &allowing("ci", "")], &members));
        assert_eq!(moved, [["ci: pg on db"], ["a1, a2: pg on db"]]);

        let limited = allowing("app", "methods = [\"GET\"]");
        let narrowed = shifts(&Transition::of_policy([&app, &limited], &members));
        assert_eq!(narrowed, [vec![], vec!["a1, a2: pg on db"]]);
    }

    #[test]
    fn new_tags_count_for_a_caller_and_for_a_host() {
        let policy = allowing("app", "");
        let same = |name, tag| [member(name, tag), member(name, tag)];
        let retagged = [member("x", "app"), member("x", "db")];
        let members = vec![same("a1", "app"), same("db", "db"), retagged];
        let shifted = shifts(&Transition { policies: [&policy; 2], members });
        assert_eq!(shifted, [["a1: pg on x"], ["x: pg on db"]]);
    }
}
