//! The table of all known agents. The server renders one page; `table.js` scrolls through them.

use homing_api::client::with_query;
use homing_api::directory::{AgentCounts, AgentList, KnownAgent};
use homing_api::peers::Presence;
use homing_api::words::{self, count, number};
use homing_api::{ApiError, Code, operations as op};
use maud::{Markup, html};

use crate::limits::PAGE_ROWS;
use crate::ui::format::{self, NONE};
use crate::ui::state::State;
use crate::ui::{self, forms, peers};
use crate::visit::{Screen, Visit};

/// Each column's heading and, if it is sortable, its sort key and direction.
const COLUMNS: [(&str, Option<(&str, &str)>); 8] = [
    ("Agent", Some(("name", "ascending"))),
    ("State", None),
    ("Path", Some(("rtt", "descending"))),
    ("Fleet", None),
    ("Tags", None),
    ("Services", None),
    ("Version", None),
    ("Seen", Some(("seen", "descending"))),
];

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let query = ["q", "filter", "fleet", "tag", "sort", "offset"]
        .map(|name| (name, visit.query.optional(name)));
    let path = with_query(op::AGENTS, &query);
    let list: AgentList = visit.fetch(&path).await.map_err(|error| too_old(visit, error))?;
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
    Ok(Screen::new("Agents", &summary(&list.counts), body)
        .source("homing status", op::STATUS)
        .source(&format!("homing api GET {}", format::argument(&path)), &path))
}

/// Explains why an older peer refuses a filter.
fn too_old(visit: &Visit, error: ApiError) -> ApiError {
    if visit.session.backend.remote.is_none() || error.code != Code::Usage {
        return error;
    }
    error.hint("older agents cannot filter by fleet, tag or `online`; use the search")
}

fn online(counts: &AgentCounts) -> usize {
    counts.all.saturating_sub(counts.untrusted).saturating_sub(counts.away)
}

fn summary(counts: &AgentCounts) -> String {
    let trusted = match counts.all.saturating_sub(counts.untrusted) {
        0 => "No trusted agents.".to_owned(),
        all => format!("{} of {} online.", number(online(counts)), count(all, "other agent")),
    };
    match counts.untrusted {
        0 => trusted,
        n => format!("{trusted} Not counted: {} untrusted, such as relays.", number(n)),
    }
}

fn filters(visit: &Visit, counts: &AgentCounts) -> Markup {
    let chips = [
        ("", "All", counts.all),
        ("online", State::Online.word(), online(counts)),
        ("away", State::Offline.word(), counts.away),
        ("untrusted", State::Untrusted.word(), counts.untrusted),
        ("relayed", "Relayed", counts.relayed),
        ("outdated", "Outdated", counts.outdated),
    ];
    html! { form.toolbar role="search" data-instant {
        (forms::field("Search", "q", visit.query.text("q"), "name or service"))
        (forms::field("Fleet", "fleet", visit.query.text("fleet"), "any"))
        (forms::field("Tag", "tag", visit.query.text("tag"), "any"))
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
                tr aria-rowindex=(offset + index + 2) { (row(visit, agent)) }
            } }
        }
    } }
}

fn row(visit: &Visit, agent: &KnownAgent) -> Markup {
    let version = agent.software.as_deref().map_or(NONE, words::version);
    let presence = Presence::of(agent.path.as_ref(), agent.online, agent.trust);
    let services: Vec<_> = agent.services.iter().map(|service| service.as_str()).collect();
    let fleets: Vec<_> = agent.fleets.iter().map(|fleet| fleet.as_str()).collect();
    html! {
        td title=(agent.peer.address) { (peers::link(&agent.peer)) }
        td { (State::of_agent(visit, agent)) }
        td {
            @if agent.online { (peers::presence(presence)) } @else { (NONE) }
            @if let Some(ms) = agent.rtt_ms { " " (words::millis(ms)) }
        }
        td title=(fleets.join(", ")) {
            @for fleet in &fleets { a href=(visit.link("fleet", fleet)) { (fleet) } " " }
        }
        td title=(agent.tags.join(", ")) {
            @for tag in &agent.tags { a.tag href=(visit.link("tag", tag)) { (format::untrusted(tag)) } " " }
        }
        td title=(services.join(", ")) { @for service in &services { span.service { (service) } " " } }
        td { (format::untrusted(version)) @if agent.outdated { " " span.tag.warn { "old" } } }
        td { (format::time_or(agent.last_seen, NONE)) }
    }
}
