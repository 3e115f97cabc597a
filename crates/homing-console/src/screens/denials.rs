//! What was denied to whom, according to the map.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::call_map::{CallEdge, CallMap};
use homing_api::client::with_query;
use homing_api::words::count;
use maud::{Html, html};

use super::explain;
use crate::ui::format::{tagged, untrusted};
use crate::ui::{self, Tone, peers};
use crate::visit::Visit;

/// The denied calls of one caller at one host, to one tool or else to the service.
#[derive(Clone, Copy)]
pub(super) struct Denial<'m> {
    pub(super) edge: &'m CallEdge,
    pub(super) tool: Option<&'m str>,
    pub(super) calls: u64,
    fleet: Option<&'m str>,
}

/// Lists a map's denials, so that each denied call is in exactly one.
pub(super) fn of<'m>(map: &'m CallMap, fleet: Option<&'m str>) -> Vec<Denial<'m>> {
    let mut denials = Vec::new();
    for (edge, tools) in map.edges_with_tools() {
        let mut rest = edge.denied;
        for called in tools {
            let calls = called.edge.denied;
            rest = rest.saturating_sub(calls);
            denials.push(Denial { edge: &called.edge, tool: Some(&called.tool), calls, fleet });
        }
        denials.push(Denial { edge, tool: None, calls: rest, fleet });
    }
    denials.retain(|denial| denial.calls > 0);
    denials
}

pub(super) fn total(denials: &[Denial<'_>]) -> u64 {
    denials.iter().map(|denial| denial.calls).fold(0, u64::saturating_add)
}

/// Groups the denials of the same thing by the same rule between the same tags, the most first.
pub(super) fn grouped<'m>(denials: &[Denial<'m>]) -> Vec<Vec<Denial<'m>>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for denial in denials {
        let CallEdge { from, to, service, rule, .. } = denial.edge;
        let ends = [from, to].map(|end| (&end.tags, end.tags.is_empty().then_some(end.node_id)));
        groups.entry((denial.tool, service, ends, rule)).or_default().push(*denial);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_cached_key(|group| Reverse(total(group)));
    groups
}

/// Shows each group as a sentence, with its rule and a link to the explanation.
pub(super) fn table<'g, 'm: 'g>(
    visit: &Visit,
    groups: impl Iterator<Item = &'g Vec<Denial<'m>>>,
    otherwise: Html,
) -> Html {
    let rows = html! { @for group in groups { @if let Some(first) = group.first() {
        tr { (ui::cells(&[
            &sentence(visit, first, group),
            &ui::badge(Tone::Bad, &count(total(group), "call")),
            &html! { a.button href=(explain::of_edge(first.edge, first.tool, first.fleet)) { "Explain" } },
        ])) }
    } } };
    ui::table("Denied calls", &["Call", "Times", "Why"], rows, otherwise)
}

fn sentence(visit: &Visit, first: &Denial<'_>, group: &[Denial<'_>]) -> Html {
    let CallEdge { from, to, service, rule, .. } = first.edge;
    let has_one_host = group.iter().all(|denial| denial.edge.to.node_id == to.node_id);
    let callers = if from.tags.is_empty() { peers::label(from) } else { tagged(&from.tags) };
    let search = format!("{callers} {}", first.tool.unwrap_or(service));
    let query = [
        ("fleet", first.fleet),
        ("window", visit.query.optional("window")),
        ("only", Some("denied")),
        ("q", Some(search.as_str())),
    ];
    html! {
        p {
            @if let Some(tool) = first.tool { span.tool { (untrusted(tool)) } " of " }
            span.service { (untrusted(service)) } " on "
            @if has_one_host { (peers::few(visit, [to])) } @else { (untrusted(&tagged(&to.tags))) }
        }
        p.muted {
            "denied to " (peers::few(visit, group.iter().map(|denial| &denial.edge.from)))
            @if let Some(rule) = rule { " (" (untrusted(rule)) ")" }
            @if group.len() > 1 { " · " a href=(with_query("/map", &query)) { "show each" } }
        }
    }
}
