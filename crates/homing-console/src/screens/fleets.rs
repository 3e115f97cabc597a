//! What all screens about one fleet share.

use homing_api::client::with_query;
use homing_api::documents::FleetMember;
use homing_api::fleets::{Fleet, FleetList};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, Stamp, operations as op};
use homing_types::fleet::limits::NEVER;
use maud::{Html, html};

use super::rosters::source;
use crate::backend::local_only;
use crate::ui::format::capitalize;
use crate::ui::{self, Tone};
use crate::visit::{Screen, Visit};

/// Finds the fleet that the parameter `fleet` names, or else the first, with links to the others.
pub(super) async fn choose(visit: &Visit) -> Result<Option<(Fleet, Html)>, ApiError> {
    let fleets = visit.fetch::<FleetList>(op::FLEETS).await?.fleets;
    let chosen = match visit.query.optional("fleet") {
        Some(wanted) => Some(find(&fleets, wanted)?),
        None => fleets.first(),
    };
    Ok(chosen.map(|chosen| {
        let links = html! { @if fleets.len() > 1 { nav.inline aria-label="Fleets" { @for fleet in &fleets {
            @let current = (fleet.id == chosen.id).then_some("true");
            a.chip href=(source(&visit.path, fleet)) aria-current=[current] { (fleet.name) }
        } } } };
        (chosen.clone(), links)
    }))
}

pub(super) fn is_named(fleet: &Fleet, wanted: &str) -> bool {
    fleet.id == wanted || fleet.name.as_str() == wanted
}

pub(super) fn find<'f>(fleets: &'f [Fleet], wanted: &str) -> Result<&'f Fleet, ApiError> {
    fleets.iter().find(|fleet| is_named(fleet, wanted)).ok_or_else(|| {
        ApiError::new(Code::NotFound, format!("this agent knows no fleet {wanted:.64}"))
            .hint("homing fleet list")
    })
}

pub(super) fn without_fleet(title: &str) -> Screen {
    let text = "Fleet members trust each other without approvals, under one signed policy.";
    let body = ui::card("No fleet yet", ui::empty(text, "homing fleet create NAME"));
    Screen::new(title, "This agent is not in a fleet.", body)
        .source("homing fleet list", op::FLEETS)
}

/// Fails with the reason why this user cannot sign for the fleet.
pub(super) fn check_signer(visit: &Visit, fleet: &Fleet) -> Result<(), ApiError> {
    if !fleet.can_sign {
        let message = format!("this agent has no signing key for fleet {}", fleet.name);
        return Err(ApiError::new(Code::PermissionDenied, message)
            .why("changes are made where the fleet's key or a delegate key is")
            .hint("to create a key for this machine, run there: homing fleet delegate NAME"));
    }
    if !visit.session.backend.is_local() {
        return Err(local_only());
    }
    crate::routes::check_admin(&visit.session)
}

/// Shows the controls, or in their place why this user has none.
pub(super) fn for_signer(visit: &Visit, fleet: &Fleet, verb: &str, controls: Html) -> Html {
    let Err(error) = check_signer(visit, fleet) else { return controls };
    let details = html! {
        @if let Some(why) = &error.why { p { (capitalize(why)) "." } }
        @if let Some(hint) = &error.hint { p { (ui::hint(hint)) } }
    };
    ui::callout(Tone::Quiet, &format!("You cannot {verb} here: {}", error.message), details)
}

pub(super) fn summary(member: &FleetMember) -> PeerSummary {
    let FleetMember { node_id, address, membership, .. } = member;
    PeerSummary { name: membership.name.clone(), address: *address, node_id: *node_id }
}

/// Returns when a membership expires, unless it lasts until the member is removed.
pub(super) fn expiry(member: &FleetMember) -> Option<Stamp> {
    let end = member.membership.renewable_until;
    (member.confirmed != Some(true) && end.0 < NEVER).then_some(end)
}

/// Links to the screen that confirms a change to the member or invitation `id`.
pub(super) fn change_link(fleet: &Fleet, verb: &str, id: &str, object: &str) -> Html {
    let query = [("fleet", Some(fleet.id.as_str())), ("id", Some(id))];
    let target = with_query(&format!("/fleet/{}", verb.to_lowercase()), &query);
    html! { a.button href=(target) aria-label={ (verb) " " (object) } { (verb) "…" } }
}
