//! The list of agents, with the requests and invitations that add to it.

mod table;

use std::cmp::Reverse;

use homing_api::client::with_query;
use homing_api::directory::{AgentList, KnownAgent};
use homing_api::documents::Status;
use homing_api::peers::PathKind;
use homing_api::words::{count, number};
use homing_api::{ApiError, Code, operations as op};
use maud::{Html, html};

use super::directory::{self, Directory, Row};
use super::{fleets, invitations, requests, rosters};
use crate::limits::PAGE_ROWS;
use crate::ui::forms;
use crate::ui::state::State;
use crate::visit::{Screen, Visit};

/// A filter's label, its spellings in a URL, and the rows that it keeps.
type Filter = (&'static str, &'static [&'static str], fn(&Row<'_>) -> bool);

const FILTERS: [Filter; 7] = [
    ("All", &["", "all"], |_| true),
    ("Online", &["online"], |row| row.online() == Some(true)),
    ("Offline", &["offline", "away"], |row| row.online() == Some(false)),
    ("Expired", &["expired", "dropped"], |row| row.online().is_none()),
    ("Direct", &["direct"], |row| has_path(row, PathKind::Direct)),
    ("Relayed", &["relayed"], |row| has_path(row, PathKind::Relay)),
    ("Outdated", &["outdated"], |row| row.agent.outdated),
];
/// The filter for agents without access. There can be any number, so the daemon pages them.
const OTHERS: &str = "untrusted";

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let directory = Directory::load(visit).await?;
    let wanted = visit.query.optional("fleet");
    let mut rows = directory.rows(visit, wanted);
    // The summary counts all rows, so it comes before the search.
    let summary = directory::summary(&rows, if wanted.is_some() { "member" } else { "agent" });
    rows.retain(|row| is_found(visit, row));

    // A name that is half typed selects no fleet, and must not replace the form with an error.
    let (fleet, switcher) = fleets::choose(visit).await.ok().flatten().unzip();
    let name = wanted.map(|text| fleet.as_ref().map_or(text, |fleet| fleet.name.as_str()));

    // There can be any number of agents without access, so the daemon searches and pages them.
    // Failing to list them matters only if they were asked for.
    let mut query =
        ["q", "tag", "sort", "offset"].map(|key| (key, visit.query.optional(key))).to_vec();
    query.extend([("fleet", name), ("filter", Some(OTHERS))]);
    let others = visit.fetch::<AgentList>(&with_query(op::AGENTS, &query)).await;
    let filters = filters(visit, name, &rows, others.as_ref().map_or(0, |list| list.total));
    let (total, page) = match visit.query.text("filter") {
        OTHERS => page_of_others(visit, others?).await?,
        filter => page(visit, rows, filter)?,
    };

    let roster =
        fleet.and_then(|fleet| directory.rosters.iter().find(|roster| roster.fleet.id == fleet.id));
    let invitations = invitations::render(visit, roster, switcher.unwrap_or_default()).await;

    let waiting = visit.pending.len();
    let body = html! {
        p.buttons {
            a.button href="#card-invitations" { "Add an agent" }
            @if waiting > 0 { a.button href="#card-waiting-for-approval" { "Review " (count(waiting, "request")) } }
        }
        section.card aria-label="Agent list" {
            (filters)
            (table::render(visit, &directory, &page, total))
            @for roster in &directory.rosters { (roster.caveats()) }
        }
        (requests::render(visit))
        (invitations)
    };

    let screen = Screen::new("Agents", &summary, body).source("homing status", op::STATUS);
    Ok(rosters::with_sources(screen, &directory.rosters)
        .source("homing trust list", op::TRUST)
        .source("homing pending", op::PENDING)
        .source("homing attest status", op::ATTESTATION))
}

fn has_path(row: &Row<'_>, kind: PathKind) -> bool {
    row.agent.path.as_ref().is_some_and(|path| path.kind == kind)
}

