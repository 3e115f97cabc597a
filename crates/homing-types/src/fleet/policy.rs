//! A fleet's access policy. The first matching rule decides; if none matches, the default does.
//!
//! ```toml
//! default = "deny"
//!
//! [groups]
//! stores = ["tag:db", "cache-*"]
//!
//! [[rule]]
//! from = ["tag:worker", "laptop"]
//! to = "group:stores"
//! services = ["5432", "8000-8100"]
//! ```
//! `check` refuses what can never match, `shadows` finds rules that never decide, `wire` has the
//! signed form, `limits` has rules about single requests, `succession` tells a replacement from
//! a conflict, and `edits` says who has changed what.

mod check;
mod edits;
mod limits;
mod selector;
mod services;
mod shadows;
mod succession;
mod wire;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize};

use super::{Ledger, Reason, Verdict};
use crate::attestation::Requirement;
use crate::permit::CallRate;
use crate::{Name, NodeId, Service};
pub use check::{PolicyFault, PolicyPart};
pub use edits::{Difference, Edit};
pub use selector::Selector;
pub(super) use succession::Policies;

/// The rules that say which members may use which services.
///
/// Two policies are equal if they say the same, whichever policies they replace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// The outcome when no rule matches.
    pub default: Action,
    /// The sets of members that rules and tests refer to as `group:NAME`.
    #[serde(default, alias = "group", skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<Name, Selector>,
    /// The rules, in the order they are tried.
    #[serde(default, rename = "rule", alias = "rules", skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// The verdicts that the signer expects. They have no effect on access.
    #[serde(default, rename = "test", alias = "tests", skip_serializing_if = "Vec::is_empty")]
    pub tests: Vec<PolicyTest>,
    #[serde(skip)]
    lineage: Option<succession::Lineage>,
}

/// The outcome of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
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
pub struct Rule {
    /// The callers.
    #[n(1)]
    pub from: Selector,
    /// The members that offer the services.
    #[n(2)]
    pub to: Selector,
    /// Service names, port numbers, ranges such as `8000-8100`, or `all`.
    #[n(3)]
    #[serde(deserialize_with = "services::deserialize")]
    pub services: Vec<Service>,
    /// The outcome; `None` allows.
    #[n(4)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// A [`Requirement`] for callers. It is text, so that an unknown one denies by this rule alone.
    #[n(5)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// A note for readers.
    #[n(6)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// The MCP tools that it applies to; a `*` at the end stands for any rest.
    #[n(7)]
    #[serde(default, deserialize_with = "limits::deserialize")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tools: Option<Vec<String>>,
    /// The HTTP methods that it applies to.
    #[n(8)]
    #[serde(default, deserialize_with = "limits::deserialize")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub methods: Option<Vec<String>>,
    /// The prefixes of the HTTP paths that it applies to, or exact paths after a `=`.
    #[n(9)]
    #[serde(default, deserialize_with = "limits::deserialize")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paths: Option<Vec<String>>,
    /// How often each caller may make the calls that it allows.
    #[n(10)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<CallRate>,
}

