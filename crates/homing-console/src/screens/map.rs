//! Who calls whom in a fleet, as a drawing and as a table.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::call_map::{CallEdge, CallMap, MapAgent, MissingSummary, ToolEdge};
use homing_api::client::with_query;
use homing_api::fleets::Fleet;
use homing_api::words::{self, count, number};
use homing_api::{ApiError, operations as op};
use maud::{Html, html};

use super::{explain, fleets};
use crate::drawings::traffic;
use crate::limits::PAGE_ROWS;
use crate::ui::format::{argument, capitalize, untrusted};
use crate::ui::peers::{self, label};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

/// The value of the parameter `window`, and the words, of each period.
const WINDOWS: [(&str, &str); 3] = [("600", "10 minutes"), ("", "1 hour"), ("86400", "1 day")];
/// The members that are named for each reason to give no summary.
const NAMED_MAX: usize = 8;
/// The tools that are named for each edge.
const TOOLS_MAX: usize = 3;

/// An edge, and the tools that were called on it.
type Edge<'m> = (&'m CallEdge, Vec<&'m ToolEdge>);

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let (fleet, switcher) = fleets::choose(visit).await?.unzip();
    let (command, path) = source(visit, fleet.as_ref());
    let map: CallMap = visit.fetch(&path).await?;

    let search = visit.query.text("q").to_lowercase();
    let edges = selected(&map, &search, outcome(visit));

    // A denial is explained for a tool that was denied, because a rule may cover only that tool.
    let fleet_name = fleet.as_ref().map(|fleet| fleet.name.as_str());
    let why = |edge: &CallEdge| {
        let tools = edges.iter().filter(|(other, _)| std::ptr::eq(*other, edge));
        let denied = tools.flat_map(|(_, tools)| tools).find(|called| called.edge.denied > 0);
        explain::of_edge(edge, denied.map(|called| called.tool.as_str()), fleet_name)
    };
    let why_failed = |edge: &CallEdge| explain::of_edge(edge, None, fleet_name);
    let why_listed: &dyn Fn(&CallEdge) -> String =
        if outcome(visit) == "failed" { &why_failed } else { &why };

    let opened: Vec<_> = search.split_whitespace().map(tag_of).collect();
    let context = traffic::Context {
        opened: &opened,
        explain_denial: why_listed,
        explain_failure: &why_failed,
        search: &|text| visit.link("q", text),
    };

    let drawn: Vec<_> = edges.iter().map(|(edge, _)| *edge).collect();
    let nothing =
        if map.edges.is_empty() { "No calls were made in this time." } else { "No call matches." };
    let body = html! {
        @if let Some(switcher) = &switcher { (switcher) }
        section.card #card-map aria-label="Map" {
            (filters(visit, "name, tag, service or tool", outcomes(visit)))
            @if edges.is_empty() { (ui::empty(nothing, "")) } @else { (traffic::draw(&drawn, &context)) }
        }
        (gaps(visit, &map, fleet.is_some()))
        @if !edges.is_empty() { (ui::card("Edges", table(visit, &edges, why_listed))) }
    };

    let total =
        |part: fn(&CallEdge) -> u64| map.edges.iter().map(part).fold(0, u64::saturating_add);
    let summary = format!(
        "{} served, {} denied and {} failed, according to {}.",
        count(total(|edge| edge.served), "call"),
        number(total(|edge| edge.denied)),
        number(total(|edge| edge.failed)),
        count(map.answered, "agent"),
    );
    Ok(Screen::new("Who calls whom", &summary, body).source(&command, &path))
}

/// Returns the command and the API path of the map for the screen's period.
pub(super) fn source(visit: &Visit, fleet: Option<&Fleet>) -> (String, String) {
    let window = visit.query.optional("window");
    let query = [("fleet", fleet.map(|fleet| fleet.id.as_str())), ("window_s", window)];
    let of_fleet = fleet.map_or_default(|fleet| format!(" --fleet {}", fleet.name));
    let of_window = window.map_or_default(|s| format!(" --window {}s", argument(s)));
    (format!("homing calls map{of_fleet}{of_window}"), with_query(op::CALL_MAP, &query))
}

/// Returns the outcome that the map is narrowed to. Older links have `denied=true`.
fn outcome(visit: &Visit) -> &str {
    let otherwise = if visit.query.optional("denied").is_some() { "denied" } else { "all" };
    visit.query.optional("only").unwrap_or(otherwise)
}

/// Lists the edges that pass the filters, the most troubled first.
fn selected<'m>(map: &'m CallMap, search: &str, outcome: &str) -> Vec<Edge<'m>> {
    let rank = |edge: &CallEdge| Reverse((edge.denied.saturating_add(edge.failed), edge.served));
    let mut edges = map.edges_with_tools();
    edges.retain_mut(|(edge, tools)| {
        tools.sort_by_key(|called| rank(&called.edge));
        let is_whole = is_found(edge, "", search);
        tools.retain(|called| is_whole || is_found(edge, &called.tool, search));
        let has_outcome = |edge: &CallEdge| match outcome {
            "denied" => edge.denied > 0,
            "failed" => edge.failed > 0,
            _ => true,
        };
        if is_whole { has_outcome(edge) } else { tools.iter().any(|it| has_outcome(&it.edge)) }
    });
    edges.sort_by_key(|(edge, _)| rank(edge));
    edges
}

