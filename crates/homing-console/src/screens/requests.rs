//! The form for deciding on pending trust requests.

use homing_api::documents::PendingRequest;
use homing_types::Service;
use maud::{Html, html};

use crate::actions::request_id;
use crate::ui::format::{capitalize, time, untrusted};
use crate::ui::{self, Tone, card, forms, peers};
use crate::visit::Visit;

const TITLE: &str = "Waiting for approval";

pub(super) fn render(visit: &Visit) -> Html {
    if visit.pending.is_empty() {
        return html! {};
    }
    let list = html! { ul.requests { @for request in &visit.pending { (item(request, visit.is_admin())) } } };
    if !visit.is_admin() {
        return card(TITLE, list);
    }
    // These buttons come first, so that Enter in a field never approves an unselected request.
    let controls = html! {
        div.toolbar {
            label.check.scripted { input type="checkbox" data-select-all; "Select all" }
            (forms::field("Allowed services", "services", "", "as shown, or: mcp, 8080, none"))
            (forms::field("Expires after", "expiry", "", "as shown, or: 30d"))
            button { "Approve selected" }
            button formaction="/reject" { "Reject selected" }
        }
        @if visit.pending.iter().any(has_policy) { (beyond_policy()) }
        (list)
    };
    card(TITLE, forms::action(visit, "/approve", &[], controls))
}

/// Returns whether a fleet's policy bears on the request. Claiming a member's name does not count.
fn has_policy(request: &PendingRequest) -> bool {
    request.standing.is_member()
        || request.standing.fleet.as_ref().is_some_and(|fleet| fleet.name_holder.is_none())
}

/// The choice to let a fellow member use what the fleet's policy denies.
pub(super) fn beyond_policy() -> Html {
    html! { label.check {
        input type="checkbox" name="beyond_policy" value="on";
        "Beyond the fleet's policy, even after a removal"
    } }
}

/// Says why a request must be approved alone and with a second click, if it must.
fn risk(request: &PendingRequest) -> Option<&'static str> {
    let granted =
        request.standing.terms.as_ref().map_or(&request.services, |terms| &terms.services);
    let mut services = granted.iter().flatten();
    if request.standing.fleet.as_ref().is_some_and(|fleet| fleet.name_holder.is_some()) {
        Some("This is not the member with that name. Check its address with its owner first.")
    } else if services.any(|service| service.as_str() == Service::CONSOLE_ADMIN) {
        Some("With console-admin, it can grant any service of this agent to anyone.")
    } else {
        None
    }
}

fn item(request: &PendingRequest, is_admin: bool) -> Html {
    let (id, name) = (request_id(request), request.peer.label());
    let risk = risk(request);
    html! { li id={ "request-" (id) } {
        @if is_admin && risk.is_none() {
            label.check { input type="checkbox" name="request" value=(id); span.unseen { "Select " (name) } }
        }
        div.request {
            p.inline {
                (peers::link(&request.peer))
                (ui::identifier(&request.peer.address.to_string()))
                @if request.was_refused { (ui::badge(Tone::Warn, "Rejected or revoked before")) }
                @else if request.seen_before { (ui::badge(Tone::Quiet, "Known")) }
                @else { (ui::badge(Tone::Info, "New identity")) }
                @if request.services.iter().flatten().any(Service::is_console) {
                    (ui::badge(Tone::Warn, "Asks for the console"))
                }
                @if request.standing.fleet.as_ref().is_some_and(|fleet| fleet.name_holder.is_some()) {
                    (ui::badge(Tone::Bad, "Claims a member's name"))
                }
            }
            @for warning in request.standing.warnings() { p { "Warning: " (warning) "." } }
            @if request.standing.is_member() {
                p.muted { "It is a fellow member, so an approval only narrows the fleet's policy." }
            }
            p.muted {
                "Asked " (time(request.asked)) " for " (peers::scope(request.services.as_deref()))
                (peers::limits(request.requested_limits()))
                @if let Some(end) = request.end() { " expiring " (time(end)) } @else { " until revoked" }
            }
            @for term in request.further_terms() { p.muted { (untrusted(&capitalize(&term))) } }
            @if let Some(reason) = &request.reason { blockquote { (untrusted(reason)) } }
        }
        @if is_admin { div.inline {
            @if let Some(risk) = risk {
                details.confirm {
                    summary.button { "Approve" span.unseen { " " (name) } "…" }
                    p.muted { (risk) }
                    button.danger name="only" value=(id) { "Approve " (name) " anyway" }
                }
            } @else {
                button.primary name="only" value=(id) aria-label={ "Approve " (name) } { "Approve" }
            }
            button name="only" value=(id) formaction="/reject" aria-label={ "Reject " (name) } { "Reject" }
        } }
    } }
}
