//! Rules that name tools, methods, paths or a rate.
//!
//! A rule with a filter decides only the requests that it selects, so the rules after it still
//! matter. A stream's verdict therefore carries every rule up to the first without a filter.

use serde::{Deserialize, Deserializer};

use super::{Party, Policy, PolicyTest, Rule, services};
use crate::Service;
use crate::fleet::verdict::Step;
use crate::fleet::{Reason, Verdict};
use crate::permit::{CallLimits, Clause, ExampleRequest, Filter, plain_path};

impl Rule {
    /// Returns its tools, methods, paths and rate.
    #[must_use]
    pub fn limits(&self) -> CallLimits {
        let list = |list: &Option<Vec<String>>| list.clone().unwrap_or_default();
        let filter = Filter::new(list(&self.tools), list(&self.methods), list(&self.paths));
        CallLimits::new(filter, self.rate)
    }

    /// Returns whether it names tools, methods, paths or a rate.
    #[must_use]
    pub fn has_limits(&self) -> bool {
        self.has_filter() || self.rate.is_some()
    }

    pub(super) fn has_filter(&self) -> bool {
        self.tools.is_some() || self.methods.is_some() || self.paths.is_some()
    }

    pub(super) fn limits_fault(&self) -> Option<String> {
        let lists = [("tools", &self.tools), ("methods", &self.methods), ("paths", &self.paths)];
        let empty = lists.iter().find(|(_, list)| list.as_ref().is_some_and(Vec::is_empty));
        match empty {
            _ if !self.has_limits() => None,
            Some((key, _)) => Some(format!("`{key}` cannot be empty; leave it out to match all")),
            None if self.denies() && self.rate.is_some() => {
                Some("a deny rule cannot have `rate`; put it on the rule that allows".to_owned())
            }
            None => {
                let built_in = self.services.iter().find_map(Service::limits_fault);
                built_in.or_else(|| self.limits().filter.fault())
            }
        }
    }
}

impl PolicyTest {
    /// Returns the request that it tests, or `None` if it tests whole services.
    ///
    /// # Errors
    /// Explains an invalid tool, method or path.
    pub fn request(&self) -> Result<Option<ExampleRequest>, String> {
        if let Some(path) = self.path.as_deref().and_then(|path| path.split('?').next())
            && plain_path(path).is_none()
        {
            return Err(format!(
                "{path:?} is not a plain path such as /api/items; try it with `fleet policy test`"
            ));
        }
        ExampleRequest::new(self.tool.as_deref(), self.method.as_deref(), self.path.as_deref())
    }
}

impl Policy {
    /// Returns whether any rule names tools, methods, paths or a rate.
    #[must_use]
    pub fn has_limits(&self) -> bool {
        self.rules.iter().any(Rule::has_limits)
    }

    /// Finds a rule that limits what `from` may do at some service of `to`, or denies it by name or
    /// number. A denial of `*` only closes what no earlier rule has opened.
    pub(super) fn limiting_rule(&self, from: Party<'_>, to: Party<'_>) -> Option<usize> {
        let applies = |rule: &Rule| self.selects(&rule.from, from) && self.selects(&rule.to, to);
        let rules: Vec<_> = (1..).zip(&self.rules).filter(|(_, rule)| applies(rule)).collect();
        let restricts = |rule: &Rule| {
            rule.has_limits() || (rule.denies() && !services::has_wildcard(&rule.services))
        };
        let limited = rules.iter().filter(|(_, rule)| restricts(rule));
        let entries = limited.flat_map(|(_, rule)| &rule.services);
        let numbers = entries.flat_map(|entry| self.samples(entry)).filter_map(|service| {
            let (number, first) = rules.iter().find(|(_, rule)| rule.covers(&service))?;
            (service.takes_limits() && restricts(first)).then_some(*number)
        });
        numbers.min()
    }
}

/// Decides on a stream by the rules that match it, and by `default` for what they leave open.
pub(super) fn decide<'a>(
    rules: impl Iterator<Item = (usize, &'a Rule)>,
    default: Verdict,
) -> Verdict {
    let mut partial: Vec<(CallLimits, Verdict)> = Vec::new();
    let mut last = (CallLimits::default(), default);
    for (number, rule) in rules {
        let (limits, verdict) = (rule.limits(), rule.verdict(number));
        if !rule.has_filter() {
            last = (limits, verdict);
            break;
        }
        let is_hidden = partial.iter().any(|(early, _)| early.filter.includes(&limits.filter));
        if !(verdict.allowed && is_hidden) {
            partial.push((limits, verdict));
        }
    }

    // No single request needs a look if all are denied, or if all are allowed without a limit.
    if !partial.iter().any(|(_, verdict)| verdict.allowed)
        && (!last.1.allowed || (partial.is_empty() && last.0.is_empty()))
    {
        return last.1;
    }

    partial.push(last);
    // Evidence is checked when a stream opens, so one requirement holds for all its requests.
    let requirement = partial.iter().find_map(|(_, verdict)| verdict.requirement.clone());
    let step = |(CallLimits { filter, rate }, verdict): (CallLimits, Verdict)| {
        let is_checked = verdict.requirement.is_none() || verdict.requirement == requirement;
        let reason = match verdict.reason.rule() {
            Some(number) if !is_checked => Reason::SecondRequirement { number },
            _ => verdict.reason,
        };
        let whole = Clause::new(verdict.allowed && is_checked, &reason.short());
        Step { clause: Clause { filter, rate, ..whole }, reason }
    };

    let steps: Vec<_> = partial.into_iter().map(step).collect();
    let first = steps.iter().find(|step| step.clause.allows).expect("one of the rules allows");
    let allowed = Verdict::allow(first.reason.clone());
    Verdict { requirement, limits: vec![steps], ..allowed }
}

/// Reads one text or a list of them.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Vec<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Texts {
        One(String),
        List(Vec<String>),
    }
    Ok(Some(match Texts::deserialize(input)? {
        Texts::One(text) => vec![text],
        Texts::List(texts) => texts,
    }))
}
