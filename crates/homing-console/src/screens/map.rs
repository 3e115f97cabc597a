//! Who calls whom in a fleet, as a drawing and as a table.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::call_map::{CallEdge, CallMap, MapAgent, MissingSummary};
use homing_api::client::with_query;
use homing_api::words::{self, count, number};
use homing_api::{ApiError, operations as op};
use maud::{Markup, html};

use super::{explain, fleets};
use crate::drawings::traffic::{self, label};
use crate::limits::PAGE_ROWS;
use crate::ui::format::{NONE, argument, untrusted};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

/// The value of the parameter `window`, and the words, of each period.
const WINDOWS: [(&str, &str); 3] = [("600", "10 minutes"), ("", "1 hour"), ("86400", "1 day")];
/// The members that are named for each reason to give no summary.
const NAMED_MAX: usize = 8;

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let (fleet, switcher) = fleets::choose(visit).await?.unzip();
    let id = fleet.as_ref().map(|fleet| fleet.id.as_str());
    let path =
        with_query(op::CALL_MAP, &[("fleet", id), ("window_s", visit.query.optional("window"))]);
    let map: CallMap = visit.fetch(&path).await?;
    let search = visit.query.text("q").to_lowercase();
    let only_denied = visit.query.optional("denied").is_some();
    let is_wanted = |edge: &&CallEdge| is_found(edge, &search) && (edge.denied > 0 || !only_denied);
    let mut edges: Vec<_> = map.edges.iter().filter(is_wanted).collect();
    edges.sort_by_key(|edge| Reverse((edge.denied, edge.served)));
    let fleet_name = fleet.as_ref().map(|fleet| fleet.name.as_str());
    let why = |edge: &CallEdge| {
        let (from, to) = (edge.from.node_id.to_string(), edge.to.node_id.to_string());
        explain::link(&from, &to, &edge.service, &[("fleet", fleet_name)])
    };
    let opened: Vec<_> = search.split_whitespace().map(tag_of).collect();
    let narrow = |text: &str| visit.link("q", text);
    let context = traffic::Context { opened: &opened, explain: &why, search: &narrow };
    let nothing =
        if map.edges.is_empty() { "No calls were made in this time." } else { "No call matches." };
    let body = html! {
        @if let Some(switcher) = &switcher { (switcher) }
        section.card #card-map aria-label="Map" {
            (filters(visit))
            @if map.truncated { (ui::callout(Tone::Warn, "There are too many edges, so some are left out", html! {})) }
            @if edges.is_empty() { (ui::empty(nothing, "")) } @else { (traffic::draw(&edges, &context)) }
        }
        @if !map.missing.is_empty() { (ui::card("Members without a summary", missing(visit, &map.missing))) }
        @if !edges.is_empty() { (ui::card("Edges", table(visit, &edges, &why))) }
    };
    let total =
        |part: fn(&CallEdge) -> u64| map.edges.iter().map(part).fold(0, u64::saturating_add);
    let summary = format!(
        "{} served and {} denied, according to {}.",
        count(total(|edge| edge.served), "call"),
        number(total(|edge| edge.denied)),
        count(map.answered, "agent"),
    );
    let of_fleet = fleet_name.map(|name| format!(" --fleet {name}")).unwrap_or_default();
    let window = visit.query.optional("window").map(|s| format!(" --window {}s", argument(s)));
    let command = format!("homing calls map{of_fleet}{}", window.unwrap_or_default());
    Ok(Screen::new("Who calls whom", &summary, body).source(&command, &path))
}

/// Returns whether every word of a lower-case search describes the service or one of the ends.
fn is_found(edge: &CallEdge, search: &str) -> bool {
    search.split_whitespace().all(|word| {
        let tag = tag_of(word);
        let describes =
            |end: &MapAgent| label(end).contains(word) || end.tags.iter().any(|t| t == tag);
        edge.service.contains(word) || describes(&edge.from) || describes(&edge.to)
    })
}

fn tag_of(word: &str) -> &str {
    word.strip_prefix("tag:").unwrap_or(word)
}

fn filters(visit: &Visit) -> Markup {
    html! { form.toolbar role="search" data-instant {
        (forms::field("Search", "q", visit.query.text("q"), "name, tag or service"))
        @for name in ["fleet", "window", "denied"] { (forms::hidden(name, visit.query.text(name))) }
        button.unscripted { "Search" }
        div.chips {
            (forms::chip(visit, "denied", "", html! { "All" }))
            (forms::chip(visit, "denied", "true", html! { "Denied" }))
        }
        div.chips { @for (value, words) in WINDOWS { (forms::chip(visit, "window", value, html! { (words) })) } }
    } }
}

fn table(visit: &Visit, edges: &[&CallEdge], why: &dyn Fn(&CallEdge) -> String) -> Markup {
    let end = |agent: &MapAgent| {
        let name = untrusted(&label(agent));
        html! {
            @if agent.node_id == visit.node_id() { span.name { (name) } }
            @else { a.name href={ "/agents/" (agent.node_id) } { (name) } }
            " " (ui::tags(&agent.tags))
        }
    };
    let rows = html! { @for edge in edges.iter().copied().skip(visit.offset("offset")).take(PAGE_ROWS) {
        tr { (ui::cells(&[
            &end(&edge.from),
            &end(&edge.to),
            &html! { span.service { (untrusted(&edge.service)) } },
            &number(edge.served),
            &html! {
                @if edge.denied > 0 { (ui::badge(Tone::Bad, &format!("{} denied", number(edge.denied)))) }
                @else { "0" }
            },
            &number(edge.failed),
            &words::bytes(edge.total_bytes),
            &html! {
                span { (untrusted(edge.rule.as_deref().unwrap_or(NONE))) }
                @if edge.denied > 0 { " " a.button href=(why(edge)) { "Explain" } }
            },
        ])) }
    } };
    let columns = ["Caller", "Host", "Service", "Served", "Denied", "Failed", "Size", "Denied by"];
    html! {
        div.long { (ui::table("Edges", &columns, rows, html! {})) }
        (ui::pager(visit, "offset", edges.len()))
    }
}

fn missing(visit: &Visit, missing: &[MissingSummary]) -> Markup {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for summary in missing {
        by_reason.entry(summary.reason.as_str()).or_default().push(label(&summary.agent));
    }
    for names in by_reason.values_mut() {
        names.sort();
    }
    html! {
        p { "Their calls are on the map only if the other side reported them." }
        ul.prose { @for (reason, names) in &by_reason { li {
            b { (cause(reason)) " (" (number(names.len())) "): " }
            (untrusted(&names[..names.len().min(NAMED_MAX)].join(", ")))
            @if names.len() > NAMED_MAX { ", …" }
        } } }
        @if by_reason.contains_key("denied") {
            p { "This rule in the " a href="/policy" { "policy" } " lets this agent ask them:" }
            pre { (format!("[[rule]]\nfrom = \"{}\"\nto = \"*\"\nservices = [\"console-calls\"]", visit.node_id())) }
        }
    }
}

fn cause(reason: &str) -> &'static str {
    match reason {
        "offline" => "Offline",
        "denied" => "Not allowed by the policy",
        "too_old" => "Running an older version",
        "not_asked" => "Not asked yet",
        _ => "No answer",
    }
}
