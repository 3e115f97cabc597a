//! A fleet's invitations, the form that creates one, and the upkeep of its members.

use std::cmp::Reverse;

use homing_api::client::with_query;
use homing_api::documents::{FleetDelegate, FleetDetails, FleetMember, InvitationStatus};
use homing_api::fleets::{Fleet, Invitation};
use homing_api::words::number;
use homing_api::{Stamp, operations as op};
use homing_types::fleet::limits::NEVER;
use maud::{Html, html};

use super::fleets::{change_link, check_signer, for_signer, summary};
use super::rosters::{Roster, source};
use super::{absent, history};
use crate::limits::PAGE_ROWS;
use crate::ui::format::{NONE, tagged, time, untrusted};
use crate::ui::{self, Tone, forms};
use crate::visit::Visit;

pub(super) async fn render(visit: &Visit, roster: Option<&Roster>, switcher: Html) -> Html {
    let Some(Roster { fleet, members, .. }) = roster else {
        return ui::card("Invitations", first_steps());
    };
    let details = visit.fetch::<FleetDetails>(&source(op::FLEET_DETAILS, fleet)).await;
    let delegates = details.as_ref().map_or(&[][..], |details| &details.delegates[..]);
    html! {
        (ui::card("Invitations", html! {
            (switcher)
            (for_signer(visit, fleet, "invite", form(visit, fleet)))
            @match &details {
                Ok(details) => (table(visit, fleet, &details.invitations, members)),
                Err(error) => (ui::problem(error)),
            }
        }))
        (ui::card(&format!("Fleet {}", fleet.name), upkeep(visit, fleet, delegates)))
    }
}

pub(super) fn first_steps() -> Html {
    let text = "Lend a service to another owner under Services, or invite your agents to a fleet:";
    ui::empty(text, "homing fleet create NAME")
}

/// Names an invitation by whom it admits.
pub(super) fn label(invitation: &Invitation) -> String {
    match (&invitation.name, &invitation.tags[..]) {
        (None, []) => "Any agent".to_owned(),
        (None, tags) => tagged(tags),
        (Some(name), []) => name.clone(),
        (Some(name), tags) => format!("{name}, {}", tagged(tags)),
    }
}

fn form(visit: &Visit, fleet: &Fleet) -> Html {
    let controls = html! { div.stack {
        div.toolbar {
            (forms::field("Label", "label", "", "optional"))
            (forms::field("Tags", "tags", "", "worker, gpu"))
            (forms::field("Reserved name", "name", "", "none, or db-*"))
            (forms::field("Uses", "uses", "", "unlimited"))
            (period(false))
            button.primary { "Invite" }
        }
        p.muted { "This signs an invitation and shows its token once. Anyone with the token can join with these tags." }
    } };
    forms::action(visit, "/invite", &[("fleet", fleet.id.as_str())], controls)
}

/// Asks how long an invitation admits agents, and whether its members end with it.
pub(super) fn period(members_end: bool) -> Html {
    html! {
        (forms::field("Valid for", "validity", "30d", "12h, 30d or never"))
        label.check { input type="checkbox" name="members_end" checked[members_end]; "Members expire with it" }
    }
}

/// Returns whether a new agent can still join with the invitation, as far as this agent knows.
fn admits(status: &InvitationStatus) -> bool {
    state(status).0 == Tone::Good
}

fn state(status: &InvitationStatus) -> (Tone, &'static str) {
    let invitation = &status.invitation;
    if status.revoked {
        (Tone::Quiet, "Revoked")
    } else if status.closed {
        (Tone::Quiet, "Closed")
    } else if invitation.expires <= Stamp::now() {
        (Tone::Quiet, "Expired")
    } else if status.used.zip(invitation.uses).is_some_and(|(used, limit)| used >= limit) {
        (Tone::Quiet, "Used up")
    } else {
        (Tone::Good, "Open")
    }
}

