//! Finds the rules that cannot do what they say. A policy with such a rule is not signed.

use homing_types::Service;
use homing_types::fleet::{Action, Policy, Reason, Rule};

use crate::policy_tests::Subject;

/// A rule without effect.
pub(crate) struct Ineffective {
    /// Its position, starting at 1.
    pub number: usize,
    /// What is missing or in the way.
    pub cause: String,
    pub remedy: String,
}

pub(crate) fn ineffective_rules(policy: &Policy) -> impl Iterator<Item = Ineffective> {
    (1..).zip(&policy.rules).filter_map(|(number, rule)| {
        shadowed(policy, number)
            .or_else(|| denies_built_in(number, rule))
            .or_else(|| limits_nothing(policy, number, rule))
            .or_else(|| allows_what_is_open(policy, number, rule))
    })
}

fn shadowed(policy: &Policy, number: usize) -> Option<Ineffective> {
    let shadows = policy.shadows_of(number);
    let first = *shadows.first()?;
    let list = shadows.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let cause = match shadows[..] {
        [_] => format!("rule {first} shadows rule {number}"),
        _ => format!("rules {list} together shadow rule {number}"),
    };
    let remedy =
        format!("the first matching rule decides, so move it above rule {first}, or delete it");
    Some(Ineffective { number, cause, remedy })
}

fn denies_built_in(number: usize, rule: &Rule) -> Option<Ineffective> {
    let service = rule.services.iter().find(|it| rule.denies() && it.is_for_all_trusted())?;
    let cause = format!("rule {number} denies {service}, which is open to all members anyway");
    Some(Ineffective { number, cause, remedy: format!("take {service} out of it") })
}

/// A request that misses a rule's filter goes on to the later rules. If they allow it, the filter
/// keeps nobody from anything.
fn limits_nothing(policy: &Policy, number: usize, rule: &Rule) -> Option<Ineffective> {
    if rule.denies() || (rule.tools.is_none() && rule.methods.is_none() && rule.paths.is_none()) {
        return None;
    }
    let (mut earlier, mut later) = (policy.clone(), policy.clone());
    earlier.rules.truncate(number - 1);
    later.rules.drain(..number);

    for (from, to, service) in sample_calls(policy, rule) {
        let before = earlier.decide(from.party(), to.party(), &service);
        let after = later.decide(from.party(), to.party(), &service);
        let is_decided = before.reason.rule().is_some() && !before.has_limits();
        if is_decided || !after.allowed || after.has_limits() || after.requirement.is_some() {
            continue;
        }

        let (opener, remedy) = match after.reason.rule() {
            None => ("`default = \"allow\"`".to_owned(), "set `default = \"deny\"`".to_owned()),
            // A rate for some requests, and an explicit rule for the rest, is a sensible pair.
            Some(_) if rule.rate.is_some() || rule.require.is_some() => continue,
            Some(offset) => {
                let opener = format!("rule {}", number + offset);
                (opener.clone(), format!("narrow {opener}"))
            }
        };
        let for_rate = rule.rate.map_or("", |_| "; if only the rate is meant, let that rule allow");
        return Some(Ineffective {
            number,
            cause: format!(
                "rule {number} limits nothing, because {opener} allows every other request to {service}"
            ),
            remedy: format!(
                "{remedy}, or follow rule {number} with one that has the same from, to and \
                 services, and `action = \"deny\"`{for_rate}"
            ),
        });
    }
    None
}

/// Whoever allows a service to some members means to keep the others from it.
fn allows_what_is_open(policy: &Policy, number: usize, rule: &Rule) -> Option<Ineffective> {
    // After a rule with limits, it says on purpose that the other requests are open.
    let (earlier, rest) = policy.rules.split_at(number - 1);
    if policy.default == Action::Deny
        || rest.iter().any(Rule::restricts)
        || earlier.iter().any(Rule::has_limits)
    {
        return None;
    }
    // The default does not open every service, such as the console.
    let mut bare = policy.clone();
    bare.rules.clear();
    let is_open = |(from, to, service): (Subject, Subject, Service)| {
        let reason = bare.decide(from.party(), to.party(), &service).reason;
        matches!(reason, Reason::Default(_) | Reason::BuiltIn)
    };

    sample_calls(policy, rule).all(is_open).then(|| Ineffective {
        number,
        cause: format!(
            "rule {number} changes nothing, because `default = \"allow\"` allows that to all"
        ),
        remedy: "set `default = \"deny\"`, or delete the rule".to_owned(),
    })
}

/// Lists a caller, a host and a service for each kind of call that a rule is about.
fn sample_calls<'a>(
    policy: &'a Policy,
    rule: &'a Rule,
) -> impl Iterator<Item = (Subject, Subject, Service)> {
    let services = rule.services.iter().flat_map(|entry| policy.samples(entry));
    services.filter(|it| !rule.has_limits() || it.takes_limits()).flat_map(move |service| {
        let pairs = policy.expand(&rule.from).flat_map(move |from| {
            policy.expand(&rule.to).map(move |to| (Subject::matching(from), Subject::matching(to)))
        });
        pairs.map(move |(from, to)| (from, to, service.clone()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_refused_with_what_is_missing_or_in_the_way() {
        let rule = |rest: &str| format!("[[rule]]\nfrom = 'tag:a'\nto = '*'\n{rest}\n");
        let [open, closed, chat, paced, console, slowed] = [
            "services = ['llm']",
            "services = ['llm']\naction = 'deny'",
            "services = ['llm']\npaths = ['/chat']",
            "services = ['llm']\npaths = ['/chat']\nrate = '1/s'",
            "services = ['console']",
            "services = ['llm']\nrate = '1/s'",
        ]
        .map(rule);

        let cases: [(&str, &[&str], &str); 11] = [
            ("allow", &[&chat], "rule 1 limits nothing, because `default"),
            ("allow", &[&paced], "rule 1 limits nothing, because `default"),
            ("deny", &[&chat, &open], "rule 1 limits nothing, because rule 2"),
            ("deny", &[&open, &chat], "rule 1 shadows rule 2"),
            ("deny", &[&open, &closed], "rule 1 shadows rule 2"),
            ("allow", &[&open], "rule 1 changes nothing"),
            ("deny", &[&chat], ""),
            ("allow", &[&chat, &closed], ""),
            ("allow", &[&paced, &open], ""),
            ("allow", &[&console], ""),
            ("allow", &[&slowed], ""),
        ];
        for (default, rules, expected) in cases {
            let text = format!("default = '{default}'\n{}", rules.concat());
            let policy = crate::policy_file::parse(&text).unwrap();
            let cause = ineffective_rules(&policy).next().map_or_default(|it| it.cause);
            assert!(
                cause.starts_with(expected) && cause.is_empty() == expected.is_empty(),
                "{cause}: {text}"
            );
        }
    }
}
