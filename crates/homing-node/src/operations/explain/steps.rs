//! The steps of an explanation, and their words.

use std::collections::BTreeMap;

use homing_api::explain::{ExplainedStep, Explanation, StepState};
use homing_api::hint::shell_quote;
use homing_api::{ApiError, Code, HOMING};
use homing_core::access::Basis;
use homing_expose::readiness::{Ruling, SpentRate};
use homing_types::attestation::printable;
use homing_types::fleet::Reason;
use homing_types::permit::{Clause, Permit, plain_path};
use homing_types::{NodeId, Scope, Service};

use super::request::{self, Request};

/// What a call needs, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Name,
    Membership,
    Rule,
    Evidence,
    Path,
    Service,
    Target,
}

const STEPS: [(Step, &str); 7] = [
    (Step::Name, "name"),
    (Step::Membership, "membership"),
    (Step::Rule, "rule"),
    (Step::Evidence, "evidence"),
    (Step::Path, "path"),
    (Step::Service, "service"),
    (Step::Target, "target"),
];

/// The result of one step.
pub(super) struct Finding {
    state: StepState,
    detail: String,
    hint: Option<String>,
}

impl Finding {
    pub(super) fn ok(detail: impl Into<String>) -> Self {
        Self { state: StepState::Ok, detail: detail.into(), hint: None }
    }

    pub(super) fn failed(detail: impl Into<String>) -> Self {
        Self { state: StepState::Failed, ..Self::ok(detail) }
    }

    pub(super) fn unknown(detail: impl Into<String>) -> Self {
        Self { state: StepState::Unknown, ..Self::ok(detail) }
    }

    pub(super) fn of_error(error: &ApiError) -> Self {
        Self { hint: error.hint.clone(), ..Self::failed(error.message_with_cause()) }
    }

    pub(super) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub(super) fn noting(self, note: &str) -> Self {
        Self { detail: format!("{}; {note}", self.detail), ..self }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.state == StepState::Failed
    }

    /// Replaces a node ID in the words with the agent's name.
    pub(super) fn naming(self, end: &End) -> Self {
        let named = |text: String| text.replace(&end.id.to_string(), &end.label);
        Self { state: self.state, detail: named(self.detail), hint: self.hint.map(named) }
    }
}

/// The steps that have been checked.
#[derive(Default)]
pub(super) struct Steps(BTreeMap<Step, Finding>);

impl Steps {
    /// Describes a call of which one end was not found.
    pub(super) fn unresolved(code: Code, finding: Finding) -> Self {
        let is_known = matches!(code, Code::NotAMember | Code::InvitationInvalid);
        let step = if is_known { Step::Membership } else { Step::Name };
        Self(BTreeMap::from([(step, finding)]))
    }

    /// Records a step, and returns whether the call can get past it.
    pub(super) fn set(&mut self, step: Step, finding: Finding) -> bool {
        let passes = finding.state != StepState::Failed;
        self.0.insert(step, finding);
        passes
    }

    pub(super) fn set_unless_failed(&mut self, step: Step, finding: Finding) {
        if self.0.get(&step).is_none_or(|earlier| earlier.state != StepState::Failed) {
            self.0.insert(step, finding);
        }
    }

    /// Revises the result of a step that has one.
    pub(super) fn amend(&mut self, step: Step, revise: impl FnOnce(Finding) -> Finding) {
        if let Some(finding) = self.0.remove(&step) {
            self.0.insert(step, revise(finding));
        }
    }

    /// Gives all steps that have no result the same one.
    pub(super) fn fill(&mut self, finding: impl Fn() -> Finding) {
        for (step, _) in STEPS {
            self.0.entry(step).or_insert_with(&finding);
        }
    }

    pub(super) fn finish(mut self) -> Explanation {
        self.fill(|| Finding::unknown("not checked"));
        let mut explanation = Explanation {
            works: self.0.values().all(|finding| finding.state != StepState::Failed),
            ..Default::default()
        };
        for (Finding { state, detail, hint }, (_, step)) in self.0.into_values().zip(STEPS) {
            explanation.steps.push(ExplainedStep { step: step.to_owned(), state, detail, hint });
        }
        explanation
    }
}

/// The caller or the target.
#[derive(Clone)]
pub(super) struct End {
    pub(super) id: NodeId,
    pub(super) label: String,
    /// How the user's word led to it.
    pub(super) found: String,
}