fn table(
    visit: &Visit,
    fleet: &Fleet,
    invitations: &[InvitationStatus],
    members: &[FleetMember],
) -> Html {
    let own = invitations.iter().find_map(|status| Some((status, status.creator(members)?)));
    let mut sorted: Vec<_> = invitations.iter().collect();
    sorted.retain(|status| own.is_none_or(|(own, _)| own != *status));
    sorted.sort_by_key(|status| {
        (status.revoked, !admits(status), Reverse(status.invitation.expires))
    });
    let may_sign = check_signer(visit, fleet).is_ok();
    let rows = html! { @for status in sorted.iter().skip(visit.offset("start")).take(PAGE_ROWS) {
        tr id={ "invitation-" (status.invitation.id) } {
            (row(fleet, status))
            @if may_sign { td { (changes(fleet, status)) } }
        }
    } };
    let mut columns = vec!["For", "State", "Uses", "Expires", "Members", "Membership"];
    columns.extend(may_sign.then_some("Actions"));
    html! {
        div.long { (ui::table("Invitations", &columns, rows, ui::empty("Nobody is invited yet.", ""))) }
        (ui::pager(visit, "start", sorted.len()))
        @if let Some((status, creator)) = own { p.muted {
            (summary(creator).label()) " created the fleet, and joined it with an invitation of its own, "
            (ui::code(&format!("{:.10}", status.invitation.id))) "."
        } }
    }
}

fn row(fleet: &Fleet, status: &InvitationStatus) -> Html {
    let (invitation, (tone, word)) = (&status.invitation, state(status));
    let uses = match (status.used, invitation.uses) {
        (_, None) => "unlimited".to_owned(),
        (None, Some(limit)) => format!("up to {limit}"),
        (Some(used), Some(limit)) => format!("{used} of {limit}"),
    };
    let query = [("fleet", Some(fleet.id.as_str())), ("q", Some(invitation.id.as_str()))];
    let is_endless = invitation.expires.0 >= NEVER;

    ui::cells(&[
        &html! {
            p.name { (untrusted(&label(invitation))) }
            @if let Some(label) = &invitation.label { (label) " " }
            (ui::code(&format!("{:.10}", invitation.id)))
        },
        &ui::badge(tone, word),
        &uses,
        &html! { @if is_endless { "never" } @else { (time(invitation.expires)) } },
        &html! {
            @if let Some(members) = status.members {
                a.button href=(with_query("/agents", &query)) { (number(members)) }
            } @else { (NONE) }
            @if let Some(waiting) = status.unconfirmed.filter(|waiting| *waiting > 0) {
                " " (ui::badge(Tone::Warn, &format!("{waiting} unconfirmed")))
            }
        },
        &html! {
            @if status.revoked { (NONE) }
            @else if status.lasting || is_endless { "until removed" }
            @else { "until it expires" }
        },
    ])
}

fn changes(fleet: &Fleet, status: &InvitationStatus) -> Html {
    let invitation = &status.invitation;
    let object = format!("invitation {:.10}", invitation.id);
    let link = |verb: &str| change_link(fleet, verb, &invitation.id, &object);
    html! { @if !status.revoked { div.buttons {
        @if invitation.expires.0 < NEVER { (link("Extend")) }
        @if admits(status) { (link("Close")) }
        (link("Revoke"))
    } } }
}

fn upkeep(visit: &Visit, fleet: &Fleet, delegates: &[FleetDelegate]) -> Html {
    html! {
        @if check_signer(visit, fleet).is_ok() {
            p { "Remove the members that have been away for a long time. You see who they are first." }
            (absent::form(fleet, "30"))
            @for relay in delegates.iter().filter(|it| it.is_relay()) { p {
                "Trusted relay " (ui::code(relay.name.as_str())) " confirms new members. "
                (change_link(fleet, "Revoke", relay.name.as_str(), &format!("relay {}", relay.name)))
            } }
        }
        div.buttons { a.button href=(source(history::PATH, fleet)) { "See who signed what" } }
    }
}