/// Returns whether every word of a lower-case search describes the service, the tool or an end.
pub(super) fn is_found(edge: &CallEdge, tool: &str, search: &str) -> bool {
    search.split_whitespace().all(|word| {
        edge.service.contains(word)
            || tool.to_lowercase().contains(word)
            || describes(word, &edge.from)
            || describes(word, &edge.to)
    })
}

pub(super) fn describes(word: &str, agent: &MapAgent) -> bool {
    label(agent).contains(word) || agent.tags.iter().any(|tag| tag == tag_of(word))
}

fn tag_of(word: &str) -> &str {
    word.trim_prefix("tag:")
}

/// Shows the search and the periods, with a screen's `own` filters between them.
pub(super) fn filters(visit: &Visit, example: &str, own: Html) -> Html {
    html! { form.toolbar role="search" data-instant {
        (forms::field("Search", "q", visit.query.text("q"), example))
        @for name in ["fleet", "window"] { (forms::hidden(name, visit.query.text(name))) }
        button.unscripted { "Search" }
        (own)
        div.chips { @for (value, words) in WINDOWS { (forms::chip(visit, "window", value, html! { (words) })) } }
    } }
}

fn outcomes(visit: &Visit) -> Html {
    html! {
        (forms::hidden("only", outcome(visit)))
        div.chips { @for value in ["all", "denied", "failed"] {
            @let current = (value == outcome(visit)).then_some("true");
            a.chip href=(visit.link("only", value)) aria-current=[current] { (capitalize(value)) }
        } }
    }
}

fn table(visit: &Visit, edges: &[Edge<'_>], why: &dyn Fn(&CallEdge) -> String) -> Html {
    let end = |agent: &MapAgent| html! { (peers::few(visit, [agent])) " " (ui::tags(&agent.tags)) };
    let rows = html! { @for (edge, tools) in edges.iter().skip(visit.offset("offset")).take(PAGE_ROWS) {
        tr { (ui::cells(&[
            &end(&edge.from),
            &end(&edge.to),
            &html! {
                span.service { (untrusted(&edge.service)) }
                @for (index, called) in tools.iter().take(TOOLS_MAX).enumerate() {
                    @if index > 0 { "," }
                    @let is_denied = called.edge.denied > 0;
                    " " span.tool.bad[is_denied] { @if is_denied { "✕\u{a0}" } (untrusted(&called.tool)) }
                }
                @if tools.len() > TOOLS_MAX { " " span.muted { "and " (tools.len() - TOOLS_MAX) " more" } }
            },
            &number(edge.served),
            &ui::trouble(Tone::Bad, edge.denied, "denied"),
            &ui::trouble(Tone::Warn, edge.failed, "failed"),
            &words::bytes(edge.total_bytes),
            &html! {
                @if let Some(rule) = &edge.rule { span { (untrusted(rule)) } " " }
                @if edge.denied > 0 || edge.failed > 0 { a.button href=(why(edge)) { "Explain" } }
            },
        ])) }
    } };

    let columns =
        ["Caller", "Host", "Service and tools", "Served", "Denied", "Failed", "Size", "Why"];
    html! {
        div.long { (ui::table("Edges", &columns, rows, html! {})) }
        (ui::pager(visit, "offset", edges.len()))
    }
}

/// Says which calls the map lacks. Without a fleet, it is a map of peers, and has no policy.
pub(super) fn gaps(visit: &Visit, map: &CallMap, has_fleet: bool) -> Html {
    let title = if has_fleet { "Members without a summary" } else { "Peers without a summary" };
    html! {
        @if map.truncated { (ui::callout(Tone::Warn, "There are too many edges, so some are left out", html! {})) }
        @if !map.missing.is_empty() { (ui::card(title, missing(visit, &map.missing, has_fleet))) }
    }
}

fn missing(visit: &Visit, missing: &[MissingSummary], has_fleet: bool) -> Html {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for summary in missing {
        by_reason.entry(summary.reason.as_str()).or_default().push(label(&summary.agent));
    }
    for names in by_reason.values_mut() {
        names.sort();
    }
    html! {
        p { "Their calls are counted only if the other side reported them." }
        ul.prose { @for (reason, names) in &by_reason { li {
            b { (cause(reason, has_fleet)) " (" (number(names.len())) "): " }
            (untrusted(&names[..names.len().min(NAMED_MAX)].join(", ")))
            @if names.len() > NAMED_MAX { ", …" }
        } } }
        @if has_fleet && by_reason.contains_key("denied") {
            p { "This rule in the " a href="/policy" { "policy" } " lets this agent ask them:" }
            pre { (format!("[[rule]]\nfrom = \"{}\"\nto = \"*\"\nservices = [\"console-calls\"]", visit.node_id())) }
        }
    }
}

fn cause(reason: &str, has_fleet: bool) -> &'static str {
    match reason {
        "offline" => "Offline",
        "denied" if has_fleet => "Not allowed by the policy",
        "denied" => "Their grant does not include console-calls",
        "not_asked" => "Not asked yet",
        _ => "No answer",
    }
}
