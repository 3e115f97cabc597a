//! The result of applying a policy, with its explanation.

use std::fmt;

use super::{Action, Rule};
use crate::attestation::Requirement;

/// Whether one member may use a service of another, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// Whether access is allowed, provided that `requirement` is met.
    pub allowed: bool,
    /// The cause of the verdict.
    pub reason: Reason,
    /// The attestation that the caller must present.
    pub requirement: Option<Requirement>,
}

impl Verdict {
    pub(super) fn allow(reason: Reason) -> Self {
        Self { allowed: true, reason, requirement: None }
    }

    pub(super) fn deny(reason: Reason) -> Self {
        Self { allowed: false, reason, requirement: None }
    }
}

/// The cause of a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
            Self::Rule { number, .. } | Self::UnknownRequirement { number } => Some(*number),
            _ => None,
        }
    }

    /// Returns a stable name for JSON.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Rule { .. } => "rule",
            Self::UnknownRequirement { .. } => "unknown_requirement",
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
            Self::Default(action) => write!(f, "no rule matches, and the default is {action}"),
            Self::Sensitive => f.write_str("this service is only allowed by a rule that names it"),
            Self::BuiltIn => f.write_str("this service is open to all members"),
            Self::NotUsable => {
                f.write_str("the caller's invitation does not let it use this service")
            }
            Self::NotOffered => {
                f.write_str("the target's invitation does not let it offer this service")
            }
            Self::NoPolicy => f.write_str("this agent has not received the fleet's policy yet"),
        }
    }
}
