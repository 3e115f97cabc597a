//! A fleet's access policy. The first matching rule decides; if none matches, the default does.
//!
//! ```toml
//! default = "deny"
//!
//! [[rule]]
//! from = "tag:worker"
//! to = "tag:db"
//! services = ["5432"]
//! ```

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize};

use super::error::{FleetError, within};
use super::limits::RULES_MAX;
use super::{Reason, Verdict};
use crate::attestation::Requirement;
use crate::limits::SERVICES_MAX;
use crate::{Name, NodeId, Service};

/// The wildcard in a list of services; policy files may also write it as `*`.
const ALL: &str = "all";

/// The rules that say which members may use which services.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Policy {
    /// The outcome when no rule matches.
    #[n(1)]
    pub default: Action,
    /// The rules, in the order they are tried.
    #[n(2)]
    #[serde(default, rename = "rule", alias = "rules", skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
}

/// The outcome of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Grants access.
    #[n(1)]
    Allow,
    /// Refuses access.
    #[n(2)]
    Deny,
}

/// One rule of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Rule {
    /// The callers.
    #[n(1)]
    pub from: Selector,
    /// The members that offer the services.
    #[n(2)]
    pub to: Selector,
    /// Service names, port numbers or `all`.
    #[n(3)]
    #[serde(deserialize_with = "services")]
    pub services: Vec<Service>,
    /// The outcome; `None` allows.
    #[n(4)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// A [`Requirement`] for callers. It is text so that older members can still read the policy.
    #[n(5)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// A note for readers.
    #[n(6)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

