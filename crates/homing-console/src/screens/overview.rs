//! The overview: problems, pending requests, upcoming expiries and recent changes.

use std::time::Duration;

use homing_api::agent::{HealthItem, Severity};
use homing_api::directory::{AgentList, History};
use homing_api::references::{ReferenceList, ReferenceState};
use homing_api::trust::{TrustList, TrustState};
use homing_api::words::{count_as, number};
use homing_api::{ApiError, Stamp, operations as op};
use maud::{Markup, html};

use super::{references, requests};
use crate::drawings::map;
use crate::limits::PAGE_ROWS;
use crate::ui::format;
use crate::ui::{self, Tone, card, cells, empty, peers};
use crate::visit::{Screen, Visit};

const SOON: Duration = Duration::from_secs(7 * 86_400);

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let list: AgentList = visit.fetch(op::AGENTS).await?;
    let mut events = visit.fetch::<History>(op::HISTORY).await?.events;
    events.retain(|event| event.kind != "peer_connected");
    let expiring = expiring(visit).await?;
    let link = |filter: &str, text: &str| html! { a href={ "/agents" (filter) } { (text) } };
    let body = html! {
        div #health .stack { @for item in &visit.info.health { (health(item)) } }
        (ui::tiles(&[
            ("Agents", &number(list.counts.all), &link("", "known to this node")),
            ("Direct", &number(list.counts.direct), &link("?filter=direct", "peer to peer")),
            ("Relayed", &number(list.counts.relayed), &link("?filter=relayed", "through a relay")),
            ("Offline", &number(list.counts.away), &link("?filter=away", "trusted, not reachable")),
        ]))
        @if !visit.pending.is_empty() { (requests::render(visit)) }
        div #activity .columns {
            (card("Paths", html! { @if list.agents.is_empty() {
                (empty(
                    "No other agents yet. Start one with this agent's ticket as its --peer.", "homing info --ticket"
                ))
            } @else {
                (map::draw(&visit.label(), &list.agents))
                p { (link("?sort=rtt", "Show as a table")) }
            } }))
            div.stack { (card("Expiring soon", expiring)) (card("Recent changes", peers::events(&events, 7))) }
        }
    };
    Ok(Screen::new("Overview", &summary(visit), body)
        .source("homing status", op::STATUS)
        .source("homing pending", op::PENDING)
        .source("homing events", op::HISTORY))
}

fn summary(visit: &Visit) -> String {
    let health = match visit.info.health.iter().filter(|i| i.severity != Severity::Info).count() {
        0 if visit.info.online => format!("{} is online and healthy", visit.label()),
        0 => format!("{} is not reachable yet", visit.label()),
        n => count_as(n, "problem needs attention", "problems need attention"),
    };
    match visit.pending.len() {
        0 => format!("{health}. No requests are waiting."),
        n => {
            format!("{health}. {} waiting for approval.", count_as(n, "request is", "requests are"))
        }
    }
}

fn health(item: &HealthItem) -> Markup {
    let (tone, word) = match item.severity {
        Severity::Info => (Tone::Info, "Note"),
        Severity::Warning => (Tone::Warn, "Warning"),
        Severity::Error => (Tone::Bad, "Error"),
    };
    ui::callout(tone, &format!("{word}: {}", item.title), html! { p { (ui::hint(&item.text)) } })
}

/// Lists what will lapse without a decision. Healthy references renew themselves.
async fn expiring(visit: &Visit) -> Result<Markup, ApiError> {
    let mut items: Vec<(Stamp, &str, Markup)> = Vec::new();
    for entry in visit.fetch::<TrustList>(op::TRUST).await?.entries {
        let end = entry.trust.expires.filter(|_| entry.trust.state == TrustState::Mutual);
        items.extend(end.map(|end| (end, "Trust", peers::link(&entry.peer))));
    }
    for reference in visit.fetch::<ReferenceList>(op::REFERENCES).await?.references {
        if matches!(reference.state, ReferenceState::Expiring | ReferenceState::Expired) {
            let end = Stamp::now().0.after(Duration::from_secs(reference.remaining_s));
            items.push((Stamp(end), "Reference", references::link(&reference)));
        }
    }
    items.retain(|(end, ..)| end.0 < Stamp::now().0.after(SOON));
    items.sort_by_key(|(end, ..)| *end);
    let rows = html! { @for (end, kind, name) in items.iter().take(PAGE_ROWS) {
        tr { (cells(&[name, kind, &format::time(*end)])) }
    } };
    let otherwise = empty("No grant or reference will lapse in the next seven days.", "");
    Ok(ui::table("Expiring soon", &["Name", "Kind", "Expires"], rows, otherwise))
}
