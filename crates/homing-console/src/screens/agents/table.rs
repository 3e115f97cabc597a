//! One page of the table of agents; `table.js` scrolls through the pages.

use homing_api::documents::TrustEntry;
use homing_api::peers::Presence;
use homing_api::trust::TrustState;
use homing_api::{Stamp, words};
use maud::{Html, html};

use crate::limits::PAGE_ROWS;
use crate::screens::directory::{Directory, Row};
use crate::screens::{attestation, fleets};
use crate::ui::format::{NONE, time, time_or, untrusted};
use crate::ui::state::State;
use crate::ui::{self, Tone, peers};
use crate::visit::Visit;

/// Each column's heading and, if it is sortable, its sort key and direction.
const COLUMNS: [(&str, Option<(&str, &str)>); 7] = [
    ("Agent", Some(("name", "ascending"))),
    ("State", None),
    ("Access", None),
    ("Services", None),
    ("Path", Some(("rtt", "descending"))),
    ("Seen", Some(("seen", "descending"))),
    ("Actions", None),
];

pub(super) fn render(visit: &Visit, directory: &Directory, page: &[Row<'_>], total: usize) -> Html {
    if total == 0 {
        return html! { div.empty { p { "No agent matches." } a href="/agents" { "Clear the filters" } } };
    }
    let offset = visit.offset("offset");
    html! {
        div #agent-table .scroll tabindex="0" role="group" aria-label="Agents" data-keep
            data-total=(total) data-offset=(offset) data-page=(PAGE_ROWS) {
            table aria-label="Agents" aria-rowcount=(total.saturating_add(1)) {
                thead { tr aria-rowindex="1" { @for (label, order) in COLUMNS {
                    @let active = order.filter(|(key, _)| visit.query.text("sort") == *key);
                    th scope="col" aria-sort=[active.map(|(_, direction)| direction)] {
                        @if let Some((key, _)) = order { a href=(visit.link("sort", key)) { (label) } }
                        @else { (label) }
                    }
                } } }
                tbody { @for (index, row) in page.iter().enumerate() {
                    tr id={ "agent-" (row.agent.peer.node_id) } aria-rowindex=(offset + index + 2) {
                        (cells(visit, row, directory.grants.get(&row.agent.peer.node_id)))
                    }
                } }
            }
        }
        div.unscripted { (ui::pager(visit, "offset", total)) }
    }
}

fn cells(visit: &Visit, row: &Row<'_>, grant: Option<&TrustEntry>) -> Html {
    let agent = &row.agent;
    let is_self = agent.peer.node_id == visit.node_id();

    let ends = row.memberships.iter().filter_map(|(_, member)| fleets::expiry(member));
    let end = ends.chain(grant.and_then(|entry| entry.trust.expires)).min();
    let verb = if end > Some(Stamp::now()) { "expires " } else { "expired " };

    // A failed attestation is already shown as the row's state.
    let verdict = visit.attestation.verdict_on(agent.peer.node_id);
    let verdict = if row.state == State::FailedAttestation { None } else { verdict };

    let services: Vec<_> = agent.services.iter().map(|service| service.as_str()).collect();
    html! {
        td title=(agent.peer.address) {
            p { @if is_self { span.name { (agent.peer.label()) } } @else { (peers::link(&agent.peer)) } }
            p.muted {
                @if let Some(software) = &agent.software { (untrusted(words::version(software))) " " }
                @if agent.outdated { span.tag.warn { "old" } }
                @if let Some(verdict) = verdict { (attestation::verdict(verdict)) }
            }
        }
        td { p { (row.state) } @if let Some(end) = end { p.muted { (verb) (time(end)) } } }
        td { (access(visit, row, grant)) }
        td title=(services.join(", ")) { @for service in &services { span.service { (service) } " " } }
        td {
            @if is_self { span.muted { "this agent" } }
            @else if agent.online { (peers::presence(Presence::of(agent.path.as_ref(), true, agent.trust))) }
            @else { (NONE) }
            @if let Some(ms) = agent.rtt_ms { p { (words::millis(ms)) } }
        }
        td { @if agent.online { "now" } @else { (time_or(agent.last_seen, NONE)) } }
        td { @if visit.is_admin() { div.buttons { (actions(visit, row)) } } }
    }
}

/// Says in at most two lines why the agent has access. Its own screen has the details.
fn access(visit: &Visit, Row { agent, .. }: &Row<'_>, grant: Option<&TrustEntry>) -> Html {
    let grant = grant.filter(|it| it.trust.state != TrustState::None && !it.trust.is_by_fleet());
    let peer = grant.filter(|_| agent.fleets.is_empty() && agent.trust == TrustState::Mutual);
    html! {
        @if peer.is_none() { p title=(agent.tags.join(", ")) {
            @for fleet in &agent.fleets { a href=(visit.link("fleet", fleet.as_str())) { (fleet) } " " }
            @for tag in &agent.tags { a.tag href=(visit.link("tag", tag)) { (untrusted(tag)) } " " }
        } }
        @if let Some(entry) = grant { p {
            @for text in entry.standing.warnings() { span title=(text) { (ui::badge(Tone::Warn, "Warning")) } " " }
            @if agent.trust == TrustState::Mutual { "It may use " (peers::may_use_here(entry)) }
            @else { span.muted { "trust: " (words::trust_state(agent.trust)) } }
        } }
        @if let Some(entry) = peer { p { "We may use " (peers::may_use_there(entry)) } }
    }
}

fn actions(visit: &Visit, Row { agent, memberships, .. }: &Row<'_>) -> Html {
    let (id, label) = (agent.peer.node_id.to_string(), agent.peer.label());
    let signed: Vec<_> = memberships.iter().filter(|(fleet, _)| fleet.can_sign).collect();
    let is_peer = memberships.is_empty() && agent.peer.node_id != visit.node_id();
    html! {
        @if let [(fleet, member)] = signed[..] {
            @if fleets::check_signer(visit, fleet).is_ok() && !member.has_dropped_out() {
                @for verb in ["Rename", "Retag"] { (fleets::change_link(fleet, verb, &id, &label)) }
            }
            @if !member.is_self { (fleets::change_link(fleet, "Remove", &id, &label)) }
        } @else if is_peer && agent.trust == TrustState::Mutual {
            a.button href={ "/agents/" (id) "#card-access" } { "Change access" span.unseen { " of " (label) } "…" }
        } @else if !signed.is_empty() { span.muted { "choose one of its fleets" } }
    }
}
