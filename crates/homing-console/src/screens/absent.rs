//! Lists the members that have been away for some days, before they are removed.
//!
//! The daemon decides who counts as away, as it does for `homing fleet remove --away`.

use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleets::Fleet;
use homing_api::words::count;
use homing_api::{ApiError, operations as op};
use maud::{Html, html};

use super::rosters::source;
use super::{confirmation, fleets};
use crate::actions::absence;
use crate::limits::REMOVALS_MAX;
use crate::ui::format::{time, time_or};
use crate::ui::state::State;
use crate::ui::{self, cells, forms};
use crate::visit::{Screen, Visit};

const PATH: &str = "/fleet/away";

/// Asks for the number of days, and leads to the list.
pub(super) fn form(fleet: &Fleet, days: &str) -> Html {
    html! { form.toolbar action=(PATH) {
        (forms::hidden("fleet", &fleet.id))
        (forms::field("Days away", "days", days, "30"))
        button { "Find absent members" }
    } }
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let (fleet, _) = fleets::choose(visit).await?.ok_or_else(super::missing)?;
    fleets::check_signer(visit, &fleet)?;
    let review = review(visit, &fleet).await.unwrap_or_else(|error| ui::problem(&error));
    let content = html! { (form(&fleet, visit.query.text("days"))) (review) };
    let body = html! { div.narrow { (ui::card("What will happen", content)) } };
    let summary = format!("Nothing changes in fleet {} until you confirm.", fleet.name);
    let days = absence(&visit.query).map_or(30, |(days, _)| days.get());
    let command = format!("homing fleet remove --away {days}d --fleet {}", fleet.name);
    let screen = Screen::new("Remove absent members", &summary, body).source(&command, "");
    Ok(Screen { live: false, ..screen })
}

async fn review(visit: &Visit, fleet: &Fleet) -> Result<Html, ApiError> {
    let (days, away_s) = absence(&visit.query)?;
    let plan = confirmation::preview(visit, fleet, "away_s", away_s).await?;
    if plan.removed.is_empty() {
        return Ok(ui::empty(&format!("No member has been away for {}.", count(days, "day")), ""));
    }

    let roster: FleetMembers = visit.fetch(&source(op::FLEET_MEMBERS, fleet)).await?;
    let find = |id| roster.members.iter().find(|member| member.node_id == id);
    let listed: Vec<_> = plan.removed.iter().copied().filter_map(find).take(REMOVALS_MAX).collect();
    let rest = plan.removed.len() - listed.len();

    let rows = html! { @for member in &listed { tr { (row(visit, member)) } } };
    let columns = ["Member", "State", "Tags", "Joined", "Last seen"];
    let next = source("/agents", fleet);
    let controls = html! { div.stack {
        // The form names the members, so that nobody is removed who was not shown.
        @for member in &listed { (forms::hidden("member", &member.node_id.to_string())) }
        p { "These members lose access to the fleet, and their keys cannot join again." }
        div.long { (ui::table("Absent members", &columns, rows, html! {})) }
        @if rest > 0 { p { "Repeat this afterwards for " (count(rest, "more member")) "." } }
        (confirmation::remarks(&plan))
        p.muted {
            "A member that returns before you confirm is skipped. "
            "To undo a removal: " (ui::code("homing fleet readmit"))
        }
        div.buttons {
            button.danger data-native { "Remove " (count(listed.len(), "member")) }
            a.button href=(next) { "Cancel" }
        }
    } };

    let days = days.to_string();
    let values = [("fleet", fleet.id.as_str()), ("days", days.as_str()), ("next", next.as_str())];
    Ok(forms::action(visit, PATH, &values, controls))
}

fn row(visit: &Visit, member: &FleetMember) -> Html {
    cells(&[
        &html! { span.name { (fleets::summary(member).label()) } },
        &State::of_member(visit, member),
        &ui::tags(&member.membership.tags),
        &time(member.membership.since),
        &time_or(member.last_seen, "not known"),
    ])
}