/// One call.
pub(super) struct Case {
    pub(super) from: End,
    pub(super) to: End,
    pub(super) service: Service,
    pub(super) request: Request,
}

impl Case {
    /// Returns the command that explains this call at one of its ends.
    pub(super) fn command_on(&self, end: &End) -> String {
        let Self { from, to, service, request } = self;
        let mut command =
            format!("on {}: homing explain {} {} {service}", end.label, from.label, to.label);
        if let Some(tool) = request.tool() {
            command.push_str(&format!(" --tool {}", shell_quote(tool)));
        }
        if let Some((method, path)) = request.http() {
            let (method, path) = (shell_quote(method), shell_quote(path));
            command.push_str(&format!(" --method {method} --path {path}"));
        }
        command
    }

    /// Describes what the permit says about the request.
    pub(super) fn rule(&self, permit: &Permit, basis: &Basis) -> Finding {
        let clause = self.request.clause(permit);
        let what = self.what();
        if self.request.needs_host(permit) {
            return Finding::unknown(format!("whether {what} is allowed depends on the request"))
                .hint("add the --path at which the MCP server is called");
        }

        let (rule, from, to) = (&clause.rule, &self.from.label, &self.to.label);
        let is_stream_rule = clause == permit.for_stream();
        let why = match basis {
            Basis::Policy { reason, .. } if is_stream_rule => format!(" ({reason})"),
            Basis::Grant(Scope::Only(all)) if all.is_empty() => " (it covers nothing)".to_owned(),
            Basis::Grant(scope) if is_stream_rule => format!(" (the grant covers: {scope})"),
            Basis::Own => " (no rule limits this agent's calls to itself)".to_owned(),
            _ => String::new(),
        };

        if !clause.allows {
            let mut denied = Finding::failed(format!("{what} is denied by {rule}{why}"));
            if self.request.http().is_some_and(|(_, path)| plain_path(path).is_none()) {
                denied = denied.noting("servers read this path in several ways, and each counts");
            }
            if let Some(assumption) = self.request.assumption(permit) {
                denied = denied.noting(assumption);
            }
            return denied.hint(match basis {
                Basis::Policy { reason: Reason::NotOffered, .. } => {
                    format!("on {to}, see what it offers: homing fleet offer")
                }
                Basis::Policy { fleet, .. } if rule.starts_with(&format!("{fleet} ")) => {
                    format!("on the machine with the fleet key: homing fleet policy edit {fleet}")
                }
                _ => format!("on {to}, see and widen the grant: homing trust show {from}"),
            });
        }

        let rate = clause.rate.map_or_default(|rate| format!(", at up to {rate}"));
        let mut detail = format!("allowed by {rule}{rate}{why}");
        for other in self.request.meters(permit).into_iter().filter(|other| *other != clause) {
            detail.extend(other.rate.map(|rate| format!("; {} allows up to {rate}", other.rule)));
        }
        if self.request.is_whole() && !permit.is_open() {
            return Finding::ok(format!("some requests to {what} are {detail}"))
                .hint("to check one, add --tool, or --method and --path");
        }
        Finding::ok(format!("{what} is {detail}"))
    }

    /// Does the same between a lender and its borrower, where a share takes the place of a grant.
    pub(super) fn rule_of_share(&self, permit: &Permit, basis: &Basis) -> Finding {
        let finding = self.rule(permit, basis);
        if finding.state != StepState::Failed {
            return finding;
        }
        let (from, to, service) = (&self.from.label, &self.to.label, &self.service);
        finding.hint(match basis {
            Basis::Grant(Scope::Only(lent)) if lent.is_empty() => {
                format!("for a call by the borrower: {HOMING} explain {to} {from}/{service}")
            }
            // A new line replaces all terms, so a bare `share` would also lift the end.
            Basis::Grant(scope) if scope.admits(service) => format!(
                "ask for a line with wider limits and the same end; on {to}, see both: homing \
                 share list"
            ),
            _ => format!("on {to}, lend it too: homing share {service} --expires 7d"),
        })
    }

    fn what(&self) -> String {
        match (self.request.tool(), self.request.http()) {
            (Some(tool), _) => format!("the tool {tool}"),
            (None, Some((method, path))) => format!("{method} {path}"),
            (None, None) => self.service.to_string(),
        }
    }

