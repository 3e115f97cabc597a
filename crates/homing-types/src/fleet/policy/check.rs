//! Refuses a policy that exceeds a limit or has a value that can never match.

use std::fmt;
use std::str::FromStr;

use super::{Policy, PolicyTest, Rule, Selector, services};
use crate::attestation::Requirement;
use crate::fleet::FleetError;
use crate::fleet::limits::{POLICY_BYTES_MAX, RULE_SERVICES_MAX, RULES_MAX};
use crate::{Name, Service};

/// The reason why a policy cannot be signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{problem}", .part.as_ref().map_or_default(|part| format!("{part}: ")))]
pub struct PolicyFault {
    /// The part at fault, or `None` for the whole policy.
    pub part: Option<PolicyPart>,
    /// What is wrong with it.
    pub problem: String,
}

/// A part of a policy. Positions start at 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyPart {
    /// The group with this name.
    Group(Name),
    /// The rule at this position.
    Rule(usize),
    /// The test at this position.
    Test(usize),
}

impl Policy {
    /// Checks a policy before it is signed.
    ///
    /// # Errors
    /// Returns [`FleetError::Invalid`], which names the rule at fault.
    pub fn check(&self) -> Result<(), FleetError> {
        Ok(self.check_for(None)?)
    }

    /// Checks a policy before it is signed for `fleet`, if that is known. It does not run the
    /// policy's tests, which depend on the members.
    ///
    /// # Errors
    /// Returns the first fault.
    pub fn check_for(&self, fleet: Option<&Name>) -> Result<(), PolicyFault> {
        self.check_limits()?;
        for (part, selector) in self.selectors() {
            report(Some(part), selector_fault(selector, fleet))?;
        }
        for (number, rule) in (1..).zip(&self.rules) {
            report(Some(PolicyPart::Rule(number)), rule_fault(rule))?;
        }
        for (number, test) in (1..).zip(&self.tests) {
            report(Some(PolicyPart::Test(number)), self.test_fault(test))?;
        }
        let too_large = || {
            format!(
                "it is too large to sign (the limit is {POLICY_BYTES_MAX} bytes, or about 900 names \
                 and tags); select members by tag or pattern"
            )
        };
        report(None, (!self.fits_a_notice()).then(too_large))
    }

    /// Checks what every reader relies on. A signed policy may have any other fault.
    pub(in crate::fleet) fn check_limits(&self) -> Result<(), PolicyFault> {
        report(None, excess("rules", self.rules.len(), RULES_MAX))?;
        report(None, excess("tests", self.tests.len(), RULES_MAX))?;

        for (number, rule) in (1..).zip(&self.rules) {
            let lists = [&rule.tools, &rule.methods, &rule.paths];
            let mut texts = rule
                .require
                .iter()
                .chain(&rule.comment)
                .chain(lists.into_iter().flatten().flatten());
            let problem = if texts.any(|text| text.contains(char::is_control)) {
                Some("it contains control characters".to_owned())
            } else {
                excess("services", rule.services.len(), RULE_SERVICES_MAX)
            };
            report(Some(PolicyPart::Rule(number)), problem)?;
        }

        for (part, selector) in self.selectors() {
            let problem = selector.items().iter().find_map(|item| match item {
                Selector::List(_) => Some("a list cannot contain a list".to_owned()),
                Selector::Group(_) if matches!(part, PolicyPart::Group(_)) => {
                    Some(format!("a group cannot contain {item}; list both in the rule"))
                }
                Selector::Group(name) if !self.groups.contains_key(name) => {
                    Some(format!("{item} is not defined; add it under [groups]"))
                }
                _ => None,
            });
            report(Some(part), problem)?;
        }

        Ok(())
    }

    /// Lists every selector with the part that it stands in.
    pub fn selectors(&self) -> impl Iterator<Item = (PolicyPart, &Selector)> {
        let groups = self.groups.iter().map(|(name, set)| (PolicyPart::Group(name.clone()), set));
        let rules = (1..)
            .zip(&self.rules)
            .flat_map(|(n, rule)| [&rule.from, &rule.to].map(|set| (PolicyPart::Rule(n), set)));
        let tests = (1..)
            .zip(&self.tests)
            .flat_map(|(n, test)| [&test.from, &test.to].map(|set| (PolicyPart::Test(n), set)));
        groups.chain(rules).chain(tests)
    }

    fn test_fault(&self, test: &PolicyTest) -> Option<String> {
        let count = test.allow.len() + test.deny.len();
        if count == 0 {
            return Some("it needs services under `allow` or `deny`".to_owned());
        }
        if self.expand(&test.from).chain(self.expand(&test.to)).any(|item| *item == Selector::Any) {
            return Some("a test needs a tag or a member in place of \"*\"".to_owned());
        }
        excess("services", count, RULE_SERVICES_MAX)
            .or_else(|| test.allow.iter().chain(&test.deny).find_map(services::fault))
            .or_else(|| test.request().err())
    }
}

fn selector_fault(selector: &Selector, fleet: Option<&Name>) -> Option<String> {
    if selector.items().is_empty() {
        return Some("an empty list matches nobody".to_owned());
    }
    let fleet = fleet?;
    selector.items().iter().find_map(|item| match item {
        Selector::Qualified(_, other) if other != fleet => {
            Some(format!("{item} can never match, because this is the policy of fleet {fleet}"))
        }
        _ => None,
    })
}

fn rule_fault(rule: &Rule) -> Option<String> {
    let open = rule.services.iter().find(|service| Service::is_for_all_trusted(service));
    match (rule.require.as_deref().map(Requirement::from_str), open) {
        _ if rule.services.is_empty() => Some("`services` cannot be empty".to_owned()),
        (Some(_), _) if rule.denies() => Some("a deny rule cannot have `require`".to_owned()),
        (Some(Err(error)), _) => Some(error.to_string()),
        (required, Some(open)) if rule.denies() || required.is_some() => {
            Some(format!("{open} is open to all members, so no rule can restrict it"))
        }
        _ => rule.services.iter().find_map(services::fault).or_else(|| rule.limits_fault()),
    }
}

fn excess(what: &str, count: usize, max: usize) -> Option<String> {
    (count > max).then(|| format!("it has {count} {what}, and the limit is {max}"))
}

fn report(part: Option<PolicyPart>, problem: Option<String>) -> Result<(), PolicyFault> {
    problem.map_or(Ok(()), |problem| Err(PolicyFault { part, problem }))
}

impl From<PolicyFault> for FleetError {
    fn from(fault: PolicyFault) -> Self {
        Self::Invalid(fault.to_string())
    }
}

impl fmt::Display for PolicyPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "group {name}"),
            Self::Rule(number) => write!(f, "rule {number}"),
            Self::Test(number) => write!(f, "test {number}"),
        }
    }
}
