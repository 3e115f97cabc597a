//! The screens that say what a change to a fleet will do, before it is signed.

use homing_api::documents::{FleetDetails, FleetMember, FleetMembers, InvitationStatus};
use homing_api::fleet_preview::FleetPreview;
use homing_api::fleets::{Fleet, FleetChange};
use homing_api::words::count;
use homing_api::{ApiError, Code, Plan, operations as op};
use maud::{Html, html};
use serde_json::{Value, json};

use super::rosters::source;
use super::{assignment, fleets, invitations};
use crate::actions::plan;
use crate::backend::parse;
use crate::routes::check_admin;
use crate::ui::format::{argument, time};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

/// The number of affected members that a confirmation names.
const NAMED_MAX: usize = 50;

pub(super) async fn render(visit: &Visit, verb: &str) -> Result<Screen, ApiError> {
    let (fleet, _) = fleets::choose(visit).await?.ok_or_else(super::missing)?;

    // `console-admin` covers removals, and no other signature.
    if verb == "remove" && fleet.can_sign {
        check_admin(&visit.session)?;
    } else {
        fleets::check_signer(visit, &fleet)?;
    }

    let id = visit.query.text("id");
    let (label, effects) = match verb {
        "rename" => assigning(visit, &fleet, id, assignment::renaming).await?,
        "retag" => assigning(visit, &fleet, id, assignment::retagging).await?,
        "remove" => removal(visit, &fleet, id).await?,
        "revoke" => revocation(visit, &fleet, id).await?,
        "close" => closure(&invitation(visit, &fleet, id).await?),
        _ => extension(&invitation(visit, &fleet, id).await?),
    };

    let (title, next) =
        (format!("{} {label}", ui::format::capitalize(verb)), source("/agents", &fleet));
    let values = [
        ("fleet", fleet.id.as_str()),
        ("id", id),
        ("name", label.as_str()),
        ("next", next.as_str()),
    ];
    let is_reversible = matches!(verb, "extend" | "rename" | "retag");
    let controls = html! { div.stack {
        (effects)
        div.buttons {
            button class=(if is_reversible { "primary" } else { "danger" }) data-native { (title) }
            a.button href=(next) { "Cancel" }
        }
    } };
    let form = forms::action(visit, &format!("/fleet/{verb}"), &values, controls);

    let summary = format!("Nothing changes in fleet {} until you confirm.", fleet.name);
    let body = html! { div.narrow { (ui::card("What will happen", form)) } };

    let operand = match verb {
        "rename" => " NAME",
        "retag" => " TAG",
        _ => "",
    };
    let command = format!("homing fleet {verb} {}{operand} --fleet {}", argument(id), fleet.name);

    Ok(Screen { live: false, ..Screen::new(&title, &summary, body).source(&command, "") })
}

/// Asks what a change would do; `change` is a field of the preview's request.
pub(super) async fn preview(
    visit: &Visit,
    fleet: &Fleet,
    change: &str,
    value: impl Into<Value>,
) -> Result<FleetPreview, ApiError> {
    let mut request = json!({"fleet": fleet.id});
    request[change] = value.into();
    parse(&visit.session.backend.post(op::FLEET_PREVIEW, request).await?)
}

pub(super) fn remarks(preview: &FleetPreview) -> Html {
    html! {
        @if let Some(plan) = &preview.plan { (plan::access(plan)) }
        @for warning in &preview.warnings { (ui::callout(Tone::Warn, "Warning", html! { p { (ui::hint(warning)) } })) }
        @for note in &preview.notes { (ui::callout(Tone::Quiet, "Note", html! { p { (ui::hint(note)) } })) }
    }
}

async fn assigning(
    visit: &Visit,
    fleet: &Fleet,
    id: &str,
    fields: fn(&FleetMember) -> Html,
) -> Result<(String, Html), ApiError> {
    let roster: FleetMembers = visit.fetch(&source(op::FLEET_MEMBERS, fleet)).await?;
    let member = member(&roster, fleet, id)?;

    // The dry run of a change that changes nothing tells the basis of what the form shows.
    let tags = &member.membership.tags;
    let request = json!({"fleet": fleet.id, "member": id, "tags": tags, "dry_run": true});
    let present: FleetChange =
        parse(&visit.session.backend.post(op::FLEET_ASSIGN, request).await?)?;
    Ok((fleets::summary(member).label(), html! { (fields(member)) (basis(present.plan.as_ref())) }))
}

/// Binds a form to the state that it shows.
fn basis(plan: Option<&Plan>) -> Html {
    forms::hidden("basis", plan.map_or("", |plan| &plan.basis))
}

