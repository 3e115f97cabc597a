//! Finds the recent callers that a new policy would cut off.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use homing_api::call_map::{CallEdge, CallMap, CallMapQuery, ToolEdge};
use homing_api::words::count;
use homing_os::boxed;
use homing_types::fleet::{Ledger, Policy, Verdict};
use homing_types::permit::{ExampleRequest, Filter};
use homing_types::{Name, Service};

use crate::admin::Admin;
use crate::policy_review::{PolicyReview, named};
use crate::policy_tests::Subject;

/// How far back calls count, which is as long as members remember them.
const WINDOW_S: u64 = 86_400;
/// Warnings of lost calls. The smallest losses are only counted.
const WARNINGS_MAX: usize = 20;

/// Why calls would be refused.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// The policy denies them for this reason.
    Certain(String),
    /// It depends on something that summaries do not hold.
    Possible(&'static str),
}

/// The calls that one warning is about.
#[derive(Default)]
struct Loss<'a> {
    callers: BTreeSet<&'a str>,
    hosts: BTreeSet<&'a str>,
    calls: u64,
}

impl Admin<'_> {
    /// Adds the recent callers that `draft` would cut off to its review. That asks every member, so
    /// signing does not wait for it.
    #[boxed]
    pub async fn review_impact(&self, ledger: &Ledger, draft: &Policy, review: &mut PolicyReview) {
        let Some((_, current)) = ledger.policy().filter(|(_, current)| *current != draft) else {
            return;
        };
        let query = CallMapQuery {
            fleet: Some(ledger.id().to_string()),
            window_s: Some(WINDOW_S),
            ..Default::default()
        };
        if let Some(daemon) = self.daemon
            && let Ok(map) = daemon.call_map(&query).await
            && let Ok(members) = self.members(ledger).await
        {
            let members: Vec<_> = members.iter().map(Subject::of_member).collect();
            review.warnings.splice(..0, warnings(ledger.name(), [current, draft], &members, &map));
            review.notes.push(format!(
                "it was compared with {} of the last day, as {} of {} reported them",
                if map.truncated { "the busiest calls" } else { "the calls" },
                map.answered,
                count(map.answered + map.missing.len(), "agent"),
            ));
        } else {
            let note = "it was not compared with recent calls, which only a running member can do";
            review.notes.push(note.to_owned());
        }
    }
}

/// Describes the calls that the first policy allows and the second does not, the most first.
fn warnings(
    fleet: &Name,
    policies: [&Policy; 2],
    members: &[Subject],
    map: &CallMap,
) -> Vec<String> {
    let members: BTreeMap<_, _> = members.iter().map(|member| (member.node_id, member)).collect();
    let mut losses = BTreeMap::<_, Loss<'_>>::new();
    for (edge, tools) in map.edges_with_tools() {
        let Some(from) = members.get(&edge.from.node_id) else { continue };
        let Some(to) = members.get(&edge.to.node_id) else { continue };
        let Ok(service) = edge.service.parse::<Service>() else { continue };
        let verdicts = policies.map(|policy| policy.decide(from.party(), to.party(), &service));
        for (what, cause, calls) in refused(fleet, &verdicts, edge, &tools) {
            let loss = losses.entry((what, cause, &edge.to.tags)).or_default();
            loss.callers.insert(&from.label);
            loss.hosts.insert(&to.label);
            loss.calls = loss.calls.saturating_add(calls);
        }
    }
    let mut losses: Vec<_> = losses.into_iter().collect();
    losses.sort_by_key(|(_, loss)| Reverse(loss.calls));
    let mut warnings = Vec::new();
    for ((what, cause, _), loss) in losses.iter().take(WARNINGS_MAX) {
        let (verb, why) = match cause {
            Cause::Certain(why) => ("would", why.as_str()),
            Cause::Possible(why) => ("may", *why),
        };
        warnings.push(format!(
            "it {verb} cut off {} from {what} on {} ({} in the last day); {why}",
            named(&loss.callers),
            named(&loss.hosts),
            count(loss.calls, "call"),
        ));
    }
    if losses.len() > WARNINGS_MAX {
        let rest = losses.len() - WARNINGS_MAX;
        warnings.push(format!("it also affects the callers of {rest} more services or tools"));
    }
    warnings
}

/// Lists what an edge loses between two verdicts: the service or tool, the cause and the calls.
fn refused(
    fleet: &Name,
    [before, after]: &[Verdict; 2],
    edge: &CallEdge,
    tools: &[&ToolEdge],
) -> Vec<(String, Cause, u64)> {
    let admitted = |edge: &CallEdge| edge.served.saturating_add(edge.failed);
    let whole = |cause| (edge.service.clone(), cause, admitted(edge));
    if !before.allowed || admitted(edge) == 0 {
        return Vec::new();
    }
    if !after.allowed {
        return vec![whole(Cause::Certain(after.reason.to_string()))];
    }
    let mut lost = Vec::new();
    for called in tools.iter().filter(|called| admitted(&called.edge) > 0) {
        let Ok(Some(call)) = ExampleRequest::new(Some(&called.tool), None, None) else { continue };
        let verdict = after.for_example(&call);
        if before.for_example(&call).allowed && !verdict.allowed {
            let what = format!("the tool {:?} of {}", called.tool, edge.service);
            lost.push((what, Cause::Certain(verdict.reason.to_string()), admitted(&called.edge)));
        }
    }
    let permit = after.permit(fleet);
    // Summaries have no methods and paths, and may list no tools.
    let is_unjudged = permit.names_http() || (permit.names_tools() && tools.is_empty());
    if is_unjudged && filters(fleet, before) != filters(fleet, after) {
        lost.push(whole(Cause::Possible("it changes which requests they may make")));
    }
    if after.requirement.is_some() && after.requirement != before.requirement {
        lost.push(whole(Cause::Possible("it requires new attestation")));
    }
    lost
}

/// Returns which requests a verdict allows and denies, whatever the numbers of its rules.
fn filters(fleet: &Name, verdict: &Verdict) -> Vec<(bool, Filter)> {
    let permit = verdict.permit(fleet);
    permit.clauses().iter().map(|clause| (clause.allows, clause.filter.clone())).collect()
}