/// Returns whether the agent has the wanted tag, and every word of the search describes it.
fn is_found(visit: &Visit, Row { agent, alias, memberships, .. }: &Row<'_>) -> bool {
    let has_tag = |tag: &str| agent.tags.iter().any(|it| it == tag.trim_start_matches("tag:"));
    let describes = |word: &str| {
        let invitations = memberships.iter().filter_map(|(_, it)| it.membership.invitation.clone());
        let mut ids =
            invitations.chain([agent.peer.node_id.to_string(), agent.peer.address.to_string()]);
        let mut names = agent.peer.name.iter().chain(alias).chain(&agent.fleets);
        has_tag(word)
            || names.any(|name| name.as_str().contains(word))
            || agent.services.iter().any(|service| service.as_str().contains(word))
            || agent.tags.iter().any(|tag| tag.to_lowercase().contains(word))
            // Short words such as `db` would match many IDs by chance.
            || (word.len() >= 6 && ids.any(|id| id.starts_with(word)))
    };
    let search = visit.query.text("q").to_lowercase();
    search.split_whitespace().all(describes) && visit.query.optional("tag").is_none_or(has_tag)
}

/// Returns how many rows pass the filter, and the wanted page of them.
fn page<'d>(
    visit: &Visit,
    mut rows: Vec<Row<'d>>,
    filter: &str,
) -> Result<(usize, Vec<Row<'d>>), ApiError> {
    let Some((.., passes)) = FILTERS.into_iter().find(|it| it.1.contains(&filter)) else {
        let names = "all, online, offline, expired, direct, relayed, outdated or untrusted";
        return Err(ApiError::new(Code::Usage, format!("the filter must be {names}")));
    };
    rows.retain(passes);
    rows.sort_by_cached_key(|row| (row.agent.peer.name.is_none(), row.agent.peer.label()));
    match visit.query.text("sort") {
        "" | "name" => {}
        "rtt" => rows.sort_by_key(|row| Reverse(row.agent.rtt_ms.map(|ms| (ms * 1_000.0) as u64))),
        "seen" => rows.sort_by_key(|row| Reverse((row.agent.online, row.agent.last_seen))),
        _ => return Err(ApiError::new(Code::Usage, "the sort order must be name, rtt or seen")),
    }
    Ok((rows.len(), rows.into_iter().skip(visit.offset("offset")).take(PAGE_ROWS).collect()))
}

async fn page_of_others(
    visit: &Visit,
    list: AgentList,
) -> Result<(usize, Vec<Row<'static>>), ApiError> {
    // Only a peer's status says whether it is a relay.
    let peers = visit.fetch::<Status>(op::STATUS).await?.peers;
    let row = |agent: KnownAgent| {
        let relay =
            peers.iter().find(|it| it.relay.is_some() && it.peer.node_id == agent.peer.node_id);
        let state =
            relay.map_or(State::of_agent(visit, &agent), |it| State::of_peer(visit, it, None));
        Row { agent, state, alias: None, memberships: Vec::new() }
    };
    Ok((list.total, list.agents.into_iter().map(row).collect()))
}

fn filters(visit: &Visit, fleet: Option<&str>, rows: &[Row<'_>], others: usize) -> Html {
    let current = visit.query.text("filter");
    let chip = |label: &str, names: &[&str], total: usize| {
        let name = if names.contains(&current) { current } else { names[0] };
        html! { @if total > 0 || name == current || name.is_empty() {
            (forms::chip(visit, "filter", name, html! { (label) " " b { (number(total)) } }))
        } }
    };
    html! { form.toolbar role="search" data-instant {
        (forms::field("Search", "q", visit.query.text("q"), "name or service"))
        (forms::field("Fleet", "fleet", fleet.unwrap_or_default(), "any"))
        (forms::field("Tag", "tag", visit.query.text("tag"), "any"))
        @for name in ["filter", "sort"] { (forms::hidden(name, visit.query.text(name))) }
        button.unscripted { "Search" }
        div.chips {
            @for (label, names, passes) in FILTERS {
                (chip(label, names, rows.iter().filter(|row| passes(row)).count()))
            }
            (chip("Relays and strangers", &[OTHERS], others))
        }
    } }
}