async fn removal(visit: &Visit, fleet: &Fleet, id: &str) -> Result<(String, Html), ApiError> {
    let roster: FleetMembers = visit.fetch(&source(op::FLEET_MEMBERS, fleet)).await?;
    let label = fleets::summary(member(&roster, fleet, id)?).label();

    // A peer's console may not ask for a preview, so there the page describes the removal in
    // general terms.
    let is_local = visit.session.backend.is_local();
    let plan =
        if is_local { preview(visit, fleet, "remove", id).await? } else { FleetPreview::default() };

    let effects = html! {
        p {
            (label) " loses access to every member, and its open streams are closed. Its key cannot "
            "join again, unless you readmit it with " (ui::code("homing fleet readmit")) "."
        }
        p { "Grants beyond the policy, here or at other members, stay until they are revoked." }
        @if plan.removed.len() > 1 { (losses(&plan, &roster)) }
        @if plan.invitation.is_some() {
            p { "Its invitation stays open, because this member was ephemeral or has been replaced." }
        } @else {
            p { "Its invitation is closed too, or the machine could come back with a new key." }
            label.check {
                input type="checkbox" name="keep_invitation" value="yes";
                "Keep the invitation open for new machines"
            }
        }
        (remarks(&plan))
        (basis(plan.plan.as_ref()))
    };
    Ok((label, effects))
}

async fn revocation(visit: &Visit, fleet: &Fleet, id: &str) -> Result<(String, Html), ApiError> {
    let details: FleetDetails = visit.fetch(&source(op::FLEET_DETAILS, fleet)).await?;
    if details.delegates.iter().any(|it| it.is_relay() && it.name.as_str() == id) {
        return Ok((format!("relay {id}"), relay_revocation()));
    }
    let status = invitation(visit, fleet, id).await?;
    let roster: FleetMembers = visit.fetch(&source(op::FLEET_MEMBERS, fleet)).await?;
    let plan = preview(visit, fleet, "revoke", id).await?;
    let effects = html! {
        (terms(&status))
        p { "Its token stops working, and everyone who joined with it is removed. This cannot be undone." }
        (losses(&plan, &roster))
        (remarks(&plan))
        (basis(plan.plan.as_ref()))
        p.muted { "To stop the token and keep its members, close the invitation instead." }
    };
    Ok((label(&status), effects))
}

fn relay_revocation() -> Html {
    html! {
        p { "It confirms nobody else. The members that it has confirmed stay, and it still relays." }
        label.check { input type="checkbox" name="stolen"; "Its key was stolen" }
        p.muted {
            "This also stops a thief of the key. Only the members that are listed now stay, "
            "so check the list for strangers."
        }
    }
}

fn closure(status: &InvitationStatus) -> (String, Html) {
    let effects = html! {
        (terms(status))
        p { "Its token admits nobody else. This cannot be undone." }
        p { "Its members stay as long as they would have. Unconfirmed ones end when it expires." }
    };
    (label(status), effects)
}

fn extension(status: &InvitationStatus) -> (String, Html) {
    let effects = html! {
        (terms(status))
        p {
            "It expires " (time(status.invitation.expires))
            ". The new period starts now, and never shortens the invitation. Its members need to do nothing."
        }
        @if status.closed { p { "It stays closed to new members." } } @else { p {
            "A host that has not joined yet needs a token with the new date. To print one, pass the old token to "
            (ui::code("homing fleet extend")) ", or create another invitation."
        } }
        div.toolbar { (invitations::period(!status.lasting)) }
    };
    (label(status), effects)
}

/// Names the members that a change removes.
fn losses(plan: &FleetPreview, roster: &FleetMembers) -> Html {
    let lost: Vec<_> =
        roster.members.iter().filter(|m| plan.removed.contains(&m.node_id)).collect();
    if lost.is_empty() {
        return html! { p { "No known member is affected." } };
    }
    let names = lost.iter().take(NAMED_MAX).map(|member| fleets::summary(member).label());
    let details = html! {
        p { (names.collect::<Vec<_>>().join(", ")) @if lost.len() > NAMED_MAX { ", …" } }
        @if lost.iter().any(|member| member.is_self) { p { b { "This agent is one of them." } } }
    };
    ui::callout(Tone::Bad, &format!("This removes {}", count(lost.len(), "known member")), details)
}

fn member<'r>(
    roster: &'r FleetMembers,
    fleet: &Fleet,
    id: &str,
) -> Result<&'r FleetMember, ApiError> {
    let found = roster.members.iter().find(|member| member.node_id.to_string() == id);
    found.ok_or_else(|| unknown("member", fleet))
}

async fn invitation(visit: &Visit, fleet: &Fleet, id: &str) -> Result<InvitationStatus, ApiError> {
    let details: FleetDetails = visit.fetch(&source(op::FLEET_DETAILS, fleet)).await?;
    let found = details.invitations.into_iter().find(|status| status.invitation.id == id);
    found.ok_or_else(|| unknown("invitation", fleet))
}

fn label(status: &InvitationStatus) -> String {
    format!("invitation {:.10}", status.invitation.id)
}

fn terms(status: &InvitationStatus) -> Html {
    let tags = &status.invitation.tags;
    html! { p { "This invitation gives " @if tags.is_empty() { "no tags." } @else { (ui::tags(tags)) } } }
}

fn unknown(what: &str, fleet: &Fleet) -> ApiError {
    ApiError::new(Code::NotFound, format!("fleet {} does not list this {what}", fleet.name))
        .hint(format!("homing fleet show {}", fleet.name))
}