/// A set of members.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Selector {
    /// Every member, written as `*`.
    #[n(1)]
    Any,
    /// The members with a tag, written as `tag:worker`.
    #[n(2)]
    Tag(#[n(0)] Name),
    /// The holder of a name.
    #[n(3)]
    Name(#[n(0)] Name),
    /// One identity.
    #[n(4)]
    Node(#[n(0)] NodeId),
}

/// The facts about a member that a policy depends on.
#[derive(Clone, Copy, Debug)]
pub struct Party<'a> {
    /// Its identity.
    pub node_id: NodeId,
    /// The name that it holds.
    pub name: Option<&'a Name>,
    /// The tags from its invitation.
    pub tags: &'a [Name],
    /// Its membership's limit on the services it uses.
    pub uses: Option<&'a [Service]>,
    /// Its membership's limit on the services it offers.
    pub offers: Option<&'a [Service]>,
}

impl Policy {
    /// Creates a policy without rules.
    #[must_use]
    pub fn new(default: Action) -> Self {
        Self { default, rules: Vec::new() }
    }

    /// Checks a policy before it is signed.
    ///
    /// # Errors
    /// Returns [`FleetError::Invalid`], which names the rule at fault.
    pub fn check(&self) -> Result<(), FleetError> {
        self.check_limits()?;
        for (number, rule) in (1..).zip(&self.rules) {
            let problem = match rule.require.as_deref().map(Requirement::from_str) {
                _ if rule.services.is_empty() => "`services` cannot be empty".to_owned(),
                Some(_) if rule.denies() => "a deny rule cannot have `require`".to_owned(),
                Some(Err(error)) => error.to_string(),
                _ => continue,
            };
            return Err(FleetError::Invalid(format!("rule {number}: {problem}")));
        }
        Ok(())
    }

    pub(super) fn check_limits(&self) -> Result<(), FleetError> {
        within("rules", self.rules.len(), RULES_MAX)?;
        for (number, rule) in (1..).zip(&self.rules) {
            within(&format!("services in rule {number}"), rule.services.len(), SERVICES_MAX)?;
            if rule.require.iter().chain(&rule.comment).any(|text| text.contains(char::is_control))
            {
                return Err(FleetError::Invalid(format!(
                    "rule {number} contains control characters"
                )));
            }
        }
        Ok(())
    }

    /// Decides whether `from` may use a service of `to`.
    #[must_use]
    pub fn decide(&self, from: Party<'_>, to: Party<'_>, service: &Service) -> Verdict {
        if service.is_for_all_trusted() {
            return Verdict::allow(Reason::BuiltIn);
        }
        for (limit, reason) in [(from.uses, Reason::NotUsable), (to.offers, Reason::NotOffered)] {
            if limit.is_some_and(|list| !list.contains(service) && !has_wildcard(list)) {
                return Verdict::deny(reason);
            }
        }
        match (1..).zip(&self.rules).find(|(_, rule)| rule.matches(from, to, service)) {
            Some((number, rule)) => rule.verdict(number),
            None if is_sensitive(service) => Verdict::deny(Reason::Sensitive),
            None if self.default == Action::Allow => Verdict::allow(Reason::Default(self.default)),
            None => Verdict::deny(Reason::Default(self.default)),
        }
    }
}

impl Rule {
    /// Creates a rule that allows the services.
    #[must_use]
    pub fn new(from: Selector, to: Selector, services: Vec<Service>) -> Self {
        Self { from, to, services, action: None, require: None, comment: None }
    }

    fn denies(&self) -> bool {
        self.action == Some(Action::Deny)
    }

    fn matches(&self, from: Party<'_>, to: Party<'_>, service: &Service) -> bool {
        let by_wildcard = has_wildcard(&self.services) && (self.denies() || !is_sensitive(service));
        (by_wildcard || self.services.contains(service))
            && self.from.matches(from)
            && self.to.matches(to)
    }

    fn verdict(&self, number: usize) -> Verdict {
        let reason = Reason::Rule { number, rule: Box::new(self.clone()) };
        match self.require.as_deref().map(Requirement::from_str).transpose() {
            _ if self.denies() => Verdict::deny(reason),
            Ok(requirement) => Verdict { requirement, ..Verdict::allow(reason) },
            Err(_) => Verdict::deny(Reason::UnknownRequirement { number }),
        }
    }
}

impl Selector {
    /// Returns whether the set contains this member.
    #[must_use]
    pub fn matches(&self, party: Party<'_>) -> bool {
        match self {
            Self::Any => true,
            Self::Tag(tag) => party.tags.contains(tag),
            Self::Name(name) => party.name == Some(name),
            Self::Node(node_id) => party.node_id == *node_id,
        }
    }
}

fn has_wildcard(services: &[Service]) -> bool {
    services.iter().any(|service| service.as_str() == ALL)
}

/// Returns whether the service exposes the whole host or agent and so could bypass other rules.
fn is_sensitive(service: &Service) -> bool {
    let name = service.as_str();
    name == Service::TUN || name == "console" || name.starts_with("console-")
}

fn services<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Service>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a service name, a port number or \"*\"")]
    enum Item {
        Port(u16),
        Text(String),
    }
    let parse = |item| match item {
        Item::Port(port) => port.to_string().parse::<Service>(),
        Item::Text(text) if text == "*" => ALL.parse(),
        Item::Text(text) => text.parse(),
    };
    let items = Vec::<Item>::deserialize(deserializer)?;
    items.into_iter().map(|item| parse(item).map_err(serde::de::Error::custom)).collect()
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Allow { "allow" } else { "deny" })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services: Vec<_> = self.services.iter().map(Service::as_str).collect();
        let action = self.action.unwrap_or(Action::Allow);
        write!(f, "{action} {} from {} to {}", services.join(", "), self.from, self.to)?;
        self.require.iter().try_for_each(|required| write!(f, " with attestation {required}"))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Tag(tag) => write!(f, "tag:{tag}"),
            Self::Name(name) => name.fmt(f),
            Self::Node(node_id) => node_id.fmt(f),
        }
    }
}

impl FromStr for Selector {
    type Err = FleetError;

    fn from_str(text: &str) -> Result<Self, FleetError> {
        let parsed = match text.strip_prefix("tag:") {
            Some(tag) => tag.parse().map(Self::Tag),
            None if text == "*" => Ok(Self::Any),
            None => text.parse().map(Self::Node).or_else(|_| text.parse().map(Self::Name)),
        };
        parsed.map_err(|_| {
            FleetError::Invalid(format!(
                "expected \"*\", \"tag:NAME\", a member's name or a node ID, got {text:?}"
            ))
        })
    }
}

impl TryFrom<String> for Selector {
    type Error = FleetError;

    fn try_from(text: String) -> Result<Self, FleetError> {
        text.parse()
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.to_string()
    }
}
