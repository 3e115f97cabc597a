//! The overview: who is online, which services work, and what needs a decision.

mod changes;
mod denied;
mod ending;
mod failing;
mod members;

use homing_api::agent::{HealthItem, Severity};
use homing_api::words::{count_as, number};
use homing_api::{ApiError, operations as op};
use maud::{Html, html};

use super::directory::{self, Directory};
use super::services::Offers;
use super::{requests, rosters};
use crate::ui::state::State;
use crate::ui::{self, Tone, card};
use crate::visit::{Screen, Visit};

/// The rows of each of the overview's tables.
const ROWS: usize = 8;

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let directory = Directory::load(visit).await?;
    let (rosters, agents) = (&directory.rosters, directory.rows(visit, None));
    let has_fleet = rosters.iter().any(rosters::Roster::is_current);
    let offers = Offers::load(visit).await;
    let changes = changes::load(visit, rosters).await?;
    let denied = denied::Denied::load(visit, rosters).await;
    let ending = ending::load(visit, &directory).await;

    let failures = failing::list(visit, &offers);
    let (notes, warnings): (Vec<_>, Vec<_>) =
        visit.info.health.iter().partition(|item| item.severity == Severity::Info);
    let problems = warnings.len() + failures.len();
    let (online, all) = directory::online(&agents);
    let services = offers.states(visit);
    let working = services.iter().filter(|state| **state != State::Down).count();
    let link = |path: &str, text: &str| html! { a href=(path) { (text) } };
    // Members need no approval, so a stranger's request must not push the fleet off the screen.
    let waiting = requests::render(visit);
    let body = html! {
        div #health .stack { @for item in &warnings { (health(item)) } }
        (ui::tiles(&[
            ("Agents online", &ui::format::share(online, all), &link("/agents", "show the agents")),
            ("Services up", &ui::format::share(working, services.len()), &link("/services", "show the services")),
            ("Denied calls", &denied.count(), &link("/map?only=denied", &denied.scope())),
            ("Ending soon", &number(ending.len()), &"within seven days"),
        ]))
        @if !failures.is_empty() { (card("Failing", failing::table(&failures))) }
        @if !has_fleet { (waiting) }
        div #activity .columns {
            div.stack {
                @for roster in rosters { (members::fleet(visit, &directory, roster)) }
                (members::peers(visit, &agents, has_fleet))
                (card("Recent changes", changes::table(&changes)))
            }
            div.stack {
                (card("Services", offers.summary(visit, ROWS)))
                (denied.card(visit))
                (card("Ending soon", ending::table(&ending)))
            }
        }
        @if has_fleet { (waiting) }
        div #notes .stack { @for item in &notes { (health(item)) } }
    };
    let headline = if visit.info.online {
        directory::summary(&agents, "agent")
    } else {
        format!("{} is not reachable.", visit.label())
    };
    let summary = format!("{headline} {}", attention(visit, problems));
    let screen = Screen::new("Overview", &summary, body).source("homing status", op::STATUS);
    let screen = rosters::with_sources(screen, rosters);
    Ok(screen.source("homing pending", op::PENDING).source("homing events", op::HISTORY))
}

fn attention(visit: &Visit, problems: usize) -> String {
    let problems = match problems {
        0 => "No problems are known".to_owned(),
        n => count_as(n, "problem needs attention", "problems need attention"),
    };
    match visit.pending.len() {
        0 => format!("{problems}."),
        n => {
            let requests = count_as(n, "request is", "requests are");
            format!("{problems}. {requests} waiting for approval.")
        }
    }
}

fn health(item: &HealthItem) -> Html {
    let (tone, word) = match item.severity {
        Severity::Info => (Tone::Info, "Note"),
        Severity::Warning => (Tone::Warn, "Warning"),
        Severity::Error => (Tone::Bad, "Error"),
    };
    ui::callout(tone, &format!("{word}: {}", item.title), html! { p { (ui::hint(&item.text)) } })
}

/// Says how many rows a table has left out.
fn rest(total: usize) -> Html {
    html! { @if total > ROWS { p.muted { "and " (number(total - ROWS)) " more" } } }
}
