//! Finds the recent callers that a new policy, or new tags, would cut off.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use homing_api::Plan;
use homing_api::call_map::{CallEdge, CallMap, CallMapQuery, ToolEdge};
use homing_api::words::count;
use homing_os::boxed;
use homing_types::fleet::{Ledger, Verdict};
use homing_types::permit::{ExampleRequest, Filter};
use homing_types::{Name, Service};

use crate::access::Transition;
use crate::admin::Admin;
use crate::policy_review::named;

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
    /// Adds to a plan who gains and loses access, and the recent callers that are cut off.
    #[boxed]
    pub(crate) async fn add_impact(
        &self,
        plan: &mut Plan,
        ledger: &Ledger,
        change: &Transition<'_>,
    ) {
        change.compare(plan);

        // Every member is asked for its calls, which a change that only opens doors can do without.
        let [before, after] = change.policies;
        let has_conditions =
            after.has_limits() || after.rules.iter().any(|it| it.require.is_some());
        if plan.losses.is_empty() && !(has_conditions && before != after) {
            return;
        }
        let query = CallMapQuery {
            fleet: Some(ledger.id().to_string()),
            window_s: Some(WINDOW_S),
            ..Default::default()
        };
        if let Some(daemon) = self.daemon
            && let Ok(map) = daemon.call_map(&query).await
        {
            plan.cuts.extend(cuts(ledger.name(), change, &map));
            plan.needs_review |= !plan.cuts.is_empty();
            plan.notes.push(format!(
                "it was compared with {} of the last day, as {} of {} reported them",
                if map.truncated { "the busiest calls" } else { "the calls" },
                map.answered,
                count(map.answered + map.missing.len(), "agent"),
            ));
        } else {
            let note = "it was not compared with recent calls, which only a running member can do";
            plan.notes.push(note.to_owned());
        }
    }
}

/// Describes the calls that are allowed before the change and not after it, the most first.
fn cuts(fleet: &Name, change: &Transition<'_>, map: &CallMap) -> Vec<String> {
    // Hosts with the same tags share a warning, so that replicas do not fill the list.
    let members: BTreeMap<_, _> = change.members.iter().map(|it| (it[0].node_id, it)).collect();
    let mut losses = BTreeMap::<_, Loss<'_>>::new();
    for (edge, tools) in map.edges_with_tools() {
        let Some(from) = members.get(&edge.from.node_id) else { continue };
        let Some(to) = members.get(&edge.to.node_id) else { continue };
        let Ok(service) = edge.service.parse::<Service>() else { continue };
        let verdicts = change.verdicts(from, to, &service);
        for (what, cause, calls) in refused(fleet, &verdicts, edge, &tools) {
            let loss = losses.entry((what, cause, &edge.to.tags)).or_default();
            loss.callers.insert(&from[0].label);
            loss.hosts.insert(&to[0].label);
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