/// Verdicts that must hold before a policy is signed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
pub struct PolicyTest {
    /// The callers, each of which is tested.
    #[n(1)]
    pub from: Selector,
    /// The members being called, each of which is tested.
    #[n(2)]
    pub to: Selector,
    /// The services that must be allowed.
    #[n(3)]
    #[serde(default, deserialize_with = "services::deserialize")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<Service>,
    /// The services that must be denied.
    #[n(4)]
    #[serde(default, deserialize_with = "services::deserialize")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<Service>,
    /// The MCP tool to test a call of, in place of the whole service.
    #[n(5)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The method of the HTTP request to test.
    #[n(6)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The path of the HTTP request to test.
    #[n(7)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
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
        Self {
            default,
            groups: BTreeMap::new(),
            rules: Vec::new(),
            tests: Vec::new(),
            lineage: None,
        }
    }

    /// Decides whether `from` may make any request to a service of `to`.
    #[must_use]
    pub fn decide(&self, from: Party<'_>, to: Party<'_>, service: &Service) -> Verdict {
        self.first_match(from, to, service, None, self.default)
    }

    /// Decides for a service behind which `to` exposes `ports`.
    ///
    /// A rule about one of the ports can deny or limit the service, or require attestation. It cannot
    /// allow more than [`Policy::decide`] does, because only `to` knows the ports.
    #[must_use]
    pub fn decide_exposed(
        &self,
        from: Party<'_>,
        to: Party<'_>,
        service: &Service,
        ports: &[u16],
    ) -> Verdict {
        self.decide_or(from, to, service, ports, self.default)
    }

    /// Works like [`Policy::decide_exposed`], with another default.
    #[must_use]
    pub fn decide_or(
        &self,
        from: Party<'_>,
        to: Party<'_>,
        service: &Service,
        ports: &[u16],
        default: Action,
    ) -> Verdict {
        let decide = |port| self.first_match(from, to, service, port, default);
        ports.iter().map(|port| decide(Some(*port))).fold(decide(None), Verdict::and)
    }

    fn first_match(
        &self,
        from: Party<'_>,
        to: Party<'_>,
        service: &Service,
        port: Option<u16>,
        default: Action,
    ) -> Verdict {
        if service.is_for_all_trusted() {
            return Verdict::allow(Reason::BuiltIn);
        }

        // What a membership allows comes before the rules, so that no rule can widen it.
        for (limit, reason) in [(from.uses, Reason::NotUsable), (to.offers, Reason::NotOffered)] {
            if limit.is_some_and(|list| !list.contains(service) && !services::has_wildcard(list)) {
                return Verdict::deny(reason);
            }
        }

        let applies = |rule: &Rule| {
            (rule.covers(service) || port.is_some_and(|port| rule.covers_port(port)))
                && self.selects(&rule.from, from)
                && self.selects(&rule.to, to)
        };
        let default = match default {
            _ if services::is_sensitive(service) => Verdict::deny(Reason::Sensitive),
            Action::Allow => Verdict::allow(Reason::Default(default)),
            Action::Deny => Verdict::deny(Reason::Default(default)),
        };
        let matching = (1..).zip(&self.rules).filter(|(_, rule)| applies(rule));
        let verdict = limits::decide(matching, default);

        // Raw IP packets would get around the limits that a rule sets for a single service.
        if verdict.allowed
            && service.as_str() == Service::TUN
            && let Some(number) = self.limiting_rule(from, to)
        {
            return Verdict::deny(Reason::BypassesLimits { number });
        }
        verdict
    }

    /// Lists the items of a selector, with each group replaced by its own items.
    pub fn expand<'a>(&'a self, selector: &'a Selector) -> impl Iterator<Item = &'a Selector> {
        selector.items().iter().flat_map(|item| match item {
            Selector::Group(name) => self.groups.get(name).map_or(&[][..], Selector::items),
            _ => std::slice::from_ref(item),
        })
    }

    /// Returns whether a selector, which may refer to this policy's groups, contains the member.
    #[must_use]
    pub fn selects(&self, selector: &Selector, party: Party<'_>) -> bool {
        self.expand(selector).any(|item| item.matches(party))
    }

    /// Returns whether any rule applies to a caller because it holds this name.
    #[must_use]
    pub fn names_caller(&self, name: &Name) -> bool {
        let mut callers = self.rules.iter().flat_map(|rule| self.expand(&rule.from));
        callers.any(|item| item.matches_name(name))
    }
}

impl Ledger {
    /// Applies the current policy as [`Policy::decide_exposed`] does; without one, it denies.
    #[must_use]
    pub fn decide_exposed(
        &self,
        from: Party<'_>,
        to: Party<'_>,
        service: &Service,
        ports: &[u16],
    ) -> Verdict {
        match self.policy() {
            Some((_, policy)) => policy.decide_exposed(from, to, service, ports),
            None => Verdict::deny(Reason::NoPolicy),
        }
    }
}

impl PartialEq for Policy {
    fn eq(&self, other: &Self) -> bool {
        (self.default, &self.groups, &self.rules, &self.tests)
            == (other.default, &other.groups, &other.rules, &other.tests)
    }
}

impl Eq for Policy {}

impl Rule {
    /// Creates a rule that allows the services.
    #[must_use]
    pub fn new(from: Selector, to: Selector, services: Vec<Service>) -> Self {
        Self {
            from,
            to,
            services,
            action: None,
            require: None,
            comment: None,
            tools: None,
            methods: None,
            paths: None,
            rate: None,
        }
    }

    /// Returns whether the rule refuses access.
    #[must_use]
    pub fn denies(&self) -> bool {
        self.action == Some(Action::Deny)
    }

    /// Returns whether the rule can make a verdict [stricter](Verdict::and) than a plain "allow".
    #[must_use]
    pub fn restricts(&self) -> bool {
        self.denies() || self.has_limits() || self.require.is_some()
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

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match text.to_ascii_lowercase().as_str() {
            "allow" => Ok(Self::Allow),
            "deny" => Ok(Self::Deny),
            _ => Err(serde::de::Error::unknown_variant(&text, &["allow", "deny"])),
        }
    }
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
        if self.has_limits() {
            write!(f, " ({})", self.limits())?;
        }
        self.require.iter().try_for_each(|required| write!(f, " with attestation {required}"))
    }
}
