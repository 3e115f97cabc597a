//! The result of applying a policy, with its explanation.

use std::fmt;

use super::{Action, Rule};
use crate::Name;
use crate::attestation::Requirement;
use crate::permit::{Ask, Clause, ExampleRequest, Permit};

/// Whether one member may use a service of another, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether any request is allowed, provided that `requirement` is met.
    pub allowed: bool,
    /// The cause of the verdict.
    pub reason: Reason,
    /// The attestation that the caller must present.
    pub requirement: Option<Requirement>,
    /// Lists of rules that must each allow a request. The last step of each matches every request.
    pub(super) limits: Vec<Vec<Step>>,
}

/// A rule or default that decides on some of a stream's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub clause: Clause,
    pub reason: Reason,
}

impl Verdict {
    pub(super) fn allow(reason: Reason) -> Self {
        Self { allowed: true, reason, requirement: None, limits: Vec::new() }
    }

    pub(super) fn deny(reason: Reason) -> Self {
        Self { allowed: false, reason, requirement: None, limits: Vec::new() }
    }

    /// Returns the stricter of two verdicts, with the limits of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let leniency = |verdict: &Self| (verdict.allowed, verdict.requirement.is_none());
        let (mut stricter, laxer) =
            if leniency(&other) < leniency(&self) { (other, self) } else { (self, other) };
        for steps in laxer.limits {
            if stricter.allowed && !stricter.limits.contains(&steps) {
                stricter.limits.push(steps);
            }
        }
        stricter
    }

    /// Returns whether rules limit the tools, methods, paths or rate of an allowed stream.
    #[must_use]
    pub fn has_limits(&self) -> bool {
        !self.limits.is_empty()
    }

    /// Narrows the verdict on a stream to one request on it.
    #[must_use]
    pub fn for_request(&self, ask: &Ask<'_>) -> Self {
        let deciding = self.limits.iter();
        let deciding = deciding.filter_map(|steps| steps.iter().find(|s| s.clause.matches(ask)));
        match deciding.min_by_key(|step| step.clause.leniency()) {
            None => self.clone(),
            Some(Step { clause, reason }) if clause.allows => {
                Self { requirement: self.requirement.clone(), ..Self::allow(reason.clone()) }
            }
            Some(Step { reason, .. }) => Self::deny(reason.clone()),
        }
    }

    /// Returns what the caller may do, with rules named like `research rule 3`.
    #[must_use]
    pub fn permit(&self, fleet: &Name) -> Permit {
        self.permit_in(fleet.as_str())
    }

    /// Narrows the verdict on a stream to a request that a user has described.
    #[must_use]
    pub fn for_example(&self, example: &ExampleRequest) -> Self {
        self.for_request(&self.permit_in("").as_judged(example.ask()))
    }

    fn permit_in(&self, fleet: &str) -> Permit {
        let whole = format!("{fleet} {}", self.reason.short());
        let named = |Step { clause, .. }: &Step| Clause {
            rule: format!("{fleet} {}", clause.rule),
            ..clause.clone()
        };
        let lists = self.limits.iter().map(|s| Permit::new(s.iter().map(named).collect(), &whole));
        lists.fold(Permit::whole(self.allowed, &whole), Permit::and)
    }
}

/// The cause of a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// This rule is the first that matches.
    Rule {
        /// Its position, starting at 1.
        number: usize,
        /// Its content.
        rule: Box<Rule>,
    },
    /// The matching rule has a requirement that this version cannot evaluate.
    UnknownRequirement {
        /// The rule's position, starting at 1.
        number: usize,
    },
    /// The matching rule requires other attestation than an earlier rule for the same stream.
    SecondRequirement {
        /// The rule's position, starting at 1.
        number: usize,
    },
    /// The service is `tun`, which would get past a rule's limits or denial.
    BypassesLimits {
        /// The rule's position, starting at 1.
        number: usize,
    },
    /// No rule matches.
    Default(Action),
    /// The service is only allowed by a rule that names it.
    Sensitive,
    /// The service is open to all members.
    BuiltIn,
    /// The caller's membership does not let it use the service.
    NotUsable,
    /// The target's membership does not let it offer the service.
    NotOffered,
    /// The policy has not arrived yet.
    NoPolicy,
}

impl Reason {
    /// Returns the position of the deciding rule, starting at 1.
    #[must_use]
    pub fn rule(&self) -> Option<usize> {
        match self {
            Self::Rule { number, .. }
            | Self::UnknownRequirement { number }
            | Self::SecondRequirement { number }
            | Self::BypassesLimits { number } => Some(*number),
            _ => None,
        }
    }

    /// Returns `rule` and the position of the deciding rule, or else the label.
    pub(super) fn short(&self) -> String {
        self.rule().map_or_else(|| self.label().to_owned(), |number| format!("rule {number}"))
    }

    /// Returns a stable name for JSON.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Rule { .. } => "rule",
            Self::UnknownRequirement { .. } => "unknown_requirement",
            Self::SecondRequirement { .. } => "second_requirement",
            Self::BypassesLimits { .. } => "bypasses_limits",
            Self::Default(_) => "default",
            Self::Sensitive => "sensitive",
            Self::BuiltIn => "built_in",
            Self::NotUsable => "not_usable",
            Self::NotOffered => "not_offered",
            Self::NoPolicy => "no_policy",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rule { number, rule } => write!(f, "rule {number} applies: {rule}"),
            Self::UnknownRequirement { number } => {
                write!(f, "rule {number} requires attestation that this version cannot check")
            }
            Self::SecondRequirement { number } => {
                write!(f, "rule {number} requires other attestation than an earlier rule")
            }
            Self::BypassesLimits { number } => {
                write!(f, "tun reaches every port, and would get past rule {number}")
            }
            Self::Default(action) => write!(f, "no rule matches, and the default is {action}"),
            Self::Sensitive => f.write_str("this service is only allowed by a rule that names it"),
            Self::BuiltIn => f.write_str("this service is open to all members"),
            Self::NotUsable => {
                f.write_str("the caller's invitation does not let it use this service")
            }
            Self::NotOffered => f.write_str(
                "the target's invitation or its owner does not let it offer this service",
            ),
            Self::NoPolicy => f.write_str("this agent has not received the fleet's policy yet"),
        }
    }
}
