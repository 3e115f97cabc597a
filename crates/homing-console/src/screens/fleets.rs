//! A fleet's members and invitations, and what all screens about one fleet share.

use homing_api::client::with_query;
use homing_api::documents::{FleetDelegate, FleetDetails, FleetMember, FleetMembers};
use homing_api::fleets::{Fleet, FleetList};
use homing_api::peers::PeerSummary;
use homing_api::words::{self, count, number};
use homing_api::{ApiError, Code, operations as op};
use homing_base::fleet::limits::NEVER;
use maud::{Markup, html};

use super::rosters::source;
use super::{absent, history, invitations};
use crate::backend::local_only;
use crate::limits::PAGE_ROWS;
use crate::ui::format::{capitalize, time};
use crate::ui::state::State;
use crate::ui::{self, Tone, cells, forms, peers};
use crate::visit::{Screen, Visit};

/// Finds the fleet that the parameter `fleet` names, or else the first, with links to the others.
pub(super) async fn choose(visit: &Visit) -> Result<Option<(Fleet, Markup)>, ApiError> {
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

pub(super) fn find<'f>(fleets: &'f [Fleet], wanted: &str) -> Result<&'f Fleet, ApiError> {
    let found = fleets.iter().find(|fleet| fleet.id == wanted || fleet.name.as_str() == wanted);
    found.ok_or_else(|| {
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
pub(super) fn for_signer(visit: &Visit, fleet: &Fleet, verb: &str, controls: Markup) -> Markup {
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

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let Some((fleet, switcher)) = choose(visit).await? else { return Ok(without_fleet("Members")) };
    let roster = visit.fetch::<FleetMembers>(&source(op::FLEET_MEMBERS, &fleet)).await;
    let details = visit.fetch::<FleetDetails>(&source(op::FLEET_DETAILS, &fleet)).await;
    let members = html! { @match &roster {
        Ok(roster) => (member_list(visit, &fleet, roster)),
        Err(error) => (ui::problem(error)),
    } };
    let known = roster.as_ref().map_or(&[][..], |roster| &roster.members[..]);
    let invitations = html! {
        (for_signer(visit, &fleet, "invite", invitations::form(visit, &fleet)))
        @match &details {
            Ok(details) => (invitations::table(visit, &fleet, &details.invitations, known)),
            Err(error) => (ui::problem(error)),
        }
    };
    let delegates = details.as_ref().map_or(&[][..], |details| &details.delegates[..]);
    let body = html! {
        (switcher)
        @if fleet.state != "member" {
            (ui::callout(Tone::Warn, &format!("This agent: {}", words::membership(&fleet.state)), html! {}))
        }
        (ui::card("Members", members))
        (ui::card("Invitations", invitations))
        (ui::card("Upkeep", upkeep(visit, &fleet, delegates)))
    };
    let name = &fleet.name;
    let online = number(total(known.iter(), "online"));
    let dropped = total(known.iter(), "dropped");
    let mut summary = format!("{online} of {} online.", count(known.len() - dropped, "member"));
    if dropped > 0 {
        summary.push_str(&format!(" {} dropped out.", number(dropped)));
    }
    Ok(Screen::new(&format!("Members of {name}"), &summary, body)
        .source(&format!("homing fleet members {name}"), &source(op::FLEET_MEMBERS, &fleet))
        .source(&format!("homing fleet show {name}"), &source(op::FLEET_DETAILS, &fleet))
        .source(&format!("homing fleet invite {name} --tag worker"), ""))
}

pub(super) fn is_online(member: &FleetMember) -> bool {
    member.online || member.is_self
}

/// Returns whether a filter of the list keeps the member.
fn passes(member: &FleetMember, filter: &str) -> bool {
    match filter {
        "online" => !member.has_dropped_out() && is_online(member),
        "offline" => !member.has_dropped_out() && !is_online(member),
        "dropped" => member.has_dropped_out(),
        _ => true,
    }
}

fn total<'m>(members: impl Iterator<Item = &'m FleetMember>, filter: &str) -> usize {
    members.filter(|member| passes(member, filter)).count()
}

/// Returns whether every word of a lower-case search describes the member.
fn is_found(member: &FleetMember, search: &str) -> bool {
    let membership = &member.membership;
    let ids = [
        member.node_id.to_string(),
        member.address.to_string(),
        membership.invitation.clone().unwrap_or_default(),
    ];
    search.split_whitespace().all(|word| match word.strip_prefix("tag:") {
        Some(wanted) => membership.tags.iter().any(|tag| tag == wanted),
        None => {
            membership.name.as_ref().is_some_and(|name| name.as_str().contains(word))
                || membership.tags.iter().any(|tag| tag.contains(word))
                // Short words such as `db` would match many IDs by chance.
                || (word.len() >= 6 && ids.iter().any(|id| id.starts_with(word)))
        }
    })
}

fn member_list(visit: &Visit, fleet: &Fleet, roster: &FleetMembers) -> Markup {
    let search = visit.query.text("q").to_lowercase();
    let mut found: Vec<_> = roster.members.iter().filter(|m| is_found(m, &search)).collect();
    let filters =
        [("", "All"), ("online", "Online"), ("offline", "Offline"), ("dropped", "Dropped out")];
    let chips =
        filters.map(|(filter, label)| (filter, label, total(found.iter().copied(), filter)));
    found.retain(|member| passes(member, visit.query.text("filter")));
    let may_remove = fleet.can_sign && visit.is_admin();
    let rows = html! { @for member in found.iter().skip(visit.offset("offset")).take(PAGE_ROWS) {
        tr id={ "member-" (member.node_id) } {
            (row(visit, member))
            @if may_remove { td { (changes(visit, fleet, member)) } }
        }
    } };
    let mut columns = vec!["Member", "State", "Tags", "Address", "Joined", "Invitation", "Stays"];
    columns.extend(may_remove.then_some("Actions"));
    html! {
        form.toolbar role="search" data-instant {
            (forms::field("Search", "q", visit.query.text("q"), "name, tag, address or invitation"))
            @for name in ["fleet", "filter"] { (forms::hidden(name, visit.query.text(name))) }
            button.unscripted { "Search" }
            div.chips { @for (filter, label, total) in chips {
                (forms::chip(visit, "filter", filter, html! { (label) " " b { (number(total)) } }))
            } }
        }
        div.long { (ui::table("Members", &columns, rows, ui::empty("No member matches.", ""))) }
        (ui::pager(visit, "offset", found.len()))
        @if found.iter().any(|member| member.has_dropped_out()) { p.muted {
            "A member drops out if nobody confirms it before its invitation expires. "
            "Extend the invitation to bring it back."
        } }
        @if !roster.complete { p.muted { "The list may be incomplete until a relay or another member answers." } }
    }
}

fn row(visit: &Visit, member: &FleetMember) -> Markup {
    let (peer, membership) = (summary(member), &member.membership);
    let state = State::of_member(visit, member);
    let stays = member.confirmed == Some(true) || membership.renewable_until.0 >= NEVER;
    let verb = if member.has_dropped_out() { "ended " } else { "ends " };
    cells(&[
        &html! { @if member.is_self { span.name { (peer.label()) } } @else { (peers::link(&peer)) } },
        &html! { @if member.is_self { (ui::badge(Tone::Info, "This agent")) } @else { (state) } },
        &ui::tags(&membership.tags),
        &ui::identifier(&member.address.to_string()),
        &time(membership.since),
        &html! { @if let Some(id) = &membership.invitation {
            a href=(visit.link("q", id)) { (ui::code(&format!("{id:.10}"))) }
        } },
        &html! { @if stays { "until removed" } @else { (verb) (time(membership.renewable_until)) } },
    ])
}

fn changes(visit: &Visit, fleet: &Fleet, member: &FleetMember) -> Markup {
    let label = summary(member).label();
    let link = |verb: &str| change_link(fleet, verb, &member.node_id.to_string(), &label);
    let may_assign = check_signer(visit, fleet).is_ok() && !member.has_dropped_out();
    html! { div.buttons {
        @if may_assign { (link("Rename")) (link("Retag")) }
        @if !member.is_self { (link("Remove")) }
    } }
}

/// Links to the screen that confirms a change to the member or invitation `id`.
pub(super) fn change_link(fleet: &Fleet, verb: &str, id: &str, object: &str) -> Markup {
    let query = [("fleet", Some(fleet.id.as_str())), ("id", Some(id))];
    let target = with_query(&format!("/fleet/{}", verb.to_lowercase()), &query);
    html! { a.button href=(target) aria-label={ (verb) " " (object) } { (verb) "…" } }
}

fn upkeep(visit: &Visit, fleet: &Fleet, delegates: &[FleetDelegate]) -> Markup {
    html! {
        @if check_signer(visit, fleet).is_ok() {
            p { "Remove the members that have been away for a long time. You see who they are first." }
            (absent::form(fleet, "30"))
            @for relay in delegates.iter().filter(|it| it.is_relay()) { p {
                "Relay " (ui::code(relay.name.as_str())) " confirms new members. "
                (change_link(fleet, "Revoke", relay.name.as_str(), &format!("relay {}", relay.name)))
            } }
        }
        div.buttons { a.button href=(source(history::PATH, fleet)) { "See who signed what" } }
    }
}