    /// Corrects the result of [`Case::rule`] by what the host says.
    pub(super) fn ruled(&self, finding: Finding, ruling: &Ruling) -> Finding {
        let to = &self.to.label;
        let detail = format!("{} is {}", self.what(), request::describe(ruling, to));
        if ruling.allowed {
            return if finding.state == StepState::Ok { finding } else { Finding::ok(detail) };
        }
        Finding::failed(detail).hint(if ruling.unreadable {
            "expose a web server without --tcp, give a command a rule for tools, or remove the \
             rule's limits"
                .to_owned()
        } else {
            format!("compare the rule with the targets on {to}: homing expose list")
        })
    }

    /// Adds to the result of [`Case::rule`] the rates that the host reports as used up.
    pub(super) fn within_rates(
        &self,
        finding: Finding,
        permit: &Permit,
        spent: &[SpentRate],
    ) -> Finding {
        let is_of = |it: &SpentRate, c: &Clause| it.rule == c.rule && Some(it.rate) == c.rate;
        let words = |it: &SpentRate| {
            let (rule, seconds) = (printable(&it.rule), it.retry_after_ms.div_ceil(1_000));
            let (from, rate) = (&self.from.label, it.rate);
            format!("{from} has used up the {rate} of {rule}, which allows a call in {seconds} s")
        };
        let meters = self.request.meters(permit);
        let blocking: Option<Vec<_>> =
            meters.iter().map(|meter| spent.iter().find(|it| is_of(it, meter))).collect();
        let soonest = blocking.into_iter().flatten().min_by_key(|it| it.retry_after_ms);
        if let Some(soonest) = soonest.filter(|_| finding.state == StepState::Ok) {
            return Finding::failed(words(soonest)).hint("wait until then, or raise the rate");
        }
        // Only the host knows the rules for the port behind a service.
        let may_apply = |it: &&SpentRate| {
            meters.iter().any(|meter| is_of(it, meter))
                || !permit.clauses().iter().any(|clause| is_of(it, clause))
        };
        spent.iter().filter(may_apply).fold(finding, |finding, it| finding.noting(&words(it)))
    }

    pub(super) fn draining(&self) -> Finding {
        Finding::failed(format!("{} is draining, and takes no new calls", self.to.label))
            .hint("wait for its successor, or call a tag so that another member answers")
    }

    pub(super) fn not_offered(&self) -> Finding {
        let (to, service) = (&self.to.label, &self.service);
        Finding::failed(format!("{to} does not offer {service}"))
            .hint(format!("on {to}: homing expose TARGET --name {service}"))
    }

    pub(super) fn target_down(&self) -> Finding {
        Finding::failed(format!("the program behind {} is down", self.service))
            .hint(format!("to see why, on {}: homing status", self.to.label))
    }
}

#[cfg(test)]
mod tests {
    use homing_api::explain::ExplainRequest;
    use homing_types::Scope;
    use homing_types::permit::Filter;

    use super::*;

    fn rule(permit: &Permit, tool: Option<&str>, path: Option<&str>) -> StepState {
        let mut request = ExplainRequest::new("a", "b", "web");
        (request.tool, request.path) = (tool.map(str::to_owned), path.map(str::to_owned));
        let end = End { id: NodeId([1; 32]), label: "a".into(), found: String::new() };
        let (service, request) = ("web".parse().unwrap(), Request::parse(&request).unwrap());
        let case = Case { from: end.clone(), to: end, service, request };
        case.rule(permit, &Basis::Grant(Scope::All)).state
    }

    fn allowing(tools: &[&str], paths: &[&str]) -> Permit {
        let list = |items: &[&str]| items.iter().map(ToString::to_string).collect();
        let mut clause = Clause::new(true, "grant");
        clause.filter = Filter::new(list(tools), Vec::new(), list(paths));
        Permit::new(vec![clause], "grant")
    }

    #[test]
    fn the_rule_step_judges_the_tool_or_path_in_question() {
        let (tools, paths) = (allowing(&["search"], &[]), allowing(&[], &["/docs"]));
        assert_eq!(rule(&tools, Some("search"), None), StepState::Ok);
        assert_eq!(rule(&tools, Some("delete"), None), StepState::Failed);
        assert_eq!(rule(&paths, None, Some("/docs/a?b=c")), StepState::Ok);
        assert_eq!(rule(&paths, None, Some("/docs/../admin")), StepState::Failed);
        assert_eq!(rule(&paths, Some("search"), None), StepState::Unknown);
    }
}
