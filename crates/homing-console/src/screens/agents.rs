//! The table of all known agents. The server renders one page; `table.js` scrolls through them.

use homing_api::client::with_query;
use homing_api::directory::{AgentCounts, AgentList, KnownAgent};
use homing_api::peers::Presence;
use homing_api::trust::TrustState;
use homing_api::words::{self, count, number};
use homing_api::{ApiError, operations as op};
use maud::{Markup, html};

use crate::limits::PAGE_ROWS;
use crate::ui::format::{self, NONE};
use crate::ui::{self, Tone, forms, peers};
use crate::visit::{Screen, Visit};

/// Each column's heading and, if it is sortable, its sort key and direction.
const COLUMNS: [(&str, Option<(&str, &str)>); 8] = [
    ("Agent", Some(("name", "ascending"))),
    ("Path", None),
    ("Trust", None),
    ("Round trip", Some(("rtt", "descending"))),
    ("Address", None),
    ("Services and tags", None),
    ("Version", None),
    ("Seen", Some(("seen", "descending"))),
];

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let query = ["q", "filter", "sort", "offset"].map(|name| (name, visit.query.optional(name)));
    let path = with_query(op::AGENTS, &query);
    let list: AgentList = visit.fetch(&path).await?;
    let body = html! { section.card aria-label="Agent list" {
        (filters(visit, &list.counts))
        @if list.total > 0 {
            (table(visit, &list))
            div.unscripted { (ui::pager(visit, "offset", list.total)) }
        } @else if path == op::AGENTS {
            (ui::empty(
                "No other agents are known yet. Join a network through a relay or a peer.", "homing up --peer TICKET"
            ))
        } @else {
            div.empty { p { "No agent matches." } a href="/agents" { "Clear the filters" } }
        }
    } };
    let AgentCounts { all, relayed, away, untrusted, outdated, .. } = list.counts;
    let [relayed, away, untrusted, outdated] = [relayed, away, untrusted, outdated].map(number);
    let all = count(all, "agent");
    let summary = format!(
        "{all}: {relayed} relayed, {away} offline, {untrusted} untrusted, {outdated} outdated."
    );
    Ok(Screen::new("Agents", &summary, body)
        .source("homing status", op::STATUS)
        .source(&format!("homing api GET {}", format::argument(&path)), &path))
}

fn filters(visit: &Visit, counts: &AgentCounts) -> Markup {
    let chips = [
        ("", "All", counts.all),
        ("direct", "Direct", counts.direct),
        ("relayed", "Relayed", counts.relayed),
        ("away", "Offline", counts.away),
        ("untrusted", "Untrusted", counts.untrusted),
        ("outdated", "Outdated", counts.outdated),
    ];
    html! { form.toolbar role="search" data-instant {
        (forms::field("Search", "q", visit.query.text("q"), "name, address, service or tag"))
        @for name in ["filter", "sort"] { (forms::hidden(name, visit.query.text(name))) }
        button.unscripted { "Search" }
        div.chips { @for (filter, label, count) in chips {
            (forms::chip(visit, "filter", filter, html! { (label) " " b { (number(count)) } }))
        } }
    } }
}

fn table(visit: &Visit, list: &AgentList) -> Markup {
    let offset = visit.offset("offset");
    html! { div #agent-table .scroll tabindex="0" role="group" aria-label="Agents" data-keep
        data-total=(list.total) data-offset=(offset) data-page=(PAGE_ROWS) {
        table aria-label="Agents" aria-rowcount=(list.total.saturating_add(1)) {
            thead { tr aria-rowindex="1" { @for (label, order) in COLUMNS {
                @let active = order.filter(|(key, _)| visit.query.text("sort") == *key);
                th scope="col" aria-sort=[active.map(|(_, direction)| direction)] {
                    @if let Some((key, _)) = order { a href=(visit.link("sort", key)) { (label) } } @else { (label) }
                }
            } } }
            tbody { @for (index, agent) in list.agents.iter().enumerate() {
                tr aria-rowindex=(offset + index + 2) { (row(agent)) }
            } }
        }
    } }
}

fn row(agent: &KnownAgent) -> Markup {
    let trust = match agent.fleets.first() {
        Some(fleet) if agent.trust == TrustState::Mutual => ui::badge(Tone::Info, fleet.as_str()),
        _ => peers::trust(agent.trust),
    };
    let version = agent.software.as_deref().map_or(NONE, words::version);
    let labels: Vec<_> =
        agent.services.iter().map(ToString::to_string).chain(agent.tags.clone()).collect();
    ui::cells(&[
        &peers::link(&agent.peer),
        &peers::presence(Presence::of(agent.path.as_ref(), agent.online, agent.trust)),
        &trust,
        &format::millis(agent.rtt_ms),
        &ui::identifier(&agent.peer.address.to_string()),
        &ui::tags(&labels),
        &html! { @if agent.outdated { span.tag.warn { "old" } " " } (format::untrusted(version)) },
        &format::time_or(agent.last_seen, NONE),
    ])
}
